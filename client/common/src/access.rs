//! The TLS and SASL settings of a command, from flags, environment variables and profiles, in that
//! order of precedence.
//!
//! A password comes from a file or from the terminal. It is never an argument, which every user of
//! the machine could read.

use std::path::PathBuf;

use clap::Args;
use logd_client_core::coordination::{Session, SessionBuilder};
use logd_client_core::{Client, ClientBuilder, Login, Tls};
use logd_client_tools::properties::ClientProperties;

use crate::credentials;
use crate::failure::Failure;
use crate::profile::Profile;

/// What is said of it on the command line. The names in `id` are for clap alone: see [`credentials::USER`].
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
    #[command(flatten)]
    credentials: credentials::Options,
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
    /// Read connection settings from a Kafka client.properties; flags and environment variables override them
    #[arg(
        long,
        value_name = "FILE",
        env = "LOGCTL_COMMAND_CONFIG",
        conflicts_with = "access-profile",
        global = true
    )]
    command_config: Option<PathBuf>,
}

/// The TLS and SASL settings that every connection to a broker uses.
#[derive(Clone, Debug, Default)]
pub struct ClientSecurity {
    pub tls: Option<Tls>,
    pub(crate) login: Option<Login>,
    /// Whether a password may be sent without TLS.
    pub allows_cleartext: bool,
}

impl Options {
    /// The selected profile, or an empty one.
    pub fn profile(&self) -> Result<Profile, Failure> {
        match &self.profile {
            Some(name) => Profile::read(name),
            None => Ok(Profile::default()),
        }
    }

    /// Reads the files, and asks for the password if no file has it.
    pub fn load(&self, profile: &Profile) -> Result<ClientSecurity, Failure> {
        let ca_path = self.tls.as_deref().or(profile.tls.as_deref());
        let tls = self.keystores.load(ca_path)?;
        let login = self.credentials.login(profile)?;
        Ok(ClientSecurity {
            tls,
            login,
            allows_cleartext: self.credentials.allows_cleartext(profile),
        })
    }

    /// Fills in what `access` lacks from `--command-config`, and returns that file's bootstrap servers.
    pub fn apply_command_config(
        &self,
        access: &mut ClientSecurity,
    ) -> Result<Vec<String>, Failure> {
        let Some(path) = &self.command_config else {
            return Ok(Vec::new());
        };
        let mut file = ClientProperties::read(path)?;
        match access.tls {
            Some(_) => file.discard("ssl."),
            None => access.tls = file.tls()?,
        }
        match access.login {
            Some(_) => file.discard("sasl."),
            None => access.login = file.login(|json| serde_json::from_slice(json).ok())?,
        }
        let brokers = file.brokers()?;
        for warning in file.finish()? {
            tracing::warn!("{warning}");
        }
        Ok(brokers)
    }
}

impl ClientSecurity {
    /// Adds a reminder to the note about an empty list, if ACLs may be the reason.
    pub fn with_acl_reminder(&self, note: &str) -> String {
        match self.tls.is_some() || self.login.is_some() {
            true => format!("{note}\nthe list omits what this user may not describe"),
            false => note.to_owned(),
        }
    }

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
