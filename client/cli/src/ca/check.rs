//! `logctl ca check`: whether the brokers have loaded what a CA's directory holds, and so whether a rotation may continue.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, or_dash};
use logd_crypto::CertificateInfo;
use logd_proto::rpc::admin as api;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::authority::Authority;
use super::files::{CERTIFICATE, NEXT_KEY, PREVIOUS_KEY, read};
use super::revocations::Revocations;
use super::revoke::{ReplacedKey, replaced_keys};
use super::{CaDirectory, bundle, issue};
use crate::operator::{OperatorClient, RpcOptions};
use crate::security;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct Options {
    #[command(flatten)]
    at: CaDirectory,
    /// Repeat the check until it passes, for up to --timeout; brokers reload their files every ten seconds
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    rpc: RpcOptions,
}

/// The last step of a rotation that was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RotationStage {
    Steady,
    Started,
    Switched,
}

impl RotationStage {
    pub fn of(folder: &Path) -> Self {
        match [NEXT_KEY, PREVIOUS_KEY].map(|key| folder.join(key).exists()) {
            [true, _] => Self::Started,
            [_, true] => Self::Switched,
            _ => Self::Steady,
        }
    }

    pub fn next_step(self) -> &'static str {
        match self {
            Self::Steady => "start",
            Self::Started => "switch",
            Self::Switched => "finish",
        }
    }
}

/// The contents of the CA directory, which brokers must have loaded.
#[derive(Debug)]
struct AuthorityState {
    stage: RotationStage,
    /// The CA that issues certificates.
    current: CertificateInfo,
    previous: Option<CertificateInfo>,
    /// The CAs whose keys are in the directory.
    own: Vec<CertificateInfo>,
    /// The subjects of CAs that have a list in `ca.crl`, but are no longer in `ca.crt`.
    retired: Vec<String>,
    /// The fingerprints of these CAs' revocation lists that are not empty.
    lists: Vec<String>,
    holders: Vec<CertificateInfo>,
    replaced: Vec<ReplacedKey>,
}

#[derive(Debug, Serialize)]
struct BrokerRow {
    node: i32,
    /// The key ID of the CA that has issued its certificate.
    issuer: Option<String>,
    trusts: Vec<String>,
    problems: Vec<String>,
}

#[derive(Debug, Serialize)]
struct CheckReport {
    stage: RotationStage,
    passed: bool,
    brokers: Vec<BrokerRow>,
    /// The subjects of clients whose last or open connections use the previous CA.
    clients_of_previous_ca: BTreeSet<String>,
}

impl Printable for CheckReport {
    fn highlighted_word(&self) -> Option<&'static str> {
        Some("bad")
    }

    fn table(&self) -> String {
        let mut table = Table::new(&[">NODE", "ISSUER", "TRUSTS", "STATE", "DETAIL"]);
        for broker in &self.brokers {
            let state = if broker.problems.is_empty() {
                "ok"
            } else {
                "bad"
            };
            let issuer = or_dash(broker.issuer.as_ref());
            table.row([
                broker.node.to_string(),
                issuer,
                broker.trusts.join(","),
                state.to_owned(),
                broker.problems.join("; "),
            ]);
        }
        for subject in &self.clients_of_previous_ca {
            let detail = format!(
                "{subject} still uses a certificate of the old CA: restart it with its new one, or use `logctl ca revoke --superseded`"
            );
            table.row([
                String::new(),
                String::new(),
                String::new(),
                "bad".to_owned(),
                detail,
            ]);
        }
        table.render()
    }
}

impl AuthorityState {
    fn read(folder: &Path) -> Result<Self, Failure> {
        let (current, revocations) = (Authority::open(folder)?, Revocations::read(folder)?);
        let bundled = bundle::certificates(&current.certificate);
        let issuers = revocations
            .lists
            .iter()
            .map(|list| list.issuer().to_owned());
        let own_lists = revocations.lists.iter().filter(|list| {
            revocations
                .signers()
                .iter()
                .any(|signer| list.is_from(&signer.der))
        });
        let mut holders = Vec::new();
        for directory in issue::holder_directories(folder)? {
            let text = read(&directory.join(CERTIFICATE))?;
            holders.extend(
                bundle::certificates(&text)
                    .into_iter()
                    .next()
                    .map(|(info, _)| info),
            );
        }
        let stage = RotationStage::of(folder);
        if stage == RotationStage::Started && Authority::open_other(folder, NEXT_KEY)?.is_none() {
            let failure = Failure::new(Exit::Failed, "the rotation's first step was interrupted");
            return Err(failure.hint(format!(
                "run `logctl ca rotate {} start` again",
                folder.display()
            )));
        }
        Ok(Self {
            stage,
            previous: Authority::open_other(folder, PREVIOUS_KEY)?
                .filter(|_| stage == RotationStage::Switched)
                .map(|previous| previous.info),
            own: revocations
                .signers()
                .iter()
                .map(|signer| signer.info.clone())
                .collect(),
            retired: issuers
                .filter(|issuer| bundled.iter().all(|(info, _)| info.subject != *issuer))
                .collect(),
            lists: own_lists
                .filter(|list| list.serials().len() > 0)
                .map(logd_crypto::RevocationList::fingerprint)
                .collect(),
            holders,
            replaced: replaced_keys(folder, &revocations)?,
            current: current.info.clone(),
        })
    }

    fn compare(&self, response: &api::DescribeSecurityResponse) -> CheckReport {
        let unresponsive = response
            .silent
            .iter()
            .map(|node| BrokerRow::unknown(*node, "it did not respond"));
        let mut brokers: Vec<_> = response
            .brokers
            .iter()
            .map(|broker| self.compare_broker(broker))
            .chain(unresponsive)
            .collect();
        brokers.sort_by_key(|broker| broker.node);
        let clients_of_previous_ca = self.clients_of_previous_ca(response);
        let passed = clients_of_previous_ca.is_empty()
            && brokers.iter().all(|broker| broker.problems.is_empty());
        CheckReport {
            stage: self.stage,
            passed,
            brokers,
            clients_of_previous_ca,
        }
    }

    fn compare_broker(&self, broker: &api::BrokerSecurity) -> BrokerRow {
        let Some(api::BrokerCertificates { sets }) = &broker.certificates else {
            return BrokerRow::unknown(broker.node_id, "its release does not report certificates");
        };
        let Some(main) = sets.iter().find(|set| set.listener.is_empty()) else {
            return BrokerRow::unknown(broker.node_id, "it has no tls.cert_file");
        };
        let mut problems = Vec::new();
        for set in sets {
            problems.extend(self.problems_of(set).into_iter().map(|problem| {
                match set.listener.as_str() {
                    "" => problem,
                    listener => format!("listener {listener}: {problem}"),
                }
            }));
        }
        BrokerRow {
            node: broker.node_id,
            issuer: main
                .own
                .as_ref()
                .map(|own| own.issuer_key_id.clone())
                .filter(|id| !id.is_empty()),
            trusts: main.trusted.iter().map(|ca| ca.key_id.clone()).collect(),
            problems,
        }
    }

    /// A listener with files of its own may have nothing to do with this CA.
    fn problems_of(&self, set: &api::CertificateSet) -> Vec<String> {
        let mut problems = security::certificate_problems(set);
        let trusts = |ca: &CertificateInfo| {
            set.trusted
                .iter()
                .any(|trusted| trusted.key_id == ca.key_id)
        };
        if set.listener.is_empty() || self.own.iter().any(trusts) {
            problems.extend(
                self.own
                    .iter()
                    .filter(|ca| !trusts(ca))
                    .map(|ca| format!("it does not trust {}: copy ca.crt to it", ca.subject)),
            );
            let is_in_force = |fingerprint: &String| {
                set.revocation_lists
                    .iter()
                    .any(|list| list.fingerprint == *fingerprint)
            };
            if !self.lists.iter().all(is_in_force) {
                problems.push(
                    "it lacks revocations: copy ca.crl to it, and name that file in tls.crl_file"
                        .to_owned(),
                );
            }
            if set.clients_incomplete && self.previous.is_some() {
                problems.push("it has too many client certificates to report them all".to_owned());
            }
        }
        let retired = set
            .trusted
            .iter()
            .filter(|ca| self.retired.contains(&ca.subject));
        problems.extend(retired.map(|ca| {
            format!(
                "it still trusts the retired {}: copy ca.crt to it",
                ca.subject
            )
        }));
        let Some(own) = &set.own else { return problems };
        let is_outdated = |holder: &CertificateInfo| {
            holder.key_id == own.key_id && holder.not_after * 1_000 > own.not_after_ms
        };
        let is_from_other_ca = match set.listener.is_empty() {
            true => own.issuer_key_id != self.current.key_id,
            false => self
                .previous
                .as_ref()
                .is_some_and(|previous| own.issuer == previous.subject),
        };
        if is_from_other_ca {
            problems.push(format!(
                "its certificate is not from {}: copy its directory to it",
                self.current.subject
            ));
        } else if self.is_replaced(own) {
            problems.push("its key has been replaced: copy its directory to it".to_owned());
        } else if self.holders.iter().any(is_outdated) {
            problems.push("its certificate has been renewed: copy its directory to it".to_owned());
        }
        problems
    }

    /// Whether the certificate's key was replaced. Checks `issued.crt` and also the subject,
    /// because releases before 0.1.4 did not record issued certificates.
    fn is_replaced(&self, certificate: &api::Certificate) -> bool {
        let is_own = self.own.iter().any(|ca| ca.subject == certificate.issuer);
        let has_successor = is_own
            && !certificate.subject.is_empty()
            && self
                .holders
                .iter()
                .any(|holder| holder.subject == certificate.subject)
            && self
                .holders
                .iter()
                .all(|holder| holder.key_id != certificate.key_id);
        has_successor
            || self
                .replaced
                .iter()
                .any(|key| key.key_id == certificate.key_id)
    }

    /// An open connection survives the removal of its CA, but its client could not connect again.
    fn clients_of_previous_ca(&self, response: &api::DescribeSecurityResponse) -> BTreeSet<String> {
        let sets = response
            .brokers
            .iter()
            .filter_map(|broker| broker.certificates.as_ref())
            .flat_map(|all| &all.sets);
        let clients: Vec<_> = sets
            .flat_map(|set| &set.clients)
            .filter_map(|client| Some((client.certificate.as_ref()?, client)))
            .collect();
        let has_moved = |subject: &str, since_ms: i64| {
            clients.iter().any(|(certificate, client)| {
                certificate.subject == subject
                    && certificate.issuer_key_id == self.current.key_id
                    && client.last_handshake_ms > since_ms
            })
        };
        let remaining = clients.iter().filter(|(certificate, client)| {
            self.previous
                .as_ref()
                .is_some_and(|previous| certificate.issuer_key_id == previous.key_id)
                && (client.connections > 0
                    || !has_moved(&certificate.subject, client.last_handshake_ms))
        });
        remaining
            .map(|(certificate, _)| certificate.subject.clone())
            .collect()
    }
}

impl BrokerRow {
    fn unknown(node: i32, why: &str) -> Self {
        Self {
            node,
            issuer: None,
            trusts: Vec::new(),
            problems: vec![why.to_owned()],
        }
    }
}

pub async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let (folder, deadline) = (&options.at.folder, Instant::now() + context.timeout());
    let (expected, mut operator) = (
        AuthorityState::read(folder)?,
        OperatorClient::new(context, options.rpc),
    );
    let report = loop {
        let report = expected.compare(&security::describe(&mut operator).await?);
        if report.passed || !options.wait || Instant::now() >= deadline {
            break report;
        }
        sleep(POLL_INTERVAL).await;
    };
    context.out.show(&report)?;
    if !report.passed {
        return Ok(Exit::CheckFailed);
    }
    let next = format!(
        "`logctl ca rotate {} {}`",
        folder.display(),
        report.stage.next_step()
    );
    match report.stage {
        RotationStage::Steady => {
            let valid = expected.replaced.iter().filter(|key| key.is_valid);
            for name in BTreeSet::from_iter(valid.map(|key| security::shell_quoted(&key.name))) {
                let folder = folder.display();
                context.out.warn(&format!(
                    "a replaced key of {name} is still valid: revoke it with `logctl ca revoke {folder} {name} --superseded`"
                ));
            }
        }
        // No broker can see what its clients trust.
        RotationStage::Started => context.out.note(&format!(
            "{next} is safe once applications, operators and Prometheus have the new ca.crt too"
        )),
        RotationStage::Switched => context.out.note(&format!(
            "{next} is safe for every client that has connected since the brokers started"
        )),
    }
    Ok(Exit::Done)
}

/// Fails and shows the report unless the check passes.
pub async fn require_safe(
    context: &Context,
    rpc: RpcOptions,
    folder: &Path,
) -> Result<(), Failure> {
    let report = AuthorityState::read(folder)?
        .compare(&security::describe(&mut OperatorClient::new(context, rpc)).await?);
    if report.passed {
        return Ok(());
    }
    context.out.show(&report)?;
    let failure = Failure::new(
        Exit::CheckFailed,
        "this step is not safe yet, and nothing was changed",
    );
    Err(failure.hint("correct what the check shows, or pass --force"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::authority;

    fn authority() -> CertificateInfo {
        bundle::certificates(&Authority::create(&authority::generate_key().unwrap(), 1).unwrap())
            .remove(0)
            .0
    }

    #[test]
    fn a_client_blocks_the_last_step_until_it_has_left_the_previous_ca() {
        let (old, new) = (authority(), authority());
        let client = |subject: &str, issuer: &CertificateInfo, connections, last_handshake_ms| {
            api::ClientCertificate {
                certificate: Some(api::Certificate {
                    subject: subject.into(),
                    issuer_key_id: issuer.key_id.clone(),
                    ..Default::default()
                }),
                connections,
                last_handshake_ms,
            }
        };
        let broker = |clients| api::BrokerSecurity {
            certificates: Some(api::BrokerCertificates {
                sets: vec![api::CertificateSet {
                    clients,
                    ..Default::default()
                }],
            }),
            ..Default::default()
        };
        let on_old = vec![
            client("moved", &old, 0, 1),
            client("absent", &old, 0, 1),
            client("open", &old, 1, 1),
            client("back", &old, 0, 3),
        ];
        let on_new = ["moved", "open", "back"].map(|subject| client(subject, &new, 1, 2));
        let response = api::DescribeSecurityResponse {
            brokers: vec![broker(on_old), broker(on_new.into())],
            silent: vec![3],
        };
        let expected = AuthorityState {
            stage: RotationStage::Switched,
            own: vec![old.clone(), new.clone()],
            current: new,
            previous: Some(old),
            retired: Vec::new(),
            lists: Vec::new(),
            holders: Vec::new(),
            replaced: Vec::new(),
        };
        let report = expected.compare(&response);
        assert_eq!(
            Vec::from_iter(report.clients_of_previous_ca),
            ["absent", "back", "open"]
        );
        assert_eq!(report.brokers[2].problems, ["it did not respond"]);
    }
}
