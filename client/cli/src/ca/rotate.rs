//! `logctl ca rotate`: replaces the CA in three steps, between which the operator distributes the files.
//!
//! The key files show the stage: `next.key` exists after `start`, and `previous.key` after `switch`. An interrupted step can be run again.

use std::fs;
use std::path::Path;

use clap::{Args, ValueEnum};
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logd_crypto::trusted_issuer;
use logd_proto::pem;

use super::authority::{self, AUTHORITY_DAYS, Authority};
use super::check::{self, RotationStage};
use super::files::{
    CA_CERTIFICATE, CA_KEY, CERTIFICATE, NEXT_KEY, PREVIOUS_KEY, read, read_if_exists, write,
    write_key,
};
use super::holder::ParsedCertificate;
use super::revocations::Revocations;
use super::{CaDirectory, bundle, issue, show};
use crate::operator::RpcOptions;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Step {
    /// Create the new CA, and add it to every ca.crt
    Start,
    /// Give every broker and user a new key and a certificate from the new CA
    Switch,
    /// Remove the old CA from every ca.crt, and delete its key
    Finish,
}

#[derive(Debug, Args)]
pub struct Options {
    #[command(flatten)]
    pub(super) at: CaDirectory,
    /// The step to take
    step: Step,
    /// Take the step even if `logctl ca check` fails, or the cluster cannot be reached
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    rpc: RpcOptions,
}

pub async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let (folder, step) = (options.at.folder.as_path(), options.step);
    let stage = RotationStage::of(folder);
    match (step, stage) {
        (Step::Start, RotationStage::Steady | RotationStage::Started)
        | (Step::Switch, RotationStage::Switched) => {}
        (Step::Switch, RotationStage::Started) | (Step::Finish, RotationStage::Switched) => {
            if !options.force {
                check::require_safe(context, options.rpc, folder).await?;
            }
        }
        _ => {
            let message = format!(
                "the next step is `logctl ca rotate {} {}`",
                folder.display(),
                stage.next_step()
            );
            return Err(Failure::new(Exit::Failed, message));
        }
    }
    let distribute = match step {
        Step::Start => start(folder).map(|()| "ca.crt to every broker, application, operator and Prometheus, and ca.crl to the brokers"),
        Step::Switch => switch(context, folder).map(|()| "each broker's and user's directory to its holder"),
        Step::Finish => finish(folder).map(|()| "ca.crt to every broker, application, operator and Prometheus"),
    }?;
    let exit = show::run(context, folder)?;
    context.out.note(&format!(
        "next: copy {distribute}; then run `logctl ca check {} --wait`",
        folder.display()
    ));
    Ok(exit)
}

fn start(folder: &Path) -> Result<(), Failure> {
    let (current, key_file) = (Authority::open(folder)?, folder.join(NEXT_KEY));
    if !key_file.exists() {
        write_key(
            &key_file,
            &authority::generate_key()?.serialize_pem(),
            false,
        )?;
    }
    let next = Authority::create(&authority::read_key(&key_file)?, AUTHORITY_DAYS)?;
    let both = bundle::merged(&current.certificate, &next);
    write(&folder.join(CA_CERTIFICATE), &both)?;
    Revocations::read(folder)?.write(folder)?;
    issue::holder_directories(folder)?
        .iter()
        .try_for_each(|holder| issue::update_bundle(holder, &both))
}

/// The holders get new keys, because theirs were stored beside the key of the CA that is being replaced.
fn switch(context: &Context, folder: &Path) -> Result<(), Failure> {
    let (current_key, next_key) = (folder.join(CA_KEY), folder.join(NEXT_KEY));
    if next_key.exists() {
        start(folder)?;
        write_key(&folder.join(PREVIOUS_KEY), &read(&current_key)?, true)?;
        fs::rename(&next_key, &current_key)
            .map_err(|error| Failure::io(&next_key.display().to_string(), &error))?;
    }
    let (authority, revocations) = (Authority::open(folder)?, Revocations::read(folder)?);
    for directory in issue::holder_directories(folder)? {
        let certificate = read(&directory.join(CERTIFICATE))?;
        let chain = pem::certificates(certificate.as_bytes()).unwrap_or_default();
        if trusted_issuer(&chain, std::slice::from_ref(&authority.der)).is_some() {
            continue;
        }
        match ParsedCertificate::from_pem(certificate.as_bytes()) {
            _ if revocations.covers(&certificate) => context.out.note(&format!(
                "{} is revoked, and was skipped",
                directory.display()
            )),
            Ok(ParsedCertificate {
                holder: Some(holder),
                names,
                ..
            }) => issue::issue(
                &authority,
                &holder,
                &directory,
                &names,
                issue::CERTIFICATE_DAYS,
                true,
            )?,
            _ => context.out.warn(&format!(
                "{} names neither a broker nor a user, and was skipped",
                directory.display()
            )),
        }
    }
    Ok(())
}

fn finish(folder: &Path) -> Result<(), Failure> {
    let key_file = folder.join(PREVIOUS_KEY);
    let previous = authority::key_id(&authority::read_key(&key_file)?);
    for directory in issue::holder_directories(folder)?
        .into_iter()
        .chain([folder.to_owned()])
    {
        let path = directory.join(CA_CERTIFICATE);
        if let Some(trusted) = read_if_exists(&path)? {
            write(&path, &bundle::without_key(&trusted, &previous))?;
        }
    }
    fs::remove_file(&key_file).map_err(|error| Failure::io(&key_file.display().to_string(), &error))
}
