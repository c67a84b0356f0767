//! `logctl ca`: certificates for a cluster that has no other authority. Its directory has the files named below, and a
//! subdirectory for each broker and user with `tls.crt`, `tls.key` and `ca.crt`.
//!
//! No key is overwritten unless `--force` or a rotation says so, and none can be read by others. Only `check`, `revoke` and
//! `rotate` contact the cluster, and they change nothing there.

mod authority;
mod bundle;
mod check;
mod holder;
mod issue;
mod revocations;
mod revoke;
mod rotate;
mod show;

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use authority::Authority;
use clap::{Args, Subcommand};
use holder::Holder;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};

use revocations::Revocations;

/// The files' names, which the library and brokers know too.
pub const AUTHORITY: &str = "ca.crt";
const AUTHORITY_KEY: &str = "ca.key";
pub const CERTIFICATE: &str = "tls.crt";
pub const KEY: &str = "tls.key";
const REVOCATION_LIST: &str = "ca.crl";
/// Every certificate that was issued.
const ISSUED: &str = "issued.crt";
/// During a rotation, the key of the new CA until it issues certificates, and from then on that of the old one.
const NEXT_KEY: &str = "next.key";
const PREVIOUS_KEY: &str = "previous.key";

/// How long an authority may issue certificates.
const AUTHORITY_DAYS: u32 = 3650;

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Create a certificate authority (CA): a directory with its certificate and private key
    Init(InitOptions),
    /// Issue broker or client certificates, each in its own directory
    Issue(issue::Options),
    /// Renew certificates before they expire, keeping their private keys
    Renew(issue::RenewOptions),
    /// List certificates with their names and expiry dates
    Show(At),
    /// Revoke certificates, by adding them to the revocation list DIR/ca.crl
    Revoke(revoke::Options),
    /// Replace the CA without downtime, in three steps
    Rotate(rotate::Options),
    /// Check that every broker has loaded the CA's current files; exits with 6 if not
    Check(check::Options),
}

impl Action {
    pub fn asks_a_cluster(&self) -> bool {
        matches!(self, Self::Revoke(_) | Self::Rotate(_) | Self::Check(_))
    }
}

/// Which authority.
#[derive(Debug, Args)]
pub struct At {
    /// Directory of the certificate authority
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

#[derive(Debug, Args)]
pub struct InitOptions {
    #[command(flatten)]
    at: At,
    /// Validity period of the CA certificate in days
    #[arg(long, value_name = "N", default_value_t = AUTHORITY_DAYS, value_parser = days())]
    days: u32,
    /// Replace an existing CA; certificates that it issued are not valid under the new one
    #[arg(long)]
    force: bool,
}

/// As long as anybody should think ahead.
fn days() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=36_500)
}

pub async fn run(context: &Context, action: Action) -> Result<Exit, Failure> {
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
    found(folder, options.days, options.force)?;
    show::report_written(context, vec![folder.join(AUTHORITY)])?;
    let folder = folder.display();
    context.out.note(&format!(
        "distribute {folder}/{AUTHORITY} to brokers and clients. {folder}/{AUTHORITY_KEY} can impersonate any broker \
         or user: keep it off the brokers\nnext: `logctl ca issue {folder} --broker HOST`"
    ));
    Ok(Exit::Done)
}

fn found(folder: &Path, days: u32, force: bool) -> Result<(), Failure> {
    create(folder)?;
    let list = folder.join(REVOCATION_LIST);
    if !force && list.exists() && !folder.join(AUTHORITY_KEY).exists() {
        let failure = Failure::new(
            Exit::Failed,
            format!("{} belongs to an existing CA", list.display()),
        );
        return Err(failure.hint("put its ca.key back, or pass --force to replace the CA"));
    }
    let key = authority::key()?;
    write_key(&folder.join(AUTHORITY_KEY), &key.serialize_pem(), force)?;
    write(&folder.join(AUTHORITY), &Authority::create(&key, days)?)?;
    for path in [REVOCATION_LIST, ISSUED, NEXT_KEY, PREVIOUS_KEY].map(|name| folder.join(name)) {
        if path.exists() {
            fs::remove_file(&path)
                .map_err(|error| Failure::io(&path.display().to_string(), &error))?;
        }
    }
    Revocations::read(folder)?.write(folder)
}

/// A new authority, with certificates of brokers that are all reached at `hosts`, and of one user. Replaces what is there.
pub fn for_cluster(
    folder: &Path,
    brokers: &[String],
    hosts: &[String],
    user: &str,
) -> Result<(), Failure> {
    found(folder, AUTHORITY_DAYS, true)?;
    let authority = Authority::open(folder)?;
    let issue = |holder: &Holder, names: &[String]| {
        let at = folder.join(holder.name());
        issue::issue(&authority, holder, &at, names, issue::DAYS, true)?;
        write(&at.join(AUTHORITY), &authority.certificate)
    };
    for broker in brokers {
        issue(&Holder::Broker(broker.clone()), hosts)?;
    }
    issue(&Holder::User(user.to_owned()), &[])
}

/// One more broker's certificate from the authority that [`for_cluster`] made.
pub fn for_broker(folder: &Path, broker: &str, hosts: &[String]) -> Result<(), Failure> {
    let (authority, holder) = (Authority::open(folder)?, Holder::Broker(broker.to_owned()));
    let at = folder.join(holder.name());
    issue::issue(&authority, &holder, &at, hosts, issue::DAYS, true)
}

fn create(folder: &Path) -> Result<(), Failure> {
    let created = fs::create_dir_all(folder);
    created.map_err(|error| Failure::io(&folder.display().to_string(), &error))
}

pub fn read(path: &Path) -> Result<String, Failure> {
    let text = fs::read_to_string(path);
    text.map_err(|error| Failure::io(&path.display().to_string(), &error))
}

fn read_if_exists(path: &Path) -> Result<Option<String>, Failure> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => text
            .map(Some)
            .map_err(|error| Failure::io(&path.display().to_string(), &error)),
    }
}

/// Nobody else may read it, from the first byte on.
pub fn write_key(path: &Path, key: &str, force: bool) -> Result<(), Failure> {
    let name = path.display().to_string();
    if path.exists() {
        if !force {
            let message = format!("{name} already exists");
            let hint = "use `logctl ca renew` to keep the key, or --force to replace it";
            return Err(Failure::new(Exit::Failed, message).hint(hint));
        }
        fs::remove_file(path).map_err(|error| Failure::io(&name, &error))?;
    }
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    let written = file.and_then(|mut file| file.write_all(key.as_bytes()));
    written.map_err(|error| Failure::io(&name, &error))
}

/// Whoever reads it meanwhile sees the old one or the new one.
pub fn write(path: &Path, certificate: &str) -> Result<(), Failure> {
    let new = path.with_extension("new");
    let written = fs::write(&new, certificate).and_then(|()| fs::rename(&new, path));
    written.map_err(|error| Failure::io(&path.display().to_string(), &error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_key_is_nobody_elses_and_is_not_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(KEY);
        write_key(&path, "one", false).unwrap();
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
        assert!(write_key(&path, "two", false).is_err());
        assert_eq!(read(&path).unwrap(), "one");
        write_key(&path, "two", true).unwrap();
        assert_eq!(read(&path).unwrap(), "two");
    }
}
