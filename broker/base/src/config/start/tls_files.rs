//! Which certificate, key and CA files the broker and each Kafka listener use.
//!
//! Not here: reading the files (`tls`).

use crate::config::error::ConfigError;
use crate::config::raw::RawConfig;
use crate::config::sections::listener::RawListener;
use crate::config::sections::tls::TlsFiles;
use logd_crypto::Password;
use std::path::PathBuf;

/// The names of the files as written; empty for none.
#[derive(Clone, Copy)]
pub(super) struct FileNames<'a> {
    pub cert: &'a str,
    key: &'a str,
    key_password: &'a str,
    pub ca: &'a str,
    ca_password: &'a str,
}

impl<'a> FileNames<'a> {
    /// Those of `[tls]`, with what a listener replaces: the certificate with its key and password, and the CA file with
    /// its password.
    pub(super) fn of(raw: &'a RawConfig, own: Option<&'a RawListener>) -> Self {
        let mut names = Self {
            cert: &raw.tls.cert_file,
            key: &raw.tls.key_file,
            key_password: &raw.tls.key_password_file,
            ca: &raw.tls.ca_file,
            ca_password: &raw.tls.ca_password_file,
        };
        let name = |file: &'a Option<String>| file.as_deref().unwrap_or_default();
        if let Some(own) = own.filter(|own| has_own_certificate(own)) {
            (names.cert, names.key) = (name(&own.cert_file), name(&own.key_file));
            names.key_password = name(&own.key_password_file);
        }
        if let Some(own) = own.filter(|own| has_own_ca(own)) {
            (names.ca, names.ca_password) = (name(&own.ca_file), name(&own.ca_password_file));
        }
        names
    }

    /// Each file that is useless without another: its setting, and that of the other.
    fn missing(self) -> Option<(&'static str, &'static str)> {
        let needs = [
            ("tls.key_file", self.key, "cert_file", self.cert),
            (
                "tls.key_password_file",
                self.key_password,
                "cert_file",
                self.cert,
            ),
            ("tls.ca_file", self.ca, "cert_file", self.cert),
            ("tls.ca_password_file", self.ca_password, "ca_file", self.ca),
        ];
        let mut needs = needs.into_iter();
        let unmet = needs.find(|(_, file, _, needed)| !file.is_empty() && needed.is_empty());
        unmet.map(|(key, _, needed, _)| (key, needed))
    }

    fn files(self, listener: Option<String>) -> Option<TlsFiles> {
        let path = |name: &str| (!name.is_empty()).then(|| PathBuf::from(name));
        let cert = path(self.cert)?;
        Some(TlsFiles {
            listener,
            key: path(self.key).unwrap_or_else(|| cert.clone()),
            cert,
            key_password: path(self.key_password).map(Password::File),
            ca: path(self.ca),
            ca_password: path(self.ca_password).map(Password::File),
        })
    }
}

fn has_own_certificate(own: &RawListener) -> bool {
    own.cert_file.is_some() || own.key_file.is_some() || own.key_password_file.is_some()
}

fn has_own_ca(own: &RawListener) -> bool {
    own.ca_file.is_some() || own.ca_password_file.is_some()
}

/// The files of `[tls]`.
///
/// # Errors
/// If a file is missing that another one needs.
pub(super) fn of_broker(raw: &RawConfig) -> Result<Option<TlsFiles>, ConfigError> {
    let names = FileNames::of(raw, None);
    match names.missing() {
        Some((key, needed)) => Err(ConfigError::Security {
            key,
            why: format!("this file also needs tls.{needed}"),
        }),
        None => Ok(names.files(None)),
    }
}

/// The file of revocation lists.
///
/// # Errors
/// If no port verifies certificates, so that the lists would have no effect.
pub(super) fn crl_file(raw: &RawConfig) -> Result<Option<PathBuf>, ConfigError> {
    let mut listeners = raw.kafka.listeners.iter().map(Some).chain([None]);
    match raw.tls.crl_file.as_str() {
        "" => Ok(None),
        path if listeners.any(|own| !FileNames::of(raw, own).ca.is_empty()) => {
            Ok(Some(path.into()))
        }
        _ => Err(ConfigError::Security {
            key: "tls.crl_file",
            why: "this file also needs tls.ca_file".into(),
        }),
    }
}

/// The files of a listener that names any of its own.
///
/// # Errors
/// If a file is missing that another one needs.
pub(super) fn of_listener(
    raw: &RawConfig,
    own: &RawListener,
) -> Result<Option<TlsFiles>, ConfigError> {
    if !has_own_certificate(own) && !has_own_ca(own) {
        return Ok(None);
    }
    let names = FileNames::of(raw, Some(own));
    match names.missing() {
        Some((key, needed)) => Err(ConfigError::Security {
            key: "kafka.listeners",
            why: format!(
                "the {} of listener {:?} also needs a {needed} in that listener",
                key.trim_start_matches("tls."),
                own.name
            ),
        }),
        None => Ok(names.files(Some(own.name.clone()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::start::{ClientCertificates, Config, ListenerConfig, TlsMode};

    const BROKER: &str = "[tls]\ncert_file = 'b.crt'\nkey_file = 'b.key'\nkey_password_file = 'b.pw'\n\
                          ca_file = 'ca.p12'\nca_password_file = 'ca.pw'\n";

    fn resolve(broker: &str, listener: &str) -> Result<Config, ConfigError> {
        let text =
            format!("{broker}[[kafka.listeners]]\nname = 'out'\naddr = '127.0.0.1:1'\n{listener}");
        Config::try_from(toml::from_str::<RawConfig>(&text).unwrap())
    }

    fn listener(broker: &str, own: &str) -> ListenerConfig {
        resolve(broker, own).unwrap().kafka.listeners.remove(0)
    }

    #[test]
    fn a_listener_replaces_the_certificate_or_the_ca_with_its_password() {
        assert_eq!(listener(BROKER, "").tls, None);

        let files = listener(BROKER, "cert_file = 'out.p12'").tls.unwrap();
        assert_eq!((files.key, files.key_password), ("out.p12".into(), None));
        assert_eq!(files.ca_password, Some(Password::File("ca.pw".into())));

        let files = listener(BROKER, "ca_file = 'out.crt'").tls.unwrap();
        assert_eq!(
            (files.ca, files.ca_password),
            (Some("out.crt".into()), None)
        );
        assert_eq!(files.key_password, Some(Password::File("b.pw".into())));
    }

    #[test]
    fn a_listeners_files_decide_whether_it_has_tls_and_client_certificates() {
        let terms = listener(BROKER, "ca_file = ''").terms;
        assert_eq!(terms.client_certificates, ClientCertificates::None);

        let config = resolve("", "cert_file = 'out.p12'\nca_file = 'ca.crt'").unwrap();
        let terms = &config.kafka.listeners[0].terms;
        assert!(terms.tls == TlsMode::On && terms.required);
        assert_eq!((config.tls, config.rpc.tls), (None, TlsMode::Off));
    }

    #[test]
    fn a_file_without_the_one_that_it_needs_is_refused() {
        for (broker, own, expected) in [
            (BROKER, "key_file = 'x'", "\"out\" also needs a cert_file"),
            (BROKER, "ca_password_file = 'x'", "needs a ca_file"),
            ("", "ca_file = 'x'", "needs a cert_file"),
            ("[tls]\ncrl_file = 'x'\n", "", "needs tls.ca_file"),
            (
                "[tls]\nkey_password_file = 'x'\n",
                "",
                "needs tls.cert_file",
            ),
        ] {
            let error = resolve(broker, own).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
