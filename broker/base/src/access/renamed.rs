//! Finds the ACLs, quotas and super users that may name a certificate as release 0.1.0 did. Pure.
//!
//! That release spelled some subjects unlike Kafka, and read mapping rules in the dialect of the `regex` crate. Up to 0.1.5
//! a certificate had both names. Now it has only Kafka's, so a deny ACL for the other one would stop applying.
//!
//! Without the certificates, a name tells only so much. These look like ordinary names, and are not found: a NumericString
//! or a malformed PrintableString in a subject, and a name that a rule chose by an attribute that the name does not contain.

use super::acl::Permission;
use super::certificate_rules::{CertificateRules, Replacement, Rule};
use super::principal::EVERYBODY;
use super::quotas::{Quotas, Who};
use super::rules::Rules;
use regex::Regex;
use std::collections::BTreeSet;
use std::sync::LazyLock;

/// The number of entries that a message lists.
const LISTED_MAX: usize = 20;

const HEXADECIMAL: &str =
    "Kafka writes this value differently, mostly as text: CN=#1403615f62 is now CN=a_b";
const PADDING: &str =
    r"Kafka escapes each outer space and carriage return of a value, and writes NUL as \00";

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a valid pattern")
}

/// A value in hexadecimal, after its attribute's type unless a rule has removed that.
static HEX_VALUE: LazyLock<Regex> =
    LazyLock::new(|| regex(r"(?i)(?:([0-9a-z. ]+)=|^|[^\\=])#((?:[0-9a-f]{2}){2,})"));
static OID: LazyLock<Regex> = LazyLock::new(|| regex(r"^[0-2](\.[0-9]+)+$"));
/// OIDs from 2.40 on were misread, and those with 128-bit arcs were written as bytes.
static MISREAD_OID: LazyLock<Regex> =
    LazyLock::new(|| regex(r"(?i)^([3-6](\.[0-9]+)+|[0-9a-f]{2}( [0-9a-f]{2})+)$"));
/// The start of a T61String, GeneralString or BMPString in a pattern.
static HEX_IN_PATTERN: LazyLock<Regex> = LazyLock::new(|| regex(r"[A-Z]=\\?#1[4be]"));
static TOKEN: LazyLock<Regex> =
    LazyLock::new(|| regex(r"(?s)\\[pP]\{\w+\}|\\.|\(\?P?<|\(\?[a-zA-Z-]*|[*+?}]\?|\.[*+]\??|."));
static GROUP_REFERENCE: LazyLock<Regex> = LazyLock::new(|| regex(r"\$[0-9]|\$\{\w+\}"));

/// The entries whose certificates may have another name now, each with the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RenamedPrincipals(Vec<String>);

impl RenamedPrincipals {
    /// `None` if no entry is in doubt. Deny ACLs come first.
    pub fn find(
        rules: &CertificateRules,
        acls: &Rules,
        quotas: &Quotas,
        super_users: &BTreeSet<String>,
    ) -> Option<Self> {
        let rules = rules.replacements();
        let doubts = Vec::from_iter(rules.flat_map(|(rule, next)| doubts(rule, next)));
        let (denies, allows): (Vec<_>, Vec<_>) = acls
            .iter()
            .partition(|acl| acl.permission == Permission::Deny);
        let reason = |principal: &str, is_denied: bool| {
            let name = principal
                .strip_prefix("User:")
                .filter(|_| principal != EVERYBODY)?;
            let by_rule = || {
                doubts
                    .iter()
                    .find(|doubt| doubt.names.contains(name, is_denied))
            };
            old_spelling(name).or_else(|| Some(&by_rule()?.reason))
        };
        let acls = denies.into_iter().chain(allows).filter_map(|acl| {
            let reason = reason(&acl.principal, acl.permission == Permission::Deny)?;
            Some(format!("the ACL {acl}: {reason}"))
        });
        let super_users = super_users
            .iter()
            .filter_map(|user| Some(format!("the super user {user:?}: {}", reason(user, false)?)));
        let quotas = quotas.iter().filter_map(|(entity, _)| {
            let Some(Who::Named(user)) = &entity.user else {
                return None;
            };
            let reason = reason(&format!("User:{user}"), false)?;
            Some(format!("a quota of the user {user:?}: {reason}"))
        });
        let entries = Vec::from_iter(acls.chain(super_users).chain(quotas));
        (!entries.is_empty()).then_some(Self(entries))
    }
}

impl std::fmt::Display for RenamedPrincipals {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(
            "these entries may name a certificate as logd 0.1.0 did. A certificate now has only the name that Kafka gives it, \
             so they may stop applying, and a denied client could get access:",
        )?;
        for entry in self.0.iter().take(LISTED_MAX) {
            write!(f, "\n  - {entry}")?;
        }
        if self.0.len() > LISTED_MAX {
            write!(f, "\n  - and {} more", self.0.len() - LISTED_MAX)?;
        }
        Ok(())
    }
}

/// Why Kafka would not spell a subject, or a part of one, like this.
fn old_spelling(name: &str) -> Option<&'static str> {
    let is_old_value = |found: regex::Captures<'_>| {
        let attribute = found.get(1).map_or("", |attribute| attribute.as_str());
        let der = hex::decode(&found[2]).unwrap_or_default();
        match tag_and_content(&der) {
            None => false,
            // A SEQUENCE or SET lacked the bit that marks it as constructed.
            Some((0x10 | 0x11, _)) => true,
            Some(_) if MISREAD_OID.is_match(attribute) => true,
            // Attributes without a keyword, such as an email address, are hexadecimal in Kafka too.
            Some(_) if OID.is_match(attribute) => false,
            // T61String, GeneralString and BMPString.
            Some((0x14 | 0x1b | 0x1e, _)) => true,
            // UTF8String, PrintableString and IA5String.
            Some((0x0c | 0x13 | 0x16, content)) => str::from_utf8(content).is_err(),
            Some(_) => false,
        }
    };
    if HEX_VALUE.captures_iter(name).any(is_old_value) {
        return Some(HEXADECIMAL);
    }
    // Only the outermost of several spaces was escaped.
    let marked = name
        .replace(r"\\", "_")
        .replace("\\\r", "_")
        .replace(r"\ ", "\t");
    let is_padded =
        marked.contains(['\0', '\r']) || marked.contains("\t ") || marked.contains(" \t");
    is_padded.then_some(PADDING)
}

/// `None` unless the bytes are exactly one DER value.
fn tag_and_content(der: &[u8]) -> Option<(u8, &[u8])> {
    let (tag, length, content) = match der {
        [tag, 0x82, high, low, content @ ..] => (tag, u16::from_be_bytes([*high, *low]), content),
        [tag, 0x81, length, content @ ..] | [tag, length @ ..=0x7f, content @ ..] => {
            (tag, u16::from(*length), content)
        }
        _ => return None,
    };
    (content.len() == usize::from(length)).then_some((*tag, content))
}

/// A way in which a mapping rule reads differently now.
struct Doubt {
    names: Names,
    reason: String,
}

/// The names that a difference can concern.
enum Names {
    /// Those that the rule gave.
    Given(Regex),
    /// Those that the rule gave, if they are denied.
    GivenAndDenied(Regex),
    /// Those with such a character beyond ASCII. The rule gave them, or a later rule now gives them to another certificate.
    With(fn(char) -> bool),
}

impl Names {
    fn contains(&self, name: &str, is_denied: bool) -> bool {
        match self {
            Self::Given(given) => given.is_match(name),
            Self::GivenAndDenied(given) => is_denied && given.is_match(name),
            Self::With(is_in_class) => name.chars().any(|c| !c.is_ascii() && is_in_class(c)),
        }
    }
}

/// A character, an escape, a quantifier or the start of a group.
struct Token<'a> {
    text: &'a str,
    is_in_class: bool,
    is_in_group: bool,
    /// It is in a group that the replacement refers to.
    is_in_name: bool,
}

fn tokens(rule: &Replacement) -> Vec<Token<'_>> {
    let (mut groups, mut captures, mut classes) = (Vec::new(), 0, 0);
    let refers_to = |group: usize| rule.written_by.contains(&format!("${group}"));
    let tokens = TOKEN.find_iter(&rule.written_pattern).map(|found| {
        let text = found.as_str();
        match (text, classes) {
            ("[", _) => classes += 1,
            ("]", 1..) => classes -= 1,
            ("(" | "(?<" | "(?P<", 0) => {
                captures += 1;
                groups.push(refers_to(captures) || (text != "(" && rule.written_by.contains("${")));
            }
            (_, 0) if text.starts_with("(?") => groups.push(false),
            (")", 0) => _ = groups.pop(),
            _ => {}
        }
        Token {
            text,
            is_in_class: classes > 0,
            is_in_group: !groups.is_empty(),
            is_in_name: groups.contains(&true) || refers_to(0),
        }
    });
    tokens.collect()
}

/// Whether the first match in a subject that fits as a whole can end before the subject does, or be followed by an empty one.
fn matches_repeatedly(rule: &Replacement, tokens: &[Token<'_>]) -> bool {
    let mut repeated = String::new();
    if let Some(empty) = rule.unanchored.captures_at("x", 1) {
        empty.expand(&rule.by, &mut repeated);
    }
    let operators = Vec::from_iter(tokens.iter().filter(|token| !token.is_in_class));
    let is_lazy =
        |text: &str| text.len() > 1 && text.ends_with('?') && !text.starts_with(['\\', '(']);
    let prefers_less = operators
        .iter()
        .any(|token| token.text == "|" || is_lazy(token.text));
    let reaches_end = |alternative: &[&Token<'_>]| {
        let mut texts = alternative.iter().map(|token| token.text);
        matches!(
            texts.rfind(|text| *text != ")"),
            Some("$" | r"\z" | r"\Z" | ".*" | ".+")
        )
    };
    let mut alternatives = operators.split(|token| token.text == "|" && !token.is_in_group);
    !repeated.is_empty() || (prefers_less && !alternatives.all(reaches_end))
}

fn doubts(rule: &Replacement, next: Option<&Rule>) -> Vec<Doubt> {
    let literals = GROUP_REFERENCE.split(&rule.written_by).map(regex::escape);
    let given = Vec::from_iter(literals).join(".*");
    // It fails only beyond the size limit, and then any name may be meant.
    let given = Regex::new(&format!("(?is)^{given}$")).unwrap_or_else(|_| regex(""));
    let mut doubts = Vec::new();
    let mut add = |names, why: &str| {
        let reason = format!(
            "in RULE:{}/{}/ of auth.certificate_rules, {why}",
            rule.written_pattern, rule.written_by
        );
        doubts.push(Doubt { names, reason });
    };
    let tokens = tokens(rule);
    if matches_repeatedly(rule, &tokens) {
        add(
            Names::Given(given.clone()),
            "Kafka replaces every match; enclose the pattern in ^(?: and )$ to keep the name",
        );
    }
    // `$$` stands for a reference to a missing group, and `$10` was group 1 and a zero.
    let has_tenth_group = (10..rule.unanchored.captures_len())
        .any(|group| rule.written_by.contains(&format!("${group}")));
    if rule.written_by.contains('\\') || rule.by.contains("$$") || has_tenth_group {
        add(
            Names::Given(given.clone()),
            "Kafka reads the replacement differently: for example, it drops backslashes",
        );
    }
    if HEX_IN_PATTERN.is_match(&rule.written_pattern) {
        add(Names::Given(given.clone()), HEXADECIMAL);
    }
    for Token {
        text, is_in_name, ..
    } in tokens
    {
        let is_in_class: fn(char) -> bool = match text.to_ascii_lowercase().as_str() {
            r"\w" | r"\b" | r"\p{alpha}" | r"\p{lower}" | r"\p{upper}" => {
                if !is_in_name && text != r"\b" {
                    // Without a later rule, a certificate that no longer fits is refused.
                    if let Some(next) = next {
                        let why = format!(
                            "{text} fits only ASCII now, so a subject with other letters gets its name from a later rule"
                        );
                        let names = match next {
                            Rule::Default => Names::GivenAndDenied(given.clone()),
                            // That name may be another user's.
                            Rule::Replace(_) => Names::Given(regex("")),
                        };
                        add(names, &why);
                    }
                    continue;
                }
                |_| true
            }
            r"\d" | r"\p{digit}" => char::is_numeric,
            r"\s" | r"\p{space}" => char::is_whitespace,
            r"\p{punct}" | r"\p{cntrl}" => |c| !c.is_alphanumeric(),
            _ => {
                if matches!(text, r"\<" | r"\>" | r"\v")
                    || (text.starts_with("(?") && text.contains('U'))
                {
                    add(
                        Names::Given(given.clone()),
                        &format!("{text} has Java's meaning now"),
                    );
                }
                continue;
            }
        };
        let why = format!(r"{text} fits only ASCII now; \p{{L}} fits all letters");
        add(Names::With(is_in_class), &why);
    }
    doubts
}

#[cfg(test)]
mod tests {
    use super::super::{Acl, Entity, Kind, Operation, PRODUCED, Pattern, QuotaChange};
    use super::*;

    fn acl(name: &str, permission: Permission) -> Acl {
        Acl {
            kind: Kind::Topic,
            name: "t".into(),
            pattern: Pattern::Literal,
            principal: format!("User:{name}"),
            host: "*".into(),
            operation: Operation::Read,
            permission,
        }
    }

    fn is_found(rules: &str, name: &str, permission: Permission) -> bool {
        let rules = CertificateRules::parse(rules).expect("rules");
        let acls = Rules::from_iter([acl(name, permission)]);
        RenamedPrincipals::find(&rules, &acls, &Quotas::default(), &BTreeSet::new()).is_some()
    }

    #[test]
    fn ordinary_names_and_rules_raise_no_doubt() {
        for rules in [
            "DEFAULT",
            "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/,RULE:^CN=(.*?),OU=(.*?),O=(.*?)$/$1@$2/L,DEFAULT",
            "RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L,DEFAULT",
            "RULE:^CN=([^,]*).*/$1/,DEFAULT",
            "RULE:CN=(.*?),.*/$1/,RULE:CN=(.*)/$1/U,RULE:(.*)/$1/",
            r"RULE:^CN=([^,|]+),\s*OU=team\d+/$1/,DEFAULT",
            "RULE:^(O=A server,.*|.*CN=super-user)$/server/,RULE:^CN=a$|^CN=b$/ann/,DEFAULT",
            r"RULE:^CN=([^,]+),OU=\w+$/$1/",
        ] {
            for name in [
                "*",
                "ann",
                "server",
                "José",
                "bob#14",
                "CN=1234",
                "CN=Jörg,O=Shop Ltd",
                r"CN=\#1403615f62",
                r"CN=\ \ a b\ \ ",
                "CN=a\\\r",
                "1.2.840.113549.1.9.1=#1603614062,CN=a",
                "2.5.4.12=#1403615f62",
                "#1603614062",
            ] {
                assert!(!is_found(rules, name, Permission::Deny), "{rules} {name}");
            }
        }
    }

    #[test]
    fn the_old_spellings_of_subjects_are_found_also_in_part() {
        let long = format!("CN=#148180{}", "61".repeat(0x80));
        for name in [
            "CN=#1403615f62",
            "CN=a,O=#1e0400610062,C=DE",
            "CN=#1b0161",
            "CN=#1301e9",
            &long,
            "#1403615F62",
            "ext-#140161@shop",
            "2.5.4.16=#10030c0161",
            "3.16.55=#0c0161",
            "69 83 f0=#0c0161",
            r"CN=\  a",
            r"CN=a \ ",
            "CN=a\0",
            "CN=a\r",
        ] {
            assert!(is_found("DEFAULT", name, Permission::Deny), "{name:?}");
        }
    }

    #[test]
    fn a_rule_that_reads_differently_puts_only_its_own_names_in_doubt() {
        for (rules, found, other) in [
            ("RULE:.*/guest/", "guest", "guestguest"),
            ("RULE:CN=(.*?)/$1-x/U", "ANN-X", "ann"),
            ("RULE:CN=A|CN=Ann.*/x/", "x", "xnn"),
            (r"RULE:^CN=(.*)$/a\/$1/", r"a\/b", "a/b"),
            ("RULE:^CN=(.*)$/$1@$4/", "ann@", "ann"),
            ("RULE:^CN=#140161$/ann/,DEFAULT", "ann", "CN=a"),
            (
                r"RULE:^CN=(\w+),OU=ext$/ext-$1/,DEFAULT",
                "ext-José",
                "ext-ann",
            ),
            (r"RULE:^CN=(\d+)$/$1/,DEFAULT", "٣", "José"),
            (
                r"RULE:^CN=([^,]+),OU=(\w+)$/ext-$1/,DEFAULT",
                "ext-ann",
                "ann",
            ),
            ("RULE:(?U)^CN=(.*),.*$/ext-$1/", "ext-ann", "ann"),
        ] {
            assert!(is_found(rules, found, Permission::Deny), "{rules}");
            assert!(!is_found(rules, other, Permission::Deny), "{rules}");
        }
    }

    #[test]
    fn an_allow_is_in_doubt_if_a_later_rule_may_give_its_name_to_another_subject() {
        let rules = r"RULE:^CN=(\w+),OU=\w+$/ext-$1/,DEFAULT";
        assert!(is_found(rules, "José", Permission::Allow));
        assert!(!is_found(rules, "ext-ann", Permission::Allow));
        // CN=admin,OU=Société was ext-admin.
        let rules = r"RULE:^CN=([^,]+),OU=\w+$/ext-$1/,RULE:^CN=([^,]+),.*$/$1/";
        assert!(is_found(rules, "admin", Permission::Allow));
    }

    #[test]
    fn the_message_lists_denies_first_and_also_super_users_and_quotas() {
        const OLD: &str = "CN=#140161";
        let acls = Rules::from_iter([acl(OLD, Permission::Allow), acl(OLD, Permission::Deny)]);
        let quotas = Quotas::from(vec![QuotaChange {
            entity: Entity {
                user: Some(Who::Named(OLD.into())),
                ..Entity::default()
            },
            key: PRODUCED.into(),
            limit: Some(1.0),
        }]);
        let rules = CertificateRules::parse("DEFAULT").unwrap();
        let found =
            RenamedPrincipals::find(&rules, &acls, &quotas, &[format!("User:{OLD}")].into());
        let message = found.unwrap().to_string();
        let lines = Vec::from_iter(message.lines().skip(1));
        assert_eq!(lines.len(), 4, "{message}");
        for (line, start) in
            lines
                .iter()
                .zip(["the ACL Deny", "the ACL Allow", "the super user", "a quota"])
        {
            assert!(line.contains(start) && line.contains(OLD), "{message}");
        }
    }
}
