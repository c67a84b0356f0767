//! Which certificate and CAs each port uses.
//!
//! Invariant: the rpc port gets only those of `[tls]`, so a listener's own CA never makes a broker or an operator.

use crate::config::start::{Config, ListenerConfig};
use crate::tls::{CertificateReloader, Certificates, TlsError};
use std::collections::BTreeMap;

#[derive(Debug, Clone)]
pub(super) struct PortCertificates {
    /// Those of `[tls]`.
    pub broker: Option<Certificates>,
    /// Those of the Kafka listeners that have files of their own, by name.
    own: BTreeMap<String, Certificates>,
}

impl PortCertificates {
    /// Loads all files, which `reloader` then reloads.
    pub fn open(config: &Config, reloader: &mut CertificateReloader) -> Result<Self, TlsError> {
        let broker = config.tls.as_ref().map(|files| reloader.open(files));
        let broker = broker.transpose()?;
        let mut own = BTreeMap::new();
        for listener in &config.kafka.listeners {
            if let Some(files) = &listener.tls {
                own.insert(listener.name.clone(), reloader.open(files)?);
            }
        }
        if let Some(path) = &config.crl_file {
            reloader.open_revocation_lists(path, &config.node.data_dir)?;
        }
        Ok(Self { broker, own })
    }

    pub fn all(&self) -> impl Iterator<Item = &Certificates> {
        self.broker.iter().chain(self.own.values())
    }

    pub fn of(&self, listener: &ListenerConfig) -> Option<&Certificates> {
        match listener.tls {
            Some(_) => self.own.get(&listener.name),
            None => self.broker.as_ref(),
        }
    }
}
