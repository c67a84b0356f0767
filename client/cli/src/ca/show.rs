//! `logctl ca show`: an authority's certificates.

use std::path::{Path, PathBuf};

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table};
use serde::Serialize;

use super::authority::Authority;
use super::files::{CA_CERTIFICATE, CERTIFICATE, NEXT_KEY, PREVIOUS_KEY, read};
use super::holder::{CertificateHolder, ParsedCertificate};
use super::issue::holder_directories;
use super::revocations::Revocations;
use crate::expiry::{date, days_left};

#[derive(Debug, Serialize)]
struct CertificateRow {
    name: String,
    kind: &'static str,
    /// Hosts and addresses.
    names: Vec<String>,
    valid_until_ms: i64,
    /// Negative if the certificate has expired.
    days_left: i64,
    file: PathBuf,
    /// `revoked`, or for the other CA of a rotation `next` or `previous`.
    status: Option<&'static str>,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct CertificateList(Vec<CertificateRow>);

impl Printable for CertificateList {
    fn table(&self) -> String {
        let mut table = Table::new(&[
            "NAME",
            "KIND",
            "NAMES",
            "VALID UNTIL",
            ">DAYS LEFT",
            "STATUS",
        ]);
        for issued in &self.0 {
            table.row([
                issued.name.clone(),
                issued.kind.to_owned(),
                issued.names.join(","),
                date(issued.valid_until_ms),
                issued.days_left.to_string(),
                issued.status.unwrap_or_default().to_owned(),
            ]);
        }
        table.render()
    }
}

pub fn run(context: &Context, at: &Path) -> Result<Exit, Failure> {
    let hint = "create a certificate authority with `logctl ca init`";
    let mut shown =
        vec![describe_file(at.join(CA_CERTIFICATE)).map_err(|failure| failure.hint(hint))?];
    for (key_file, status) in [(NEXT_KEY, "next"), (PREVIOUS_KEY, "previous")] {
        if let Some(other) = Authority::open_other(at, key_file)? {
            shown.push(CertificateRow {
                status: Some(status),
                ..describe(at.join(CA_CERTIFICATE), &other.own_block)?
            });
        }
    }
    // The directory may be a copy without the CA's key.
    let revocations = match Authority::open(at) {
        Ok(_) => Some(Revocations::read(at)?),
        Err(_) => None,
    };
    for folder in holder_directories(at)? {
        let file = folder.join(CERTIFICATE);
        let text = read(&file)?;
        let status = revocations
            .as_ref()
            .is_some_and(|all| all.covers(&text))
            .then_some("revoked");
        shown.push(CertificateRow {
            status,
            ..describe(file, &text)?
        });
    }
    context.out.show(&CertificateList(shown))?;
    Ok(Exit::Done)
}

/// With `-o json`, describes the certificates that a command wrote, in the format of `ca show`.
pub fn report_written(context: &Context, files: Vec<PathBuf>) -> Result<(), Failure> {
    let certificates: Result<Vec<CertificateRow>, Failure> =
        files.into_iter().map(describe_file).collect();
    context.out.show_json(&certificates?)
}

fn describe_file(file: PathBuf) -> Result<CertificateRow, Failure> {
    // A CA's file may begin with other CAs.
    let folder = file.parent().filter(|_| file.ends_with(CA_CERTIFICATE));
    let text = match folder.and_then(|folder| Authority::open(folder).ok()) {
        Some(authority) => authority.own_block,
        None => read(&file)?,
    };
    describe(file, &text)
}

fn describe(file: PathBuf, text: &str) -> Result<CertificateRow, Failure> {
    let parsed = ParsedCertificate::from_pem(text.as_bytes());
    let parsed = parsed.map_err(|why| {
        let message = format!("{}: {why}", file.display());
        Failure::new(Exit::Failed, message)
    })?;
    let kind = match &parsed.holder {
        _ if parsed.is_authority => "authority",
        Some(CertificateHolder::Broker(_)) => "broker",
        _ => "user",
    };
    let days_left = days_left(parsed.not_after);
    Ok(CertificateRow {
        name: parsed
            .holder
            .map_or(parsed.common_name, |holder| holder.name().to_owned()),
        kind,
        names: parsed.names,
        valid_until_ms: parsed.not_after.saturating_mul(1000),
        days_left,
        file,
        status: None,
    })
}
