//! Which topics and groups a link selects.

use logd_cluster::LinkOptions;
use logd_proto::topic_names::is_internal_topic;
use regex::Regex;
use tonic::Status;

const PATTERN_BYTES_MAX: usize = 16 << 10;

pub struct LinkFilter {
    topics: Regex,
    exclude_topics: Regex,
    groups: Regex,
}

impl LinkFilter {
    pub fn new(options: &LinkOptions) -> Result<Self, Status> {
        Ok(Self {
            topics: whole_names("topics", &options.topics)?,
            exclude_topics: whole_names("excluded topics", &options.exclude_topics)?,
            groups: whole_names("groups", &options.groups)?,
        })
    }

    pub fn has_topic(&self, name: &str) -> bool {
        self.matches_topic(name) && self.omission(name).is_none()
    }

    /// Why a topic that the patterns match is left out. Vendors' canaries and metrics have such names too, and never go quiet.
    pub fn omission(&self, name: &str) -> Option<&'static str> {
        (name.starts_with("__") && !self.is_named(name) && self.matches_topic(name))
            .then_some("not mirrored, because its name starts with __: name it in --topics if an application needs it")
    }

    /// Whether the pattern asks for this name with its underscores, as opposed to matching it like any other.
    fn is_named(&self, name: &str) -> bool {
        let pattern = self.topics.as_str().replace('\\', "");
        pattern.contains(name)
            || (pattern.contains("__") && !self.topics.is_match(&name.replacen("__", "xx", 1)))
    }

    fn matches_topic(&self, name: &str) -> bool {
        !is_internal_topic(name)
            && self.topics.is_match(name)
            && !self.exclude_topics.is_match(name)
    }

    pub fn has_group(&self, name: &str) -> bool {
        !name.is_empty() && self.groups.is_match(name)
    }
}

fn whole_names(what: &str, pattern: &str) -> Result<Regex, Status> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(Status::invalid_argument(format!(
            "the pattern for {what} exceeds {PATTERN_BYTES_MAX} bytes"
        )));
    }
    // On its own first, or a stray parenthesis would escape the anchors.
    let regex = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
    regex.map_err(|error| {
        let error = error.to_string();
        let cause = error.rsplit("error: ").next().unwrap_or_default();
        Status::invalid_argument(format!(
            "the pattern for {what}, {pattern:?}, is no regular expression: {cause}; an example is 'orders.*|payments'"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_topic_with_two_underscores_is_mirrored_or_reported() {
        for (topics, is_mirrored) in [
            (".*", false),
            (".*|__connect", true),
            (".*|__other", false),
            ("__.*", true),
        ] {
            let filter = LinkFilter::new(&LinkOptions {
                topics: topics.into(),
                ..LinkOptions::default()
            })
            .unwrap();
            assert_eq!(filter.has_topic("__connect"), is_mirrored);
            assert_eq!(filter.omission("__connect").is_none(), is_mirrored);
            assert!(
                !filter.has_topic("__consumer_offsets")
                    && filter.omission("__consumer_offsets").is_none()
            );
        }
    }

    #[test]
    fn patterns_match_whole_names_and_no_internal_topic() {
        let options = LinkOptions {
            topics: "a|b.*|_.*".into(),
            exclude_topics: "bad".into(),
            ..LinkOptions::default()
        };
        let filter = LinkFilter::new(&options).unwrap();
        let mut names = vec!["a", "ab", "bad", "badge", "_schemas", "__consumer_offsets"];
        names.retain(|name| filter.has_topic(name));
        assert_eq!(names, ["a", "badge", "_schemas"]);
        assert!(!filter.has_group("") && !filter.has_group("a"));
        assert!(whole_names("topics", "a)|(b").is_err() && whole_names("topics", "*").is_err());
    }
}
