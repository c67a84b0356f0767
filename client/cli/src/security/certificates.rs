//! `logctl security certificates`: lists the certificates and revocation lists that each broker has
//! loaded, regardless of which tool created them.

use std::collections::BTreeSet;

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, or_dash};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::expiry::{date, days_left};

#[derive(Debug, Serialize)]
struct CertificateRow {
    node: i32,
    /// Empty for the files of `[tls]`.
    listener: String,
    /// `broker`, `trusted`, `crl` or `client`.
    role: &'static str,
    /// For a revocation list, its issuer.
    subject: String,
    key_id: String,
    /// Empty unless the broker trusts the issuer.
    issuer_key_id: String,
    valid_until_ms: Option<i64>,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct CertificateList(Vec<CertificateRow>);

impl Printable for CertificateList {
    fn table(&self) -> String {
        let mut table = Table::new(&[
            ">NODE",
            "LISTENER",
            "ROLE",
            "SUBJECT",
            "KEY",
            "ISSUER",
            "VALID UNTIL",
            ">DAYS LEFT",
        ]);
        for row in &self.0 {
            table.row([
                row.node.to_string(),
                row.listener.clone(),
                row.role.to_owned(),
                row.subject.clone(),
                row.key_id.clone(),
                row.issuer_key_id.clone(),
                or_dash(row.valid_until_ms.map(date)),
                or_dash(row.valid_until_ms.map(|until| days_left(until / 1_000))),
            ]);
        }
        table.render()
    }
}

/// The problems with a broker's certificate files that do not depend on which CAs it should trust.
pub fn certificate_problems(set: &api::CertificateSet) -> Vec<String> {
    let unusable = set
        .errors
        .iter()
        .map(|error| format!("it cannot use {error}"));
    let expired = set.revocation_lists.iter().filter(|list| {
        list.next_update_ms
            .is_some_and(|at| days_left(at / 1_000) <= 0)
    });
    let expired = expired.map(|list| format!("the revocation list of {} has expired", list.issuer));
    unusable
        .chain(expired)
        .chain(
            set.is_revoked
                .then(|| "its own certificate is revoked".to_owned()),
        )
        .collect()
}

/// The revocation lists that `broker` lacks, or has in another version than some other broker.
pub(super) fn revocation_differences(
    broker: &api::BrokerSecurity,
    all: &[api::BrokerSecurity],
) -> BTreeSet<String> {
    fn sets(broker: &api::BrokerSecurity) -> impl Iterator<Item = &api::CertificateSet> {
        broker.certificates.iter().flat_map(|all| &all.sets)
    }
    fn lists(broker: &api::BrokerSecurity) -> impl Iterator<Item = &api::RevocationList> {
        sets(broker).flat_map(|set| &set.revocation_lists)
    }
    let trusted: Vec<_> = sets(broker)
        .flat_map(|set| &set.trusted)
        .map(|ca| &ca.key_id)
        .collect();
    let mut differences = BTreeSet::new();
    for other in all {
        for list in lists(other) {
            if lists(broker).any(|own| own.fingerprint == list.fingerprint) {
                continue;
            }
            let copies = lists(other).filter(|copy| copy.fingerprint == list.fingerprint);
            let mut signers = copies
                .map(|copy| &copy.issuer_key_id)
                .filter(|key| !key.is_empty())
                .peekable();
            // A list without a trusted signer may be that of an intermediate CA.
            let is_relevant = match signers.peek() {
                _ if broker.certificates.is_none() => true,
                None => !trusted.is_empty(),
                Some(_) => signers.any(|key| trusted.contains(&key)),
            };
            let (issuer, node) = (&list.issuer, other.node_id);
            differences.extend(is_relevant.then(|| match lists(broker).any(|own| own.issuer == *issuer) {
                true => format!("its revocation list of {issuer} differs from that of broker {node}: give all brokers the newest"),
                false if broker.certificates.is_none() => format!("its release lacks revocation, which broker {node} has: upgrade it"),
                false => format!("it lacks the revocation list of {issuer}, which broker {node} has: name that file in tls.crl_file"),
            }));
        }
    }
    differences
}

fn rows(node: i32, set: &api::CertificateSet, with_clients: bool) -> Vec<CertificateRow> {
    let row = |role, certificate: &api::Certificate| CertificateRow {
        node,
        listener: set.listener.clone(),
        role,
        subject: certificate.subject.clone(),
        key_id: certificate.key_id.clone(),
        issuer_key_id: certificate.issuer_key_id.clone(),
        valid_until_ms: Some(certificate.not_after_ms),
    };
    let lists = set.revocation_lists.iter().map(|list| CertificateRow {
        subject: list.issuer.clone(),
        issuer_key_id: list.issuer_key_id.clone(),
        valid_until_ms: list.next_update_ms,
        ..row("crl", &api::Certificate::default())
    });
    let mut clients: Vec<_> = set
        .clients
        .iter()
        .filter(|_| with_clients)
        .filter_map(|client| client.certificate.as_ref())
        .collect();
    clients.sort_by_key(|certificate| (&certificate.subject, certificate.not_after_ms));
    let own = set.own.iter().map(|own| row("broker", own));
    let trusted = set.trusted.iter().map(|ca| row("trusted", ca));
    own.chain(trusted)
        .chain(lists)
        .chain(clients.into_iter().map(|client| row("client", client)))
        .collect()
}

pub(super) fn run(
    context: &Context,
    response: &api::DescribeSecurityResponse,
    with_clients: bool,
) -> Result<Exit, Failure> {
    let (mut all, mut problems) = (Vec::new(), Vec::new());
    for broker in &response.brokers {
        let node = broker.node_id;
        let Some(certificates) = &broker.certificates else {
            problems.push(format!(
                "broker {node}: its release does not report certificates"
            ));
            continue;
        };
        let differences = revocation_differences(broker, &response.brokers);
        problems.extend(
            differences
                .iter()
                .map(|problem| format!("broker {node}: {problem}")),
        );
        for set in &certificates.sets {
            all.extend(rows(node, set, with_clients));
            problems.extend(
                certificate_problems(set)
                    .iter()
                    .map(|problem| format!("broker {node}: {problem}")),
            );
            if with_clients && set.clients_incomplete {
                problems.push(format!(
                    "broker {node}: it has too many client certificates to report them all"
                ));
            }
        }
    }
    context.out.show(&CertificateList(all))?;
    for problem in &problems {
        context.out.warn(problem);
    }
    Ok(match problems.is_empty() && response.silent.is_empty() {
        true => Exit::Done,
        false => Exit::CheckFailed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each list is its signer's key and its fingerprint.
    fn broker(node_id: i32, trusted: &str, lists: &[(&str, &str)]) -> api::BrokerSecurity {
        let lists = lists
            .iter()
            .map(|(signer, fingerprint)| api::RevocationList {
                issuer: format!("CN={signer}"),
                issuer_key_id: (*signer).to_owned(),
                fingerprint: (*fingerprint).to_owned(),
                next_update_ms: None,
            });
        let set = api::CertificateSet {
            trusted: vec![api::Certificate {
                key_id: trusted.to_owned(),
                ..Default::default()
            }],
            revocation_lists: lists.collect(),
            ..Default::default()
        };
        api::BrokerSecurity {
            node_id,
            certificates: Some(api::BrokerCertificates { sets: vec![set] }),
            ..Default::default()
        }
    }

    #[test]
    fn a_broker_needs_the_lists_that_others_have_for_its_cas() {
        let differences = |own: api::BrokerSecurity, signer| {
            let all = [broker(1, "a", &[(signer, "new")]), own];
            Vec::from_iter(revocation_differences(&all[1], &all)).concat()
        };
        assert_eq!(differences(broker(2, "a", &[("a", "new")]), "a"), "");
        assert_eq!(differences(broker(2, "b", &[]), "a"), "");
        assert!(
            differences(broker(2, "a", &[]), "a")
                .contains("lacks the revocation list of CN=a, which broker 1")
        );
        assert!(
            differences(broker(2, "a", &[("a", "old")]), "a")
                .contains("differs from that of broker 1")
        );
        assert!(
            differences(broker(2, "a", &[]), "").contains("lacks"),
            "an intermediate CA's list"
        );
        assert!(
            differences(api::BrokerSecurity::default(), "a").contains("lacks"),
            "a broker that reports no certificates"
        );
    }
}
