//! `logctl ca`: certificates for a cluster that has no other authority. Its directory has the files named in `files.rs`, and a
//! subdirectory for each broker and user with `tls.crt`, `tls.key` and `ca.crt`.
//!
//! No key is overwritten unless `--force` or a rotation says so, and none can be read by others. Only `check`, `revoke` and
//! `rotate` contact the cluster, and they change nothing there.

mod authority;
mod bundle;
mod check;
mod files;
mod holder;
mod issue;
mod revocations;
mod revoke;
mod rotate;
mod show;

use std::fs;
use std::path::{Path, PathBuf};

use authority::{AUTHORITY_DAYS, Authority};
use clap::{Args, Subcommand};
use files::{CA_KEY, ISSUED, NEXT_KEY, PREVIOUS_KEY, REVOCATION_LIST, create};
use holder::CertificateHolder;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use revocations::Revocations;

pub use files::{CA_CERTIFICATE, CERTIFICATE, KEY, read, write, write_key};

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Create a certificate authority (CA): a directory with its certificate and private key
    Init(InitOptions),
    /// Issue broker or client certificates, each in its own directory
    Issue(issue::Options),
    /// Renew certificates before they expire, keeping their private keys
    Renew(issue::RenewOptions),
    /// List certificates with their names and expiry dates
    Show(CaDirectory),
    /// Revoke certificates, by adding them to the revocation list DIR/ca.crl
    Revoke(revoke::Options),
    /// Replace the CA without downtime, in three steps
    Rotate(rotate::Options),
    /// Check that every broker has loaded the CA's current files; exits with 6 if not
    Check(check::Options),
}

impl Action {
    pub fn contacts_cluster(&self) -> bool {
        matches!(self, Self::Revoke(_) | Self::Rotate(_) | Self::Check(_))
    }

    /// The directory that the command changes.
    fn changed_directory(&self) -> Option<&Path> {
        match self {
            Self::Init(InitOptions { at, .. })
            | Self::Issue(issue::Options { at, .. })
            | Self::Renew(issue::RenewOptions { at, .. })
            | Self::Revoke(revoke::Options { at, .. })
            | Self::Rotate(rotate::Options { at, .. }) => Some(&at.folder),
            Self::Show(_) | Self::Check(_) => None,
        }
    }
}

/// Which authority.
#[derive(Debug, Args)]
pub struct CaDirectory {
    /// Directory of the certificate authority
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

#[derive(Debug, Args)]
pub struct InitOptions {
    #[command(flatten)]
    at: CaDirectory,
    /// Validity period of the CA certificate in days
    #[arg(long, value_name = "N", default_value_t = AUTHORITY_DAYS, value_parser = days_parser())]
    days: u32,
    /// Replace an existing CA; certificates that it issued are not valid under the new one
    #[arg(long)]
    force: bool,
}

/// Parses a validity period of at most 100 years.
fn days_parser() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=36_500)
}

pub async fn run(context: &Context, action: Action) -> Result<Exit, Failure> {
    if let Action::Init(options) = &action {
        create(&options.at.folder)?;
    }
    let on_wait = || {
        context
            .out
            .note("waiting for another logctl command that changes this CA")
    };
    let _lock = match action.changed_directory() {
        Some(folder) => files::lock(folder, on_wait).await?,
        None => None,
    };
    match action {
        Action::Init(options) => init(context, &options),
        Action::Issue(options) => issue::run(context, &options),
        Action::Renew(options) => issue::renew(context, &options),
        Action::Show(at) => show::run(context, &at.folder),
        Action::Revoke(options) => revoke::run(context, options).await,
        Action::Rotate(options) => rotate::run(context, options).await,
        Action::Check(options) => check::run(context, options).await,
    }
}

fn init(context: &Context, options: &InitOptions) -> Result<Exit, Failure> {
    let folder = &options.at.folder;
    create_authority(folder, options.days, options.force)?;
    show::report_written(context, vec![folder.join(CA_CERTIFICATE)])?;
    let folder = folder.display();
    context.out.note(&format!(
        "distribute {folder}/{CA_CERTIFICATE} to brokers and clients. {folder}/{CA_KEY} can impersonate any broker \
         or user: keep it off the brokers\nnext: `logctl ca issue {folder} --broker HOST`"
    ));
    Ok(Exit::Done)
}

fn create_authority(folder: &Path, days: u32, force: bool) -> Result<(), Failure> {
    create(folder)?;
    let list = folder.join(REVOCATION_LIST);
    if !force && list.exists() && !folder.join(CA_KEY).exists() {
        let failure = Failure::new(
            Exit::Failed,
            format!("{} belongs to an existing CA", list.display()),
        );
        return Err(failure.hint("put its ca.key back, or pass --force to replace the CA"));
    }
    let key = authority::generate_key()?;
    write_key(&folder.join(CA_KEY), &key.serialize_pem(), force)?;
    write(
        &folder.join(CA_CERTIFICATE),
        &Authority::create(&key, days)?,
    )?;
    for path in [REVOCATION_LIST, ISSUED, NEXT_KEY, PREVIOUS_KEY].map(|name| folder.join(name)) {
        if path.exists() {
            fs::remove_file(&path)
                .map_err(|error| Failure::io(&path.display().to_string(), &error))?;
        }
    }
    Revocations::read(folder)?.write(folder)
}

/// Creates a CA, replacing any existing one, and issues certificates for one user and for
/// `brokers`, which are all reached at `hosts`.
pub fn init_for_cluster(
    folder: &Path,
    brokers: &[String],
    hosts: &[String],
    user: &str,
) -> Result<(), Failure> {
    create_authority(folder, AUTHORITY_DAYS, true)?;
    let authority = Authority::open(folder)?;
    let issue = |holder: &CertificateHolder, names: &[String]| {
        let at = folder.join(holder.name());
        issue::issue(
            &authority,
            holder,
            &at,
            names,
            issue::CERTIFICATE_DAYS,
            true,
        )?;
        write(&at.join(CA_CERTIFICATE), &authority.certificate)
    };
    for broker in brokers {
        issue(&CertificateHolder::Broker(broker.clone()), hosts)?;
    }
    issue(&CertificateHolder::User(user.to_owned()), &[])
}

/// Issues the certificate of one more broker from the CA that [`init_for_cluster`] created.
pub fn issue_for_broker(folder: &Path, broker: &str, hosts: &[String]) -> Result<(), Failure> {
    let (authority, holder) = (
        Authority::open(folder)?,
        CertificateHolder::Broker(broker.to_owned()),
    );
    let at = folder.join(holder.name());
    issue::issue(
        &authority,
        &holder,
        &at,
        hosts,
        issue::CERTIFICATE_DAYS,
        true,
    )
}
