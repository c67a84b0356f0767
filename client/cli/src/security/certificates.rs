//! `logctl security certificates`: what each broker has loaded, whichever tool has made the files.

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Shown, Table, or_dash};
use logd_proto::rpc::internal::admin as api;
use serde::Serialize;

use crate::expiry::{date, days_left};

#[derive(Debug, Serialize)]
struct Row {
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
struct Rows(Vec<Row>);

impl Shown for Rows {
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

/// What is wrong with a broker's files, whichever CAs it should have.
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

fn rows(node: i32, set: &api::CertificateSet, with_clients: bool) -> Vec<Row> {
    let row = |role, certificate: &api::Certificate| Row {
        node,
        listener: set.listener.clone(),
        role,
        subject: certificate.subject.clone(),
        key_id: certificate.key_id.clone(),
        issuer_key_id: certificate.issuer_key_id.clone(),
        valid_until_ms: Some(certificate.not_after_ms),
    };
    let lists = set.revocation_lists.iter().map(|list| Row {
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
    context.out.show(&Rows(all))?;
    for problem in &problems {
        context.out.warn(problem);
    }
    Ok(match problems.is_empty() && response.silent.is_empty() {
        true => Exit::Done,
        false => Exit::CheckFailed,
    })
}
