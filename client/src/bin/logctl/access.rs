//! Whom this command trusts, and who it says it is: certificates, a user, and profiles that name both.
//!
//! Promise: a password comes from a file or from the terminal, where nobody sees it. It is no argument, which everybody
//! on the machine could read. What the command line says counts more than the environment, and that more than a profile.
//!
//! Not here: TLS and logins themselves, which are the library's.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use logd_client::coordination::{Session, SessionBuilder};
use logd_client::{Client, ClientBuilder, Login, Mechanism, Tls};

use crate::failure::Failure;
use crate::password;
use crate::profile::Profile;

/// What clap calls `--user`. A command's own field of the same name would be filled from it, without a word.
pub const USER: &str = "access-user";

/// What is said of it on the command line. The names in `id` are for clap alone: see [`USER`].
#[derive(Clone, Debug, Default, Args)]
pub struct Options {
    /// Connect with TLS: CA certificates in PEM or PKCS#12 or, for mTLS, a directory with ca.crt, tls.crt and tls.key as
    /// written by `logctl ca issue`
    #[arg(
        id = "access-tls",
        long = "tls",
        value_name = "PATH",
        env = "LOGCTL_TLS",
        global = true
    )]
    tls: Option<PathBuf>,
    #[command(flatten)]
    keystores: crate::keystores::Options,
    /// User name for SASL/SCRAM authentication
    #[arg(id = USER, long = "user", value_name = "NAME", env = "LOGCTL_USER", global = true)]
    user: Option<String>,
    /// Read the password from the first line of this file instead of prompting for it
    #[arg(long, value_name = "FILE", env = "LOGCTL_PASSWORD_FILE", global = true)]
    password_file: Option<PathBuf>,
    /// SASL mechanism (sasl.mechanism) [default: the strongest that the broker offers]
    #[arg(
        id = "access-mechanism",
        long = "mechanism",
        value_name = "NAME",
        value_enum,
        ignore_case = true,
        global = true
    )]
    mechanism: Option<Scram>,
    /// Read connection settings from this section of ~/.config/logctl/profiles; flags and environment variables
    /// override them
    #[arg(
        id = "access-profile",
        long = "profile",
        value_name = "NAME",
        env = "LOGCTL_PROFILE",
        global = true
    )]
    profile: Option<String>,
}

/// As brokers and other clients write them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Scram {
    #[value(name = "SCRAM-SHA-256")]
    Sha256,
    #[value(name = "SCRAM-SHA-512")]
    Sha512,
}

impl From<Scram> for Mechanism {
    fn from(scram: Scram) -> Mechanism {
        match scram {
            Scram::Sha256 => Mechanism::Sha256,
            Scram::Sha512 => Mechanism::Sha512,
        }
    }
}

/// What every connection to a broker needs.
#[derive(Clone, Debug, Default)]
pub struct Access {
    pub tls: Option<Tls>,
    login: Option<Login>,
}

impl Options {
    /// The profile that was asked for, or an empty one.
    pub fn profile(&self) -> Result<Profile, Failure> {
        match &self.profile {
            Some(name) => Profile::read(name),
            None => Ok(Profile::default()),
        }
    }

    /// Reads the files, and asks for the password if no file has it.
    pub fn open(&self, profile: &Profile) -> Result<Access, Failure> {
        let trusted = self.tls.as_deref().or(profile.tls.as_deref());
        let tls = self.keystores.open(trusted)?;
        let login = match self.user.as_ref().or(profile.user.as_ref()) {
            Some(user) => Some(self.login(user, profile)?),
            None => None,
        };
        Ok(Access { tls, login })
    }

    fn login(&self, user: &str, profile: &Profile) -> Result<Login, Failure> {
        // The profile's password is that of the profile's user.
        let profiles = profile.password_file.as_ref();
        let profiles = profiles.filter(|_| profile.user.as_deref() == Some(user));
        let password = match self.password_file.as_ref().or(profiles) {
            Some(file) => password::from_file(file)?,
            None => password::asked(user)?,
        };
        let login = Login::new(user, password);
        Ok(match self.mechanism {
            Some(mechanism) => login.mechanism(mechanism.into()),
            None => login,
        })
    }
}

impl Access {
    /// A client of the cluster at these addresses.
    pub fn client<A: Into<String>>(&self, brokers: impl IntoIterator<Item = A>) -> ClientBuilder {
        let mut client = Client::builder(brokers).client_id("logctl");
        if let Some(tls) = &self.tls {
            client = client.tls(tls.clone());
        }
        if let Some(login) = &self.login {
            client = client.login(login.clone());
        }
        client
    }

    /// A session with the ZooKeeper listeners at these addresses.
    pub fn session(&self, addresses: Vec<String>) -> SessionBuilder {
        let mut session = Session::builder(addresses);
        if let Some(tls) = &self.tls {
            session = session.tls(tls.clone());
        }
        if let Some(login) = &self.login {
            session = session.login(login.clone());
        }
        session
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profiles_password_is_not_tried_for_another_user() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("password");
        std::fs::write(&file, "secret\nnotes\n").unwrap();
        let profile = Profile {
            user: Some("ann".to_owned()),
            password_file: Some(file.clone()),
            ..Profile::default()
        };
        let access = Options::default().open(&profile).unwrap();
        assert!(format!("{access:?}").contains("ann"));
        let options = Options {
            user: Some("bob".to_owned()),
            password_file: Some(folder.path().join("bobs")),
            ..Options::default()
        };
        let Failure::Told { message, .. } = options.open(&profile).unwrap_err() else {
            panic!("it is told");
        };
        assert!(message.contains("bobs"), "{message}");
    }
}
