//! Who may do what: principals, ACLs, and the decision.
//!
//! Promise: the decision is the one that Kafka's authorizer comes to with the same ACLs. Pure: the same rules and the
//! same question have the same answer on every broker.
//! Not here: how somebody proves who they are, where the rules are kept (`cluster`), and what each API needs (`api`).

mod access_keys;
mod acl;
mod acl_table;
mod certificate_rules;
mod java_regex;
mod kerberos_rules;
mod principal;
mod quotas;
mod renamed;
mod rules;
#[cfg(test)]
mod rules_tests;
mod users;

/// The target of log lines that tell who was refused, and who changed what. The audit log consists of them.
pub const AUDIT: &str = "logd::audit";

/// The names of topics fit.
const SHOWN_CHARS: usize = 250;

/// Text of others, as long as it is remembered and shown at most.
pub fn shortened(text: &str) -> &str {
    let end = text.char_indices().nth(SHOWN_CHARS);
    end.map_or(text, |(end, _)| &text[..end])
}

pub use access_keys::{AccessKey, AccessKeyChange, AccessKeyError, AccessKeys, MasterSecret};
pub use acl::{Acl, AclFilter, AclMistake, Host, Kind, NameFilter, Operation, Pattern, Permission};
pub use certificate_rules::{CertificateRules, RuleMistake};
pub use kerberos_rules::{KerberosRules, UnmappedPrincipal};
pub use principal::{ANONYMOUS, Principal};
pub use quotas::{
    Allowance, CONNECTION_RATE, CONSUMED, Entity, MUTATION_RATE, Meter, PRODUCED, QuotaChange,
    Quotas, REQUEST_PERCENTAGE, Sharers, Who,
};
pub use renamed::RenamedPrincipals;
pub use rules::{Asker, Decision, Namespace, Policy, Resource, Rules, Why};
pub use users::{StoredKeys, USER_BYTES_MAX, UserChange, Users};
