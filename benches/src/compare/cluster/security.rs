//! The certificates, users and ACLs of secured local clusters.
//!
//! Clients use TLS and SCRAM, as a user whom only ACLs admit. Traffic between the brokers is encrypted too.

use super::node::HOST;
use crate::compare::endpoint::Endpoint;
use crate::compare::wait;
use anyhow::{Context, Result, ensure};
use logd_client::{Acl, Operation, ResourceKind};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

const MECHANISM: &str = "SCRAM-SHA-512";
const SUPER_USER: &str = "admin";
const USER: &str = "bench";
const USERS_FILE: &str = "users";
/// The key and the certificate in one file, as Kafka needs them.
const KEYSTORE_FILE: &str = "keystore.pem";

/// Throwaway secrets, which all secured clusters of a run share.
pub struct Credentials {
    directory: TempDir,
    password: String,
}

impl Credentials {
    /// Creates them below `parent`, with the `logctl` beside one of `programs`, or else the one on PATH.
    pub fn issue(parent: &Path, programs: &[&Path]) -> Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("logd-bench-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)
            .with_context(|| format!("cannot write to {}", parent.display()))?;
        let credentials = Self {
            directory,
            password: format!("{:032x}", rand::random::<u128>()),
        };
        let mut siblings = programs.iter().map(|path| path.with_file_name("logctl"));
        let logctl = siblings.find(|path| path.is_file());
        let logctl = logctl.unwrap_or_else(|| "logctl".into());
        let pki = credentials.path("pki");
        for arguments in [&["init", &pki][..], &["issue", &pki, "--broker", HOST]] {
            let output = Command::new(&logctl).arg("ca").args(arguments).output();
            let output = output.context(
                "cannot run logctl, which issues the certificates of secured clusters; put it beside logd",
            )?;
            let error = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "logctl ca failed: {error}");
        }
        let password = &credentials.password;
        let users = format!("{SUPER_USER}:{password}\n{USER}:{password}\n");
        fs::write(credentials.path(USERS_FILE), users)?;
        let read = |name| fs::read_to_string(credentials.broker_file(name));
        let keystore = read("tls.key")? + &read("tls.crt")?;
        fs::write(credentials.path(KEYSTORE_FILE), keystore)?;
        Ok(credentials)
    }

    pub(super) fn logd_environment(&self) -> [(&'static str, String); 7] {
        [
            ("LOGD_TLS__CERT_FILE", self.broker_file("tls.crt")),
            ("LOGD_TLS__KEY_FILE", self.broker_file("tls.key")),
            ("LOGD_TLS__CA_FILE", self.broker_file("ca.crt")),
            ("LOGD_AUTH__MECHANISMS", MECHANISM.into()),
            ("LOGD_AUTH__ACLS", "on".into()),
            ("LOGD_AUTH__SUPER_USERS", format!("User:{SUPER_USER}")),
            ("LOGD_AUTH__FIRST_USER_FILE", self.path(USERS_FILE)),
        ]
    }

    /// Brokers replicate as the super user, and authenticate to the controllers with their certificate.
    pub(super) fn kafka_properties(&self) -> String {
        let (keystore, truststore) = (self.path(KEYSTORE_FILE), self.broker_file("ca.crt"));
        let (listener, password) = (MECHANISM.to_lowercase(), &self.password);
        format!(
            "listener.security.protocol.map=CONTROLLER:SSL,SASL_SSL:SASL_SSL\n\
             inter.broker.listener.name=SASL_SSL\n\
             listener.name.controller.ssl.client.auth=required\n\
             ssl.keystore.type=PEM\n\
             ssl.keystore.location={keystore}\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.location={truststore}\n\
             sasl.enabled.mechanisms={MECHANISM}\n\
             sasl.mechanism.inter.broker.protocol={MECHANISM}\n\
             listener.name.sasl_ssl.{listener}.sasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{SUPER_USER}\" password=\"{password}\";\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users=User:{SUPER_USER};User:CN={HOST}\n"
        )
    }

    /// The flags with which Kafka's storage tool creates the users.
    pub(super) fn kafka_users(&self) -> [String; 2] {
        let password = &self.password;
        [SUPER_USER, USER]
            .map(|name| format!("--add-scram={MECHANISM}=[name={name},password={password}]"))
    }

    pub(super) fn endpoint(&self, bootstrap: &str) -> Result<Endpoint> {
        self.login(bootstrap, USER)
    }

    /// Grants the user access to the harness's topics, groups and transactional ids. Waits for the cluster to start.
    pub(super) async fn create_acls(&self, bootstrap: &str) -> Result<()> {
        let allow = |kind| {
            Acl::allow(
                &format!("User:{USER}"),
                Operation::All,
                kind,
                "logd-bench-*",
            )
        };
        let acls = [
            ResourceKind::Topic,
            ResourceKind::Group,
            ResourceKind::TransactionalId,
        ];
        let (acls, endpoint) = (acls.map(allow), self.login(bootstrap, SUPER_USER)?);
        wait::until("the cluster to accept ACLs", async || {
            Ok(endpoint.client().build().admin().create_acls(&acls).await?)
        })
        .await
    }

    fn login(&self, bootstrap: &str, user: &str) -> Result<Endpoint> {
        let properties = [
            ("security.protocol", "SASL_SSL"),
            ("ssl.ca.location", &self.broker_file("ca.crt")),
            ("sasl.mechanism", MECHANISM),
            ("sasl.username", user),
            ("sasl.password", &self.password),
        ];
        let properties = properties.map(|(key, value)| (key.to_owned(), value.to_owned()));
        Endpoint::secured(bootstrap, properties.into())
    }

    fn broker_file(&self, name: &str) -> String {
        self.path(&format!("pki/{HOST}/{name}"))
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }
}
