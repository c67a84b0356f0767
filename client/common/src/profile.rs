//! Named connection settings, from the user's profiles file.
//!
//! ```toml
//! [production]
//! brokers = ["kafka-1:9092", "kafka-2:9092"]
//! rpc = ["kafka-1:9645"]          # seldom needed
//! zookeeper = ["kafka-1:2181"]    # seldom needed
//! tls = "pki/admin"               # from this file's folder, or ~/..
//! user = "ann"
//! password_file = "~/.secrets/ann"
//! mechanism = "PLAIN"             # seldom needed
//! s3.endpoints = ["https://kafka-1:9000"]     # seldom needed
//! s3.access_key_id = "..."
//! s3.secret_key_file = "~/.secrets/ann-s3"
//! ```
//!
//! The error for an unknown profile lists the existing ones.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::args;
use crate::failure::Failure;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Profile {
    pub brokers: Vec<String>,
    /// The addresses of the operator's gRPC service.
    pub rpc: Vec<String>,
    pub zookeeper: Vec<String>,
    pub tls: Option<PathBuf>,
    pub user: Option<String>,
    pub password_file: Option<PathBuf>,
    pub mechanism: Option<String>,
    pub cleartext_without_tls: bool,
    pub token_file: Option<PathBuf>,
    pub oauth: OAuthProfile,
    pub s3: S3Profile,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OAuthProfile {
    pub token_url: Option<String>,
    pub client_id: Option<String>,
    pub client_secret_file: Option<PathBuf>,
    pub scope: Option<String>,
    pub ca_file: Option<PathBuf>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct S3Profile {
    pub endpoints: Vec<String>,
    pub access_key_id: Option<String>,
    pub secret_key_file: Option<PathBuf>,
}

impl Profile {
    /// One profile of the user's file.
    pub fn read(name: &str) -> Result<Profile, Failure> {
        let home = PathBuf::from(std::env::var_os("HOME").unwrap_or_default());
        let settings = std::env::var_os("XDG_CONFIG_HOME").filter(|folder| !folder.is_empty());
        let settings = settings.map_or_else(|| home.join(".config"), PathBuf::from);
        let file = settings.join("logctl/profiles");
        let text = logd_text::read_text(&file);
        let text = text.map_err(|error| {
            let failure = Failure::io(&format!("profile {name:?}: {}", file.display()), &error);
            failure.hint("the file has one section per profile: [NAME], then brokers = [\"HOST:PORT\"], tls, user, \
                 password_file")
        })?;
        let folder = file.parent().unwrap_or(&home);
        let found = Profile::find(&text, name).and_then(|found| found.resolve(folder, &home));
        found.map_err(|why| Failure::usage(format!("{}: {why}", file.display())))
    }

    fn find(text: &str, name: &str) -> Result<Profile, String> {
        let all: Result<BTreeMap<String, Profile>, _> = toml::from_str(text);
        let mut all = all.map_err(|error| error.to_string().trim_end().to_owned())?;
        all.remove(name).ok_or_else(|| {
            let known: Vec<String> = all.into_keys().collect();
            match known.is_empty() {
true => format!("no profile {name:?}: the file defines none; add a [{name}] section with brokers = [\"HOST:PORT\"]"),
false => format!("no profile {name:?}; available profiles: {}", known.join(", ")),
}
        })
    }

    /// Validates the addresses, adds default ports, and resolves relative paths.
    fn resolve(mut self, folder: &Path, home: &Path) -> Result<Profile, String> {
        for broker in &mut self.brokers {
            *broker = args::broker(broker).map_err(|why| format!("brokers: {broker:?}: {why}"))?;
        }
        for rpc in &mut self.rpc {
            *rpc = args::rpc(rpc).map_err(|why| format!("rpc: {rpc:?}: {why}"))?;
        }
        for address in &mut self.zookeeper {
            *address =
                args::zookeeper(address).map_err(|why| format!("zookeeper: {address:?}: {why}"))?;
        }
        let paths = [
            &mut self.tls,
            &mut self.password_file,
            &mut self.token_file,
            &mut self.oauth.client_secret_file,
            &mut self.oauth.ca_file,
            &mut self.s3.secret_key_file,
        ];
        for path in paths.into_iter().flatten() {
            *path = match path.strip_prefix("~") {
                Ok(inside) => home.join(inside),
                Err(_) => folder.join(&path),
            };
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "
        [production]
        brokers = ['kafka-1', 'kafka-2:19092']
        tls = 'pki/admin'
        user = 'ann'
        password_file = '~/.secrets/ann'
        [test]
        rpc = ['kafka-t']
    ";

    fn read(text: &str, name: &str) -> Result<Profile, String> {
        let found = Profile::find(text, name)?;
        found.resolve(
            Path::new("/home/ann/.config/logctl"),
            Path::new("/home/ann"),
        )
    }

    #[test]
    fn a_section_has_addresses_and_credentials() {
        let production = read(FILE, "production").unwrap();
        assert_eq!(production.brokers, ["kafka-1:9092", "kafka-2:19092"]);
        let (tls, password) = (production.tls.unwrap(), production.password_file.unwrap());
        assert_eq!(tls, Path::new("/home/ann/.config/logctl/pki/admin"));
        assert_eq!(password, Path::new("/home/ann/.secrets/ann"));
        assert_eq!(read(FILE, "test").unwrap().rpc, ["kafka-t:9645"]);
    }

    #[test]
    fn errors_list_the_valid_names() {
        let message = read(FILE, "prod").unwrap_err();
        assert_eq!(
            message,
            "no profile \"prod\"; available profiles: production, test"
        );
        assert!(
            read("", "prod")
                .unwrap_err()
                .contains("the file defines none")
        );
        let message = read("[a]\nbroker = ['b']", "a").unwrap_err();
        assert!(message.contains("brokers"), "{message}");
        let message = read("[a]\nbrokers = ['b:x']", "a").unwrap_err();
        assert!(message.contains("\"b:x\""), "{message}");
    }
}
