//! `logctl ca issue` and `logctl ca renew`.
//!
//! A renewed certificate keeps its key and its names. A failure for one certificate does not stop
//! the others.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use logctl_common::context::Context;
use logctl_common::credentials::USER;
use logctl_common::failure::{Exit, ExitSummary, Failure};

use super::authority::{self, AUTHORITY_DAYS, Authority};
use super::files::{
    CA_CERTIFICATE, CERTIFICATE, KEY, create, read, read_if_exists, write, write_key,
};
use super::holder::{self, CertificateHolder, ParsedCertificate};
use super::revocations::{Revocations, record_issued};
use super::show::report_written;
use super::{CaDirectory, bundle, days_parser};
use crate::security::shell_quoted;

/// The default validity period. `logctl ca show` lists the days that remain.
pub const CERTIFICATE_DAYS: u32 = 365;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("holder").required(true))]
pub struct Options {
    #[command(flatten)]
    pub(super) at: CaDirectory,
    /// Issue broker certificates for these advertised host names
    #[arg(long, value_name = "HOST", group = "holder", num_args = 1.., value_parser = holder::parse_host)]
    broker: Vec<String>,
    /// Issue client certificates for mTLS; the ACL principal is User:CN=NAME
    #[arg(id = USER, long = "user", value_name = "NAME", group = "holder", num_args = 1.., value_parser = holder::parse_user)]
    user: Vec<String>,
    /// Additional host name or IP address (subject alternative name) for these brokers [default with --force: those of the
    /// replaced certificate]
    #[arg(long, value_name = "HOST", conflicts_with = USER, value_parser = holder::parse_alternative_name)]
    name: Vec<String>,
    /// Validity period in days
    #[arg(long, value_name = "N", default_value_t = CERTIFICATE_DAYS, value_parser = days_parser())]
    days: u32,
    /// Overwrite existing private keys
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
pub struct RenewOptions {
    #[command(flatten)]
    pub(super) at: CaDirectory,
    /// Brokers or users whose certificates to renew [default: all]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Validity period in days
    #[arg(long, value_name = "N", default_value_t = CERTIFICATE_DAYS, value_parser = days_parser())]
    days: u32,
    /// Also renew the CA certificate, for ten years; distribute the new ca.crt to all brokers and clients before the
    /// old one expires
    #[arg(long)]
    authority: bool,
}

pub fn run(context: &Context, options: &Options) -> Result<Exit, Failure> {
    let authority = Authority::open(&options.at.folder)?;
    // With `--broker`, `user` can only be the login name, which clap copies from the global option,
    // so it is ignored.
    let holders: Vec<CertificateHolder> = match options.broker.is_empty() {
        true => options
            .user
            .iter()
            .cloned()
            .map(CertificateHolder::User)
            .collect(),
        false => options
            .broker
            .iter()
            .cloned()
            .map(CertificateHolder::Broker)
            .collect(),
    };
    let mut tally = ExitSummary::default();
    let mut written = Vec::new();
    for holder in holders {
        let folder = options.at.folder.join(holder.name());
        let issued = issue_or_replace(context, &authority, &holder, &folder, options);
        written.extend(issued.is_ok().then(|| folder.join(CERTIFICATE)));
        report_result(context, &mut tally, &authority, &folder, issued);
    }
    report_written(context, written)?;
    Ok(tally.exit())
}

/// A broker's new key keeps the names of the old one, unless `--name` gives others.
fn issue_or_replace(
    context: &Context,
    authority: &Authority,
    holder: &CertificateHolder,
    folder: &Path,
    options: &Options,
) -> Result<(), Failure> {
    let text = read_if_exists(&folder.join(CERTIFICATE))?.unwrap_or_default();
    let replaced = ParsedCertificate::from_pem(text.as_bytes()).ok();
    let earlier = replaced
        .as_ref()
        .filter(|parsed| parsed.holder.as_ref() == Some(holder));
    let earlier = earlier.map_or(&[][..], |parsed| &parsed.names);
    let names = match (holder, options.name.is_empty()) {
        (CertificateHolder::Broker(_), true) => earlier,
        _ => &options.name,
    };
    issue(
        authority,
        holder,
        folder,
        names,
        options.days,
        options.force,
    )?;
    let name = holder.name();
    let dropped = earlier
        .iter()
        .filter(|old| *old != name && !names.contains(old));
    let dropped: Vec<_> = dropped.map(String::as_str).collect();
    if !dropped.is_empty() {
        context.out.warn(&format!(
            "the new certificate of {name} is no longer valid for {}",
            dropped.join(", ")
        ));
    }
    let is_revoked = || Revocations::read(&authority.folder).is_ok_and(|all| all.covers(&text));
    if replaced.is_some() && !is_revoked() {
        let (ca, name) = (authority.folder.display(), shell_quoted(name));
        context.out.note(&format!(
            "the replaced key stays valid until `logctl ca revoke {ca} {name} --superseded`"
        ));
    }
    Ok(())
}

/// `others` are additional host names of a broker.
pub fn issue(
    authority: &Authority,
    holder: &CertificateHolder,
    folder: &Path,
    others: &[String],
    days: u32,
    force: bool,
) -> Result<(), Failure> {
    let mut names = match holder {
        CertificateHolder::Broker(host) => vec![host.clone()],
        CertificateHolder::User(_) => Vec::new(),
    };
    let others = others.iter().filter(|name| *name != holder.name());
    names.extend(others.cloned());
    let key = authority::generate_key()?;
    let certificate = authority.issue(holder, &names, &key, days)?;
    create(folder)?;
    write_key(&folder.join(KEY), &key.serialize_pem(), force)?;
    install(authority, folder, &certificate)
}

/// Puts a new certificate into its holder's directory.
fn install(authority: &Authority, folder: &Path, certificate: &str) -> Result<(), Failure> {
    let path = folder.join(CERTIFICATE);
    let replaced = read_if_exists(&path)?.unwrap_or_default();
    record_issued(&authority.folder, &(replaced + certificate))?;
    write(&path, certificate)?;
    update_bundle(folder, &authority.certificate)
}

/// A holder keeps the other CAs that it trusts.
pub fn update_bundle(folder: &Path, bundle: &str) -> Result<(), Failure> {
    let path = folder.join(CA_CERTIFICATE);
    write(
        &path,
        &bundle::merged(bundle, &read_if_exists(&path)?.unwrap_or_default()),
    )
}

pub fn renew(context: &Context, options: &RenewOptions) -> Result<Exit, Failure> {
    let at = &options.at.folder;
    let mut authority = Authority::open(at)?;
    let mut written = Vec::new();
    if options.authority {
        let file = at.join(CA_CERTIFICATE);
        write(&file, &authority.renewed(AUTHORITY_DAYS)?)?;
        context.out.note(&file.display().to_string());
        written.push(file);
        authority = Authority::open(at)?;
    }
    let holder_directories = match options.names.is_empty() {
        true => holder_directories(at)?,
        false => options.names.iter().map(|name| at.join(name)).collect(),
    };
    if holder_directories.is_empty() {
        context.out.note("the CA has not issued any certificates");
    }
    let (revocations, mut tally) = (Revocations::read(at)?, ExitSummary::default());
    if revocations.lists.is_empty() {
        context.out.warn("there was no ca.crl, and the new one revokes nothing; if this CA has revoked certificates, restore the file from a broker");
    }
    // A CA from another tool may lack the key usage for signing lists, and can still renew certificates.
    if let Err(Failure::Reported { message, .. }) = revocations.write(at) {
        context.out.warn(&message);
    }
    for folder in holder_directories {
        let is_revoked = read(&folder.join(CERTIFICATE))
            .is_ok_and(|certificate| revocations.covers(&certificate));
        let renewed = match is_revoked {
            false => renew_certificate(&authority, &folder, options.days),
            true if options.names.is_empty() => {
                context
                    .out
                    .note(&format!("{} is revoked, and was skipped", folder.display()));
                continue;
            }
            true => {
                let failure = Failure::new(
                    Exit::Failed,
                    format!("{}: its key is revoked", folder.display()),
                );
                Err(failure.hint("`logctl ca issue --force` creates a new key"))
            }
        };
        written.extend(renewed.is_ok().then(|| folder.join(CERTIFICATE)));
        report_result(context, &mut tally, &authority, &folder, renewed);
    }
    report_written(context, written)?;
    Ok(tally.exit())
}

fn renew_certificate(authority: &Authority, folder: &Path, days: u32) -> Result<(), Failure> {
    let path = folder.join(CERTIFICATE);
    let invalid = |why: String| Failure::new(Exit::Failed, format!("{}: {why}", path.display()));
    let parsed = ParsedCertificate::from_pem(read(&path)?.as_bytes()).map_err(invalid)?;
    let no_holder = || invalid("it names neither a broker nor a user".to_owned());
    let holder = parsed.holder.ok_or_else(no_holder)?;
    let key = authority::read_key(&folder.join(KEY))?;
    install(
        authority,
        folder,
        &authority.issue(&holder, &parsed.names, &key, days)?,
    )
}

fn report_result(
    context: &Context,
    tally: &mut ExitSummary,
    authority: &Authority,
    folder: &Path,
    done: Result<(), Failure>,
) {
    match done {
        Ok(()) => {
            context
                .out
                .note(&format!("{}/{CERTIFICATE}", folder.display()));
            let trusted = folder.join(CA_CERTIFICATE);
            if read(&trusted).is_ok_and(|bundle| bundle != authority.certificate) {
                context.out.note(&format!(
                    "{} keeps other CAs; remove those that it should not trust",
                    trusted.display()
                ));
            }
            tally.record_success();
        }
        Err(failure) => tally.record_failure(context.out.fail(&failure)),
    }
}

/// Returns the subdirectories that contain a certificate, sorted by name.
pub fn holder_directories(at: &Path) -> Result<Vec<PathBuf>, Failure> {
    let failed = |error| Failure::io(&at.display().to_string(), &error);
    let mut holder_directories = Vec::new();
    for entry in fs::read_dir(at).map_err(failed)? {
        let folder = entry.map_err(failed)?.path();
        if folder.join(CERTIFICATE).exists() {
            holder_directories.push(folder);
        }
    }
    holder_directories.sort();
    Ok(holder_directories)
}
