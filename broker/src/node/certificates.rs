//! Which certificate and CAs each port uses.
//!
//! Invariant: the rpc port gets only those of `[tls]`, so a listener's own CA never makes a broker or an operator.

use crate::config::start::{Config, ListenerConfig};
use crate::tls::{Certificates, Keeper, TlsError};
use std::collections::BTreeMap;

#[derive(Debug)]
pub(super) struct PortCertificates {
    /// Those of `[tls]`.
    pub broker: Option<Certificates>,
    /// Those of the Kafka listeners that have files of their own, by name.
    own: BTreeMap<String, Certificates>,
}

impl PortCertificates {
    /// Loads all files, which `keeper` then reloads.
    pub fn open(config: &Config, keeper: &mut Keeper) -> Result<Self, TlsError> {
        let broker = config.tls.as_ref().map(|files| keeper.open(files));
        let broker = broker.transpose()?;
        let mut own = BTreeMap::new();
        for listener in &config.kafka.listeners {
            if let Some(files) = &listener.tls {
                own.insert(listener.name.clone(), keeper.open(files)?);
            }
        }
        Ok(Self { broker, own })
    }

    pub fn of(&self, listener: &ListenerConfig) -> Option<&Certificates> {
        match listener.tls {
            Some(_) => self.own.get(&listener.name),
            None => self.broker.as_ref(),
        }
    }
}
