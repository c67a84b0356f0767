//! The flags for PKCS#12 keystores and truststores, and for encrypted keys.

use std::path::{Path, PathBuf};

use clap::Args;
use logd_client_core::Tls;
use logd_crypto::{Secret, read_file};

use crate::failure::Failure;

#[derive(Clone, Debug, Default, Args)]
#[group(skip)]
pub struct Options {
    /// The client certificate and key for mTLS: a PKCS#12 keystore, or a PEM file with both
    #[arg(long, value_name = "FILE", env = "LOGCTL_KEYSTORE", global = true)]
    keystore: Option<PathBuf>,
    /// Read the password of the keystore or of an encrypted key from the first line of this file
    #[arg(
        long,
        value_name = "FILE",
        env = "LOGCTL_KEY_PASSWORD_FILE",
        global = true
    )]
    key_password_file: Option<PathBuf>,
    /// Read the password of the truststore in --tls from the first line of this file
    #[arg(
        long,
        value_name = "FILE",
        env = "LOGCTL_CA_PASSWORD_FILE",
        global = true
    )]
    ca_password_file: Option<PathBuf>,
}

impl Options {
    /// Reads the files. `ca_path` is the value of `--tls`.
    pub fn load(&self, ca_path: Option<&Path>) -> Result<Option<Tls>, Failure> {
        let Some(ca_path) = ca_path else {
            let files = [
                &self.keystore,
                &self.key_password_file,
                &self.ca_password_file,
            ];
            return match files.into_iter().flatten().next() {
                None => Ok(None),
                Some(file) => Err(Failure::usage(format!(
                    "{} has no effect without --tls",
                    file.display()
                ))
                .hint("pass the CA certificates or the truststore with --tls")),
            };
        };
        let ca_password = password(self.ca_password_file.as_deref())?;
        let key_password = password(self.key_password_file.as_deref())?;
        let key_password = key_password.as_ref().map(Secret::expose);
        let tls = Tls::read_with_passwords(
            ca_path,
            ca_password.as_ref().map(Secret::expose),
            key_password,
        );
        let tls = tls.map_err(|error| {
            invalid(&error).hint(
                "check the path in --tls, LOGCTL_TLS or the profile, and --ca-password-file or --key-password-file if \
                 it needs one; `logctl ca` creates certificates",
            )
        })?;
        let Some(path) = &self.keystore else {
            return Ok(Some(tls));
        };
        let name = path.display();
        let keystore = read_file(path).map_err(|error| invalid(&format!("{name}: {error}")))?;
        let tls = tls.keystore(&keystore, key_password).map_err(|error| {
            invalid(&format!("{name}: {error}")).hint("check --keystore and --key-password-file")
        })?;
        Ok(Some(tls))
    }
}

fn invalid(why: &dyn std::fmt::Display) -> Failure {
    Failure::usage(format!("invalid TLS configuration: {why}"))
}

fn password(file: Option<&Path>) -> Result<Option<Secret>, Failure> {
    let read = file.map(|file| {
        Secret::read(file).map_err(|error| invalid(&format!("{}: {error}", file.display())))
    });
    read.transpose()
}
