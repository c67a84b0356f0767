//! Reads the nodes below `/config/users`: as `kafka-configs.sh --zookeeper` prints them, or each as its path and its JSON.

use std::collections::BTreeSet;

use logd_proto::scram::Mechanism;
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::credentials::{CredentialChange, SourceUsers, credential};

const MALFORMED: &str = "the user's name or configuration is malformed";
const NO_DATA: &str = "a node's path is not followed by its data";

#[derive(Default)]
pub struct ZooKeeperNodes {
    users: SourceUsers,
    names: BTreeSet<String>,
    /// The user whose path was read, and whose data comes on a later line.
    pending: Option<String>,
}

impl ZooKeeperNodes {
    /// Returns whether the line is about a node.
    pub fn read_line(&mut self, line: &str) -> Result<bool, &'static str> {
        if line.starts_with("SCRAM credential configs for ") {
            return Err(
                "Kafka's API does not reveal the keys: use --zookeeper instead of --bootstrap-server, or dump the metadata log",
            );
        }
        if let Some(rest) = line.strip_prefix("Configs for user-principal '") {
            let (user, settings) = rest.rsplit_once("' are").ok_or(MALFORMED)?;
            let value = |name: &str| Some(settings.split_once(&format!("{name}="))?.1);
            self.add(
                user,
                Mechanism::ALL.map(|mechanism| value(mechanism.name())),
            )?;
            return Ok(true);
        }
        let mut data = line;
        if let Some((_chroot, rest)) = line
            .split_once("/config/users/")
            .filter(|_| line.starts_with('/'))
        {
            let (name, rest) = rest.split_once([' ', '\t']).unwrap_or((rest, ""));
            let name = name.replace('+', " ");
            let user = percent_decode_str(&name)
                .decode_utf8()
                .map_err(|_| MALFORMED)?;
            if self.pending.replace(user.into_owned()).is_some() {
                return Err(NO_DATA);
            }
            data = rest.trim_start();
        }
        // A node that is only the parent of clients' quotas has no data.
        let Some(user) = self
            .pending
            .take_if(|_| data.starts_with('{') || data == "null")
        else {
            return Ok(false);
        };
        let node: Value = serde_json::from_str(data).map_err(|_| MALFORMED)?;
        if !node.is_null() && !node["config"].is_object() {
            return Err(MALFORMED);
        }
        let value = |name| Some(node["config"].get(name)?.as_str().unwrap_or_default());
        self.add(
            &user,
            Mechanism::ALL.map(|mechanism| value(mechanism.name())),
        )?;
        Ok(true)
    }

    /// Each value begins with the four fields of a credential.
    fn add(&mut self, user: &str, values: [Option<&str>; 2]) -> Result<(), &'static str> {
        if !self.names.insert(user.to_owned()) {
            return Err("this user is listed twice");
        }
        for (mechanism, value) in Mechanism::ALL.into_iter().zip(values) {
            let Some(value) = value else { continue };
            let field = |name: &str| {
                value
                    .split(',')
                    .take(4)
                    .find_map(|field| field.strip_prefix(name))
            };
            let iterations = field("iterations=")
                .and_then(|text| text.parse().ok())
                .ok_or(MALFORMED)?;
            let keys = ["salt=", "stored_key=", "server_key="].map(field);
            let credential = Some(credential(mechanism, iterations, keys).ok_or(MALFORMED)?);
            self.users.apply(&CredentialChange {
                user: user.to_owned(),
                mechanism,
                credential,
            });
        }
        Ok(())
    }

    pub fn finish(self) -> Result<SourceUsers, &'static str> {
        self.pending.map_or(Ok(self.users), |_| Err(NO_DATA))
    }
}
