//! `logctl ca revoke`.

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use logctl_common::confirm;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, escaped};
use logd_crypto::trusted_issuer;
use logd_proto::pem;
use serde::Serialize;

use super::authority::Authority;
use super::files::{CERTIFICATE, ISSUED, REVOCATION_LIST, read, read_if_exists};
use super::holder::{CertificateHolder, ParsedCertificate};
use super::revocations::Revocations;
use super::{CaDirectory, bundle, issue};
use crate::expiry::days_left;
use crate::operator::{OperatorClient, RpcOptions};
use crate::security;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("certificates").required(true).multiple(true))]
// Clap would put the group before DIR.
#[command(override_usage = "logctl ca revoke [OPTIONS] <DIR> <NAME...|--certificate <FILE>>")]
pub struct Options {
    #[command(flatten)]
    pub(super) at: CaDirectory,
    /// Brokers or users; all certificates that the CA has recorded for them are revoked
    #[arg(value_name = "NAME", group = "certificates")]
    names: Vec<String>,
    /// Revoke the certificate in this file, and all others of its key
    #[arg(long, value_name = "FILE", group = "certificates")]
    certificate: Vec<PathBuf>,
    /// Spare the key that is now in NAME's directory, and revoke only those that `ca issue --force` has replaced
    #[arg(long, requires = "names")]
    superseded: bool,
    /// Do not ask before revoking a certificate that a broker uses
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    rpc: RpcOptions,
}

#[derive(Debug, Serialize)]
struct RevokedCertificate {
    name: String,
    key_id: String,
    valid_until_ms: i64,
    #[serde(skip)]
    is_broker: bool,
    #[serde(skip)]
    section: String,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct RevokedCertificateList(Vec<RevokedCertificate>);

impl Printable for RevokedCertificateList {
    fn table(&self) -> String {
        let mut table = Table::new(&["REVOKED", "KEY", "VALID UNTIL"]);
        for revoked in &self.0 {
            table.row([
                revoked.name.clone(),
                revoked.key_id.clone(),
                crate::expiry::date(revoked.valid_until_ms),
            ]);
        }
        table.render()
    }
}

pub async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let folder = &options.at.folder;
    let mut revocations = Revocations::read(folder)?;
    let mut selected = Vec::new();
    if !options.names.is_empty() && !has_complete_records(folder, &revocations)? {
        context.out.warn(
            "this CA may have issued certificates of which it has no record, as before logctl 0.1.4. A key that was replaced \
             then stays valid: revoke it with --certificate FILE, or rotate the CA",
        );
    }
    for name in &options.names {
        selected.extend(issued_to(folder, name, options.superseded, &revocations)?);
    }
    for path in &options.certificate {
        selected.push(in_file(path, &revocations)?);
    }
    if !options.yes && selected.iter().any(|revoked| revoked.is_broker) {
        confirm_for_brokers(context, options.rpc, &selected).await?;
    }
    for revoked in &selected {
        revocations.add(&revoked.section);
    }
    revocations.write(folder)?;
    context.out.show(&RevokedCertificateList(selected))?;
    context.out.note(&format!(
        "this takes effect when every broker's tls.crl_file is a copy of {}; then verify it with `logctl ca check {} --wait`",
        folder.join(REVOCATION_LIST).display(),
        folder.display()
    ));
    Ok(Exit::Done)
}

fn has_complete_records(folder: &Path, revocations: &Revocations) -> Result<bool, Failure> {
    let has_file = read_if_exists(&folder.join(ISSUED))?.is_some()
        || issue::holder_directories(folder)?.is_empty();
    Ok(has_file
        && revocations
            .signers()
            .iter()
            .all(Authority::records_certificates))
}

/// A key that `ca issue --force` or a rotation has replaced in its holder's directory.
#[derive(Debug)]
pub(super) struct ReplacedKey {
    pub name: String,
    pub key_id: String,
    /// A certificate of it is from one of the directory's CAs, and is neither expired nor revoked.
    pub is_valid: bool,
}

pub(super) fn replaced_keys(
    folder: &Path,
    revocations: &Revocations,
) -> Result<Vec<ReplacedKey>, Failure> {
    let mut current = Vec::new();
    for directory in issue::holder_directories(folder)? {
        current.extend(holders_in(&read(&directory.join(CERTIFICATE))?));
    }
    let mut issued = holders_in(&read_if_exists(&folder.join(ISSUED))?.unwrap_or_default());
    issued.retain(|old| {
        current.iter().any(|now| now.name == old.name)
            && current.iter().all(|now| now.key_id != old.key_id)
    });
    let replaced = issued.into_iter().map(|old| ReplacedKey {
        is_valid: days_left(old.valid_until_ms / 1_000) > 0
            && !revocations.covers(&old.section)
            && is_own(&old, revocations),
        name: old.name,
        key_id: old.key_id,
    });
    Ok(replaced.collect())
}

/// The brokers' and users' certificates in a PEM text.
fn holders_in(text: &str) -> Vec<RevokedCertificate> {
    let all = bundle::certificates(text)
        .into_iter()
        .filter_map(|(info, section)| {
            let holder = ParsedCertificate::from_pem(section.as_bytes())
                .ok()?
                .holder?;
            Some(RevokedCertificate {
                name: holder.name().to_owned(),
                key_id: info.key_id,
                valid_until_ms: info.not_after.saturating_mul(1_000),
                is_broker: matches!(holder, CertificateHolder::Broker(_)),
                section: section.to_owned(),
            })
        });
    all.collect()
}

fn issued_to(
    folder: &Path,
    name: &str,
    only_superseded: bool,
    revocations: &Revocations,
) -> Result<Vec<RevokedCertificate>, Failure> {
    let current =
        holders_in(&read_if_exists(&folder.join(name).join(CERTIFICATE))?.unwrap_or_default());
    let mut all = holders_in(&read_if_exists(&folder.join(ISSUED))?.unwrap_or_default());
    all.retain(|issued| {
        issued.name == name
            && !current.iter().any(|now| {
                now.section == issued.section || only_superseded && now.key_id == issued.key_id
            })
    });
    if !only_superseded {
        if !current.iter().all(|now| is_own(now, revocations)) {
            let message = format!(
                "the certificate of {name:?} is from another CA, so this one's list would not apply to it"
            );
            return Err(Failure::new(Exit::Failed, message)
                .hint("revoke it with the CA that has issued it"));
        }
        all.extend(current);
    }
    if all.is_empty() {
        let what = if only_superseded {
            "superseded key"
        } else {
            "certificate"
        };
        let message = format!("{} has no record of a {what} of {name:?}", folder.display());
        return Err(Failure::new(Exit::NotFound, message)
            .hint("`logctl ca show` lists the names, and --certificate takes a file"));
    }
    Ok(all)
}

fn in_file(path: &Path, revocations: &Revocations) -> Result<RevokedCertificate, Failure> {
    let text = read(path)?;
    holders_in(&text)
        .into_iter()
        .find(|found| is_own(found, revocations))
        .ok_or_else(|| {
            Failure::new(
                Exit::Failed,
                format!(
                    "{} has no broker's or user's certificate that this CA has issued",
                    path.display()
                ),
            )
        })
}

fn is_own(certificate: &RevokedCertificate, revocations: &Revocations) -> bool {
    let own: Vec<_> = revocations
        .signers()
        .iter()
        .map(|signer| signer.der.clone())
        .collect();
    pem::certificates(certificate.section.as_bytes())
        .is_ok_and(|chain| trusted_issuer(&chain, &own).is_some())
}

/// Asks for confirmation, unless the cluster reports that no broker uses one of these keys.
async fn confirm_for_brokers(
    context: &Context,
    rpc: RpcOptions,
    selected: &[RevokedCertificate],
) -> Result<(), Failure> {
    let mut risks = Vec::new();
    match security::describe(&mut OperatorClient::new(context, rpc)).await {
        Ok(report) => {
            let unknown = |node| format!("broker {node} did not report which certificate it uses");
            risks.extend(report.silent.iter().copied().map(unknown));
            for broker in &report.brokers {
                let Some(certificates) = &broker.certificates else {
                    risks.push(unknown(broker.node_id));
                    continue;
                };
                let in_use = certificates.sets.iter().filter_map(|set| set.own.as_ref());
                let revoked = in_use
                    .filter_map(|own| selected.iter().find(|revoked| revoked.key_id == own.key_id));
                risks.extend(revoked.map(|revoked| {
                    format!(
                        "broker {} uses the certificate of {}",
                        broker.node_id, revoked.name
                    )
                }));
            }
        }
        Err(_) => risks
            .push("the cluster could not be asked which certificates its brokers use".to_owned()),
    }
    if risks.is_empty() {
        return Ok(());
    }
    let risks = escaped(&risks.join("; "));
    confirm::require_terminal_or_yes(false, &format!("{risks}, so the revocation"))?;
    match confirm::prompt(
        &format!("{risks}\n"),
        "A broker whose certificate is revoked is cut off from the cluster. Revoke?",
    )? {
        true => Ok(()),
        false => Err(Failure::new(Exit::Failed, "nothing was revoked")),
    }
}
