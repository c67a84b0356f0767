//! How a certificate's subject becomes a user's name: `RULE:^CN=(.*?),.*$/$1/L,DEFAULT`.
//!
//! Promise: rules mean what they mean in Kafka. The first one whose pattern fits the whole subject counts.

use super::java_regex;
use super::principal::Principal;
use regex::Regex;

#[derive(Debug, Clone)]
pub struct CertificateRules {
    text: String,
    rules: Vec<Rule>,
}

impl PartialEq for CertificateRules {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

#[derive(Debug, Clone)]
pub(super) enum Rule {
    /// The whole subject is the name.
    Default,
    Replace(Replacement),
}

#[derive(Debug, Clone)]
pub(super) struct Replacement {
    pub written_pattern: String,
    pub written_by: String,
    /// Anchored at both ends: decides whether the rule applies.
    pattern: Regex,
    /// Kafka then replaces each match of the unanchored pattern.
    pub unanchored: Regex,
    /// In the syntax of the `regex` crate.
    pub by: String,
    case: Case,
}

impl Rule {
    /// `None` if the rule does not fit.
    fn name(&self, subject: &str) -> Option<String> {
        let Rule::Replace(rule) = self else {
            return Some(subject.to_owned());
        };
        if !rule.pattern.is_match(subject) {
            return None;
        }
        let name = java_regex::replace_all(&rule.unanchored, subject, &rule.by);
        Some(match rule.case {
            Case::AsIs => name,
            Case::Lower => name.to_lowercase(),
            Case::Upper => name.to_uppercase(),
        })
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
    #[error(
        "the pattern {0:?} has a POSIX class, which Java reads as a list of its characters: write \\p{{Alnum}} for [[:alnum:]], and so on"
    )]
    PosixClass(String),
    #[error(
        "the replacement {0:?} is not valid in Kafka: write $1 for a group of the pattern, ${{name}} for a named group, and \\$ for a dollar sign"
    )]
    Replacement(String),
}

impl CertificateRules {
    /// # Errors
    /// The first rule that is none.
    pub fn parse(text: &str) -> Result<Self, RuleMistake> {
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
        let text = text.to_owned();
        Ok(Self { text, rules })
    }

    /// The rules as they were written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The principal of a certificate. `None`: no rule fits its subject, and the certificate is refused.
    pub fn principal(&self, subject: &str) -> Option<Principal> {
        let name = self.rules.iter().find_map(|rule| rule.name(subject))?;
        Some(Principal::user(&name))
    }

    /// Each rule but `DEFAULT`, with the rule after it.
    pub(super) fn replacements(&self) -> impl Iterator<Item = (&Replacement, Option<&Rule>)> {
        let rules = self.rules.iter().zip(1..);
        rules.filter_map(|(rule, next)| match rule {
            Rule::Default => None,
            Rule::Replace(replacement) => Some((replacement, self.rules.get(next))),
        })
    }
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

fn compile_rule(pattern: &str, by: &str, case: Case) -> Result<Rule, RuleMistake> {
    // Its subjects would fall through to a later rule, which could give them another user's name.
    if java_regex::has_posix_bracket(pattern) {
        return Err(RuleMistake::PosixClass(pattern.to_owned()));
    }
    let translated = java_regex::translate(pattern);
    let unanchored = compile(&translated, pattern)?;
    Ok(Rule::Replace(Replacement {
        written_pattern: pattern.to_owned(),
        written_by: by.to_owned(),
        pattern: compile(&format!("^(?:{translated})$"), pattern)?,
        by: java_regex::translate_replacement(by, &unanchored)
            .ok_or_else(|| RuleMistake::Replacement(by.to_owned()))?,
        unanchored,
        case,
    }))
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
        let principal = CertificateRules::parse(rules).unwrap().principal(subject);
        principal.map(|principal| principal.name().to_owned())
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
        for by in ["${1}", "$name", "a$", "$$1"] {
            let why = CertificateRules::parse(&format!("RULE:CN=(.*)/{by}/"));
            assert_eq!(why, Err(RuleMistake::Replacement(by.into())));
        }
        assert!(wrong("RULE:^CN=([[:alnum:]]+)$/$1/,DEFAULT").contains(r"\p{Alnum}"));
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
            if rules.contains("[[:alpha:]]") {
                let why = CertificateRules::parse(&rules);
                assert!(matches!(why, Err(RuleMistake::PosixClass(_))));
                return None;
            }
            let name = named(&rules, &subject);
            (name != kafka).then_some((row, name))
        });
        assert_eq!(differences.collect::<Vec<_>>(), []);
    }
}
