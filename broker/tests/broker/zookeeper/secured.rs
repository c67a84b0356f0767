//! A secured cluster of three brokers with the ZooKeeper port.

use super::client::{Client, command_on, new_session};
use super::settings;
use crate::common::access::{ACLS_VERSION, ALLOW, LITERAL, PREFIXED};
use crate::common::pki::{ADMIN, Pki, connect, tls};
use crate::common::requests::ask;
use crate::common::{Broker, PATIENCE, free_addresses, free_port, until, until_seen};
use crate::secure_cluster::{client, seeds};
use logd::access::{Kind, Operation};
use logd_client::{Admin, Tls};
use logd_proto::message;
use logd_proto::messages::CreateAclsRequest;
use logd_proto::messages::create_acls_request::AclCreation;
use logd_proto::zookeeper::{ConnectRequest, ErrorCode, Request};
use serde_json::Value;
use std::fs;
use std::net::SocketAddr;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

pub struct SecuredEnsemble {
    pub members: Vec<Broker>,
    pub ports: Vec<SocketAddr>,
    /// The indexes of the brokers that have not been killed.
    pub alive: Vec<usize>,
    pub pki: Pki,
}

pub fn password(user: &str) -> String {
    format!("{user}:s3cret:of-{user}")
}

pub fn auth(scheme: &str, credentials: &str) -> Request {
    Request::Auth {
        scheme: scheme.into(),
        credentials: credentials.to_owned().into(),
    }
}

/// A topic ACL for any host. `name*` is a prefix.
pub fn rule(permission: i8, user: &str, operation: Operation, name: &str) -> AclCreation {
    let prefix = name.strip_suffix('*').filter(|prefix| !prefix.is_empty());
    message!(AclCreation {
        resource_type: Kind::Topic.code(),
        resource_name: prefix.unwrap_or(name).into(),
        resource_pattern_type: prefix.map_or(LITERAL, |_| PREFIXED),
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation: operation.code(),
        permission_type: permission,
    })
}

/// What `logctl acl allow --tree PATH` creates.
pub fn subtree(user: &str, operation: Operation, path: &str) -> Vec<AclCreation> {
    let names = [format!("tree:{path}"), format!("tree:{path}/*")];
    names.map(|name| rule(ALLOW, user, operation, &name)).into()
}

impl SecuredEnsemble {
    /// `users` have their [`password`].
    pub async fn start(users: &[&str], more: &[(&'static str, &str)]) -> Self {
        let (pki, places) = (
            Pki::new(),
            [free_addresses(), free_addresses(), free_addresses()],
        );
        let ports = vec![free_port(), free_port(), free_port()];
        let begin = |index: usize| {
            let mut settings = settings(ports[index], more);
            settings.extend(pki.closed(&pki.broker(&format!("kafka-{index}"))));
            let audit_file = pki.path(&format!("audit-{index}"));
            settings.push(("LOGD_LOG__AUDIT_FILE", audit_file.display().to_string()));
            settings.push((
                "LOGD_AUTH__MECHANISMS",
                "SCRAM-SHA-512,SCRAM-SHA-256".into(),
            ));
            Broker::spawn_with(places[index], &seeds(&places), &settings)
        };
        let members: Vec<_> = (0..3).map(begin).collect();
        members.iter().for_each(Broker::wait);
        let alive = vec![0, 1, 2];
        let ensemble = Self {
            members,
            ports,
            alive,
            pki,
        };
        // The first session creates the topic.
        ensemble.by_certificate(0, ADMIN).await;
        let admin = ensemble.admin();
        let in_sync = async || {
            let topic = admin.describe_topic("__tree").await.ok()?;
            Some(topic.partitions.first()?.isr.len())
        };
        until_seen("the tree's replicas", in_sync, |count| *count == Some(3)).await;
        for user in users {
            let secret = password(user).split_off(user.len() + 1);
            admin
                .upsert_user(user, secret.as_bytes())
                .await
                .expect("a user");
        }
        // Every user may do everything with topics, which must open nothing here.
        ensemble
            .add_acls(vec![rule(ALLOW, "*", Operation::All, "*")])
            .await;
        ensemble
    }

    pub fn admin(&self) -> Admin {
        let brokers: Vec<_> = self
            .alive
            .iter()
            .map(|index| self.members[*index].kafka)
            .collect();
        client(&brokers, Some(&self.pki.user(ADMIN))).admin()
    }

    /// Returns when every broker has applied these ACLs, and so all earlier changes.
    pub async fn add_acls(&self, creations: Vec<AclCreation>) {
        let request = message!(CreateAclsRequest { creations });
        for index in &self.alive {
            let create = async || {
                let mut socket = self.kafka(*index, ADMIN).await;
                let results = ask(&mut socket, &request, ACLS_VERSION).await.results;
                Vec::from_iter(results.iter().map(|result| result.error_code))
            };
            until_seen("the ACLs", create, |codes| {
                codes.iter().all(|code| *code == 0)
            })
            .await;
        }
    }

    /// A connection to the Kafka port with `user`'s certificate.
    pub async fn kafka(&self, index: usize, user: &str) -> TlsStream<TcpStream> {
        connect(&self.pki.user(user), self.members[index].kafka).await
    }

    /// A connection to the ZooKeeper port, with this user's certificate or without one.
    pub async fn stream(&self, index: usize, certificate: Option<&str>) -> TlsStream<TcpStream> {
        let tls: Tls = match certificate {
            Some(user) => tls(&self.pki.user(user)),
            None => tls(&self.pki.user(ADMIN))
                .without_certificate()
                .expect("a configuration"),
        };
        let address = self.ports[index].to_string();
        let connect = async || tls.connect(&address, "zookeeper", PATIENCE).await;
        until_seen("the port", connect, Result::is_ok)
            .await
            .expect("a stream")
    }

    /// Repeats the handshake until the broker answers it.
    pub async fn handshake(
        &self,
        index: usize,
        certificate: Option<&str>,
        request: &ConnectRequest,
    ) -> Client {
        let attempt =
            async || Client::handshake(self.stream(index, certificate).await, request).await;
        until_seen("a handshake", attempt, Option::is_some)
            .await
            .expect("a client")
    }

    pub async fn by_certificate(&self, index: usize, user: &str) -> Client {
        self.handshake(index, Some(user), &new_session()).await
    }

    pub async fn log_in(
        &self,
        index: usize,
        credentials: &str,
        request: &ConnectRequest,
    ) -> Result<Client, ErrorCode> {
        let mut client = self.handshake(index, None, request).await;
        client.call(&auth("digest", credentials)).await?;
        Ok(client)
    }

    pub async fn by_password(&self, index: usize, user: &str) -> Client {
        self.log_in(index, &password(user), &new_session())
            .await
            .expect("a login")
    }

    pub async fn command(&self, index: usize, certificate: Option<&str>, word: &str) -> String {
        command_on(self.stream(index, certificate).await, word).await
    }

    /// The indexes of the tree's leader, and of a broker that relays to it.
    pub async fn leader_and_relay(&self) -> (usize, usize) {
        let look = async || {
            for &index in &self.alive {
                if self
                    .command(index, None, "srvr")
                    .await
                    .contains("Mode: leader")
                {
                    return Some(index);
                }
            }
            None
        };
        let leader = until_seen("a leader", look, Option::is_some)
            .await
            .expect("a leader");
        let relay = self.alive.iter().find(|index| **index != leader);
        (leader, *relay.expect("another broker"))
    }

    pub fn kill(&mut self, index: usize) {
        self.members[index].kill();
        self.alive.retain(|other| *other != index);
    }

    pub fn audit_log(&self, index: usize) -> String {
        fs::read_to_string(self.pki.path(&format!("audit-{index}"))).unwrap_or_default()
    }

    /// Waits for an audit line at this broker in which each field contains its text.
    pub fn until_audited(&self, index: usize, fields: &[(&str, &str)]) {
        let matches = |line: Value| {
            let has = |(field, text): &(&str, &str)| {
                line[*field]
                    .as_str()
                    .is_some_and(|value| value.contains(text))
            };
            fields.iter().all(has)
        };
        until(&format!("an audit line with {fields:?}"), || {
            let log = self.audit_log(index);
            log.lines()
                .filter_map(|line| serde_json::from_str(line).ok())
                .any(matches)
        });
    }
}
