//! How a certificate's subject becomes a user's name: `RULE:^CN=(.*?),.*$/$1/L,DEFAULT`.
//!
//! Promise: rules mean what they mean in Kafka. The first one whose pattern fits the whole subject counts.
//! logd up to 7423c59 read rules in the dialect of the `regex` crate. The name that this gave remains an alias.

use super::java_regex;
use super::principal::Principal;
use regex::Regex;

#[derive(Debug, Clone)]
pub struct CertificateRules {
    text: String,
    rules: Vec<Rule>,
    /// The same rules as logd up to 7423c59 read them; empty if they are invalid in that dialect.
    legacy_rules: Vec<Rule>,
}

impl PartialEq for CertificateRules {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

#[derive(Debug, Clone)]
enum Rule {
    /// The whole subject is the name.
    Default,
    Replace {
        /// Anchored at both ends: decides whether the rule applies.
        pattern: Regex,
        /// Kafka then replaces each match of the unanchored pattern. `None`: the subject is replaced as a whole.
        unanchored: Option<Regex>,
        by: String,
        case: Case,
    },
}

impl Rule {
    fn matches(&self, subject: &str) -> bool {
        match self {
            Rule::Default => true,
            Rule::Replace { pattern, .. } => pattern.is_match(subject),
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Case {
    AsIs,
    Lower,
    Upper,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleMistake {
    #[error(
        "{0:?} is not a mapping rule: write DEFAULT, or RULE:pattern/replacement/ followed by L or U for lower or upper case"
    )]
    Shape(String),
    #[error(
        "the pattern {0:?} is not understood: {1}. Patterns that look ahead or behind are not possible here"
    )]
    Pattern(String, String),
}

impl CertificateRules {
    /// # Errors
    /// The first rule that is none.
    pub fn parse(text: &str) -> Result<Self, RuleMistake> {
        Ok(Self {
            text: text.to_owned(),
            rules: Self::parse_with(text, kafka_rule)?,
            legacy_rules: Self::parse_with(text, legacy_rule).unwrap_or_default(),
        })
    }

    fn parse_with(
        text: &str,
        compile_rule: impl Fn(&str, &str, Case) -> Result<Rule, RuleMistake>,
    ) -> Result<Vec<Rule>, RuleMistake> {
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        while !rest.is_empty() {
            // Kafka ignores empty rules.
            if let Some(more) = rest.strip_prefix(',') {
                rest = more.trim_start();
                continue;
            }
            let wrong = || RuleMistake::Shape(rest.to_owned());
            let (rule, behind) = match rest.strip_prefix("RULE:") {
                Some(body) => {
                    let (pattern, body) = until_slash(body).ok_or_else(wrong)?;
                    let (by, body) = until_slash(body).ok_or_else(wrong)?;
                    let (case, body) = match body.strip_prefix('L') {
                        Some(body) => (Case::Lower, body),
                        None => match body.strip_prefix('U') {
                            Some(body) => (Case::Upper, body),
                            None => (Case::AsIs, body),
                        },
                    };
                    (compile_rule(pattern, by, case)?, body)
                }
                None => (
                    Rule::Default,
                    rest.strip_prefix("DEFAULT").ok_or_else(wrong)?,
                ),
            };
            rules.push(rule);
            let behind = behind.trim_start();
            rest = match behind.strip_prefix(',') {
                Some(more) => more.trim_start(),
                None if behind.is_empty() => behind,
                None => return Err(wrong()),
            };
        }
        Ok(rules)
    }

    /// The principal of a certificate, from both spellings of its subject. `None`: no rule matches, and the certificate is
    /// refused.
    pub fn principal(&self, subject: &str, legacy_subject: &str) -> Option<Principal> {
        // A rule that matches only in the legacy dialect, such as `\w+` on "José", keeps its subjects:
        // a later rule could give them another user's name.
        let first_match = |rules: &[Rule]| rules.iter().position(|rule| rule.matches(subject));
        let legacy_rule = first_match(&self.legacy_rules);
        if subject == legacy_subject
            && legacy_rule.is_some()
            && legacy_rule < first_match(&self.rules)
        {
            return apply(&self.legacy_rules, subject).map(|name| Principal::user(&name));
        }
        match (
            apply(&self.rules, subject),
            apply(&self.legacy_rules, legacy_subject),
        ) {
            (Some(name), Some(legacy)) => Some(Principal::user(&name).with_alias(&legacy)),
            (name, legacy) => name.or(legacy).map(|name| Principal::user(&name)),
        }
    }
}

/// The name that the first matching rule gives.
fn apply(rules: &[Rule], subject: &str) -> Option<String> {
    rules.iter().find_map(|rule| match rule {
        Rule::Default => Some(subject.to_owned()),
        Rule::Replace {
            pattern,
            unanchored,
            by,
            case,
        } => {
            let found = pattern.captures(subject)?;
            let mut name = String::new();
            match unanchored {
                Some(pattern) => name = java_regex::replace_all(pattern, subject, by),
                None => found.expand(by, &mut name),
            }
            Some(match case {
                Case::AsIs => name,
                Case::Lower => name.to_lowercase(),
                Case::Upper => name.to_uppercase(),
            })
        }
    })
}

/// `written`: the pattern as the operator wrote it, for the error.
fn compile(pattern: &str, written: &str) -> Result<Regex, RuleMistake> {
    Regex::new(pattern).map_err(|why| {
        let why = why.to_string();
        let last = why.lines().last().unwrap_or_default();
        RuleMistake::Pattern(
            written.to_owned(),
            last.trim_start_matches("error: ").to_owned(),
        )
    })
}

/// A rule that is invalid in Kafka, such as one with `${1}`, keeps its legacy meaning.
fn kafka_rule(pattern: &str, by: &str, case: Case) -> Result<Rule, RuleMistake> {
    let translated = java_regex::translate(pattern);
    let unanchored = match compile(&translated, pattern) {
        Ok(unanchored) => unanchored,
        Err(error) => return legacy_rule(pattern, by, case).or(Err(error)),
    };
    let Some(by) = java_regex::translate_replacement(by, &unanchored) else {
        return legacy_rule(pattern, by, case);
    };
    Ok(Rule::Replace {
        pattern: compile(&format!("^(?:{translated})$"), pattern)?,
        unanchored: Some(unanchored),
        by,
        case,
    })
}

fn legacy_rule(pattern: &str, by: &str, case: Case) -> Result<Rule, RuleMistake> {
    // `$1a` would be a group called `1a`.
    let group = Regex::new(r"\$(\d)").map_err(|_| RuleMistake::Shape(by.to_owned()))?;
    Ok(Rule::Replace {
        pattern: compile(&format!("^(?:{pattern})$"), pattern)?,
        unanchored: None,
        by: group.replace_all(by, "$${$1}").into_owned(),
        case,
    })
}

/// What stands before the next slash without a backslash, and what stands behind it.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut escaped = false;
    let slash = text.find(|c| {
        let found = c == '/' && !escaped;
        escaped = c == '\\' && !escaped;
        found
    })?;
    Some((text.get(..slash)?, text.get(slash + 1..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(rules: &str, subject: &str) -> Option<String> {
        apply(&CertificateRules::parse(rules).unwrap().rules, subject)
    }

    #[test]
    fn the_first_rule_that_fits_the_whole_subject_counts() {
        let rules =
            "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, RULE:^CN=(.*?),OU=Admin(.*)$/$1@$2x/L,DEFAULT";
        let name = |subject| named(rules, subject).unwrap();
        assert_eq!(name("CN=kafka-ui,OU=ServiceUsers,O=Shop"), "kafka-ui");
        assert_eq!(name("CN=Ann,OU=AdminB"), "ann@bx");
        assert_eq!(name("CN=other,O=Shop"), "CN=other,O=Shop");
        assert_eq!(named("RULE:CN=(.*)/$1/U", "CN=ann"), Some("ANN".into()));
        assert_eq!(named("RULE:CN=(.*)/$1/", "O=ann"), None, "nothing fits");
        assert_eq!(named("RULE:a\\/(.)/$1/", "a/b"), Some("b".into()));
        assert_eq!(named("", "CN=a"), None);
    }

    #[test]
    fn a_rule_that_cannot_be_read_is_said() {
        let wrong = |rules| CertificateRules::parse(rules).unwrap_err().to_string();
        assert!(wrong("RULE:a/b").contains("RULE:pattern/replacement/"));
        assert!(wrong("DEFAULTS").contains("DEFAULTS"));
        assert!(wrong("RULE:(?!a)b/c/").contains("look ahead"));
    }

    #[test]
    fn rules_give_the_names_that_kafka_gives() {
        let rows = include_str!("../../testdata/principals.tsv").lines();
        let rows: Vec<_> = rows.filter_map(|row| row.strip_prefix("rule\t")).collect();
        assert!(!rows.is_empty());
        let differences = rows.iter().filter_map(|row| {
            let json = format!("[{}]", row.replace('\t', ","));
            let (rules, subject, kafka): (String, String, Option<String>) =
                serde_json::from_str(&json).unwrap();
            let name = named(&rules, &subject);
            (name != kafka).then_some((row, name))
        });
        assert_eq!(differences.collect::<Vec<_>>(), []);
    }

    #[test]
    fn a_subject_does_not_fall_through_to_a_later_rule_after_an_upgrade() {
        for (class, name) in [("[[:alnum:]]", "admin"), (r"\w", "José")] {
            let rules = format!("RULE:^CN=({class}+),OU=ext$/ext-$1/,RULE:^CN=([^,]+),.*$/$1/");
            let subject = format!("CN={name},OU=ext");
            let principal = CertificateRules::parse(&rules)
                .unwrap()
                .principal(&subject, &subject);
            assert_eq!(principal, Some(Principal::user(&format!("ext-{name}"))));
        }
    }

    #[test]
    fn the_legacy_name_remains_an_alias() {
        for (rules, expected) in [
            ("DEFAULT", &["CN=a", "CN=#140161"][..]),
            ("RULE:CN=#140161/ann/", &["ann"]),
            ("RULE:CN=#140161/ann/,DEFAULT", &["CN=a", "ann"]),
            ("RULE:CN=a/ann/", &["ann"]),
            ("RULE:CN=.*/ann/", &["ann"]),
            ("RULE:.*/guest/", &["guestguest", "guest"]),
            (r"RULE:CN=.*/a\/b/", &["a/b", r"a\/b"]),
            ("RULE:CN=(.*)/${1}/", &["a", "#140161"]),
        ] {
            let principal = CertificateRules::parse(rules)
                .unwrap()
                .principal("CN=a", "CN=#140161")
                .unwrap();
            assert_eq!(principal.names().collect::<Vec<_>>(), expected, "{rules}");
        }
    }
}
