//! Maps Kerberos principals to user names, as Kafka's `sasl.kerberos.principal.to.local.rules` does.
//!
//! A rule that would make Kafka fail each login that it applies to, such as one with a missing `$3`, is refused when it is read.

use super::java_regex;
use regex::Regex;

const SYNTAX: &str = "write DEFAULT or RULE:[n:format](regex)s/from/to/, optionally followed by g and by /L or /U; a rule cannot contain a comma";

#[derive(Debug, Clone)]
pub struct KerberosRules(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    /// The first component, for principals of the default realm.
    Default,
    Custom(CustomRule),
}

#[derive(Debug, Clone)]
struct CustomRule {
    components: usize,
    /// The format's text before its first `$`, and then each `$n` with the text after it.
    prefix: String,
    parameters: Vec<(usize, String)>,
    filter: Option<Regex>,
    substitution: Option<Substitution>,
    convert_case: fn(&str) -> String,
}

#[derive(Debug, Clone)]
struct Substitution {
    from: Regex,
    to: String,
    is_global: bool,
}

/// Why a principal has no user name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnmappedPrincipal {
    #[error("it is neither NAME@REALM nor NAME/HOST@REALM")]
    Malformed,
    #[error("no rule in kerberos.rules applies to it")]
    NoRule,
    #[error("kerberos.rules maps it to {0:?}, but a user name cannot be empty or contain / or @")]
    InvalidName(String),
}

impl KerberosRules {
    /// # Errors
    /// The first invalid rule, and what is wrong with it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let rules = text.split(',').map(|rule| match rule.trim() {
            "DEFAULT" => Ok(Rule::Default),
            rule => CustomRule::parse(rule)
                .map(Rule::Custom)
                .map_err(|why| format!("the rule {rule:?} is invalid: {why}")),
        });
        rules.collect::<Result<_, _>>().map(Self)
    }

    /// The result of the first rule that applies.
    ///
    /// # Errors
    /// If the principal must not log in.
    pub fn user(
        &self,
        components: &[String],
        realm: &str,
        default_realm: &str,
    ) -> Result<String, UnmappedPrincipal> {
        let parts: Vec<&str> = [realm]
            .into_iter()
            .chain(components.iter().map(String::as_str))
            .collect();
        let is_simple = |name: &str| !name.is_empty() && !name.contains(['/', '@']);
        if !matches!(components.len(), 1 | 2) || !parts.iter().all(|part| is_simple(part)) {
            return Err(UnmappedPrincipal::Malformed);
        }
        let name = self.0.iter().find_map(|rule| match rule {
            Rule::Default => (realm == default_realm).then(|| components[0].clone()),
            Rule::Custom(rule) => rule.apply(&parts),
        });
        match name.ok_or(UnmappedPrincipal::NoRule)? {
            name if is_simple(&name) => Ok(name),
            name => Err(UnmappedPrincipal::InvalidName(name)),
        }
    }
}

impl CustomRule {
    fn parse(mut text: &str) -> Result<Self, String> {
        let rest = &mut text;
        let count = take_between(rest, "RULE:[", ':').and_then(split_number);
        let (Some((components, "")), Some(format)) = (count, take_between(rest, "", ']')) else {
            return Err(SYNTAX.into());
        };
        let mut pieces = format.split('$');
        let prefix = pieces.next().unwrap_or_default().to_owned();
        let parameters = pieces.map(|piece| match split_number(piece) {
            Some((index, text)) if index <= components => Ok((index, text.to_owned())),
            _ => Err(format!(
                "its format can refer only to $0, the realm, up to ${components}"
            )),
        });
        let filter = take_between(rest, "(", ')')
            .map(|pattern| compile(&format!("^(?:{})$", java_regex::translate(pattern))));
        let substitution =
            take_between(rest, "s/", '/').map(|from| Substitution::parse(from, rest));
        Ok(Self {
            components,
            prefix,
            parameters: parameters.collect::<Result<_, _>>()?,
            filter: filter.transpose()?,
            substitution: substitution.transpose()?,
            convert_case: match text.strip_prefix('/').unwrap_or(text) {
                "" => str::to_owned,
                "L" => str::to_lowercase,
                "U" => str::to_uppercase,
                _ => return Err(SYNTAX.into()),
            },
        })
    }

    /// `parts` has the realm, and then the components.
    fn apply(&self, parts: &[&str]) -> Option<String> {
        if parts.len() - 1 != self.components {
            return None;
        }
        let mut name = self.prefix.clone();
        name.extend(
            self.parameters
                .iter()
                .flat_map(|(index, text)| [parts[*index], text]),
        );
        if self
            .filter
            .as_ref()
            .is_some_and(|filter| !filter.is_match(&name))
        {
            return None;
        }
        if let Some(Substitution {
            from,
            to,
            is_global,
        }) = &self.substitution
        {
            name = match is_global {
                true => java_regex::replace_all(from, &name, to),
                false => from.replace(&name, to).into_owned(),
            };
        }
        Some((self.convert_case)(&name))
    }
}

impl Substitution {
    fn parse(from: &str, rest: &mut &str) -> Result<Self, String> {
        let (from, to) = (
            compile(&java_regex::translate(from))?,
            take_between(rest, "", '/').ok_or(SYNTAX)?,
        );
        let to = java_regex::translate_strict_replacement(to, &from);
        let to = to.ok_or("its replacement refers to a missing group, or ends with a backslash")?;
        let is_global = rest.starts_with('g');
        *rest = &rest[usize::from(is_global)..];
        Ok(Self {
            from,
            to,
            is_global,
        })
    }
}

fn take_between<'a>(rest: &mut &'a str, start: &str, end: char) -> Option<&'a str> {
    let (taken, after) = rest.strip_prefix(start)?.split_once(end)?;
    *rest = after;
    Some(taken)
}

fn split_number(text: &str) -> Option<(usize, &str)> {
    let (digits, rest) = text.split_at(
        text.find(|c: char| !c.is_ascii_digit())
            .unwrap_or(text.len()),
    );
    Some((digits.parse().ok()?, rest))
}

fn compile(pattern: &str) -> Result<Regex, String> {
    // The earlier lines of the error quote the translated pattern.
    Regex::new(pattern).map_err(|error| {
        format!(
            "regex {}",
            error.to_string().lines().last().unwrap_or_default()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `.ci/kerberos/test_logins.py` checks the same table against Kafka.
    #[test]
    fn rules_give_the_names_that_kafka_gives() {
        let rows = include_str!("../../testdata/kerberos-names.tsv").lines();
        let rows: Vec<Vec<&str>> = rows.skip(1).map(|row| row.split('\t').collect()).collect();
        assert!(rows.len() > 50);
        for row in rows {
            let (name, realm) = row[1].rsplit_once('@').unwrap();
            let components: Vec<_> = name.split('/').map(str::to_owned).collect();
            let user = KerberosRules::parse(row[0])
                .ok()
                .and_then(|rules| rules.user(&components, realm, "SHOP.TEST").ok());
            assert_eq!(user.as_deref().unwrap_or("-"), row[2], "{row:?}");
        }
    }

    #[test]
    fn ambiguous_principals_and_empty_names_are_refused() {
        let user = |rules, name: &str| {
            KerberosRules::parse(rules)
                .unwrap()
                .user(&[name.into()], "R", "R")
        };
        assert_eq!(
            user("RULE:[1:$1@$0]s/@.*//", "admin@R"),
            Err(UnmappedPrincipal::Malformed)
        );
        assert_eq!(
            user("DEFAULT", "admin/host"),
            Err(UnmappedPrincipal::Malformed)
        );
        assert_eq!(
            user("RULE:[1:$1]s/.*//,DEFAULT", "app"),
            Err(UnmappedPrincipal::InvalidName(String::new()))
        );
    }
}
