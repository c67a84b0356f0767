//! In whose name an internal connection is made, and how that is sent to another broker.

use crate::access::Principal;
use bytes::Bytes;
use prost::Message as _;
use std::net::{Ipv4Addr, SocketAddr};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InternalCaller {
    /// The audit log has it as the listener `logd:SERVICE`.
    pub(super) service: String,
    pub(super) principal: Principal,
    pub(super) address: SocketAddr,
}

/// A format between brokers.
#[derive(prost::Message)]
struct EncodedCaller {
    #[prost(string, tag = "1")]
    service: String,
    #[prost(string, tag = "2")]
    address: String,
    /// The first is the user's name. Release 0.1.5 may add a certificate's former name, which is ignored.
    #[prost(string, repeated, tag = "3")]
    names: Vec<String>,
    /// Instead of names: the service acts for itself.
    #[prost(bool, tag = "4")]
    is_super_user: bool,
}

impl InternalCaller {
    /// A service that acts for a user at `address`, whom it has authenticated.
    pub fn on_behalf_of(service: &str, principal: Principal, address: SocketAddr) -> Self {
        Self {
            service: service.to_owned(),
            principal,
            address,
        }
    }

    /// A service that acts for itself, as the super user `Broker:SERVICE`.
    pub fn super_user(service: &str) -> Self {
        let address = (Ipv4Addr::LOCALHOST, 0).into();
        Self::on_behalf_of(service, Principal::broker_service(service), address)
    }

    pub(super) fn encode(&self) -> Bytes {
        let is_super_user = self.principal.is_broker_service();
        let name = (!is_super_user).then(|| self.principal.name().to_owned());
        let encoded = EncodedCaller {
            service: self.service.clone(),
            address: self.address.to_string(),
            names: Vec::from_iter(name),
            is_super_user,
        };
        encoded.encode_to_vec().into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let encoded = EncodedCaller::decode(bytes).ok()?;
        let principal = match (encoded.is_super_user, encoded.names.as_slice()) {
            (true, []) => Principal::broker_service(&encoded.service),
            (false, [name, ..]) => Principal::user(name),
            _ => return None,
        };
        Some(Self {
            address: encoded.address.parse().ok()?,
            service: encoded.service,
            principal,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_survives_the_relay_and_no_user_name_makes_a_super_user() {
        let user = |principal| {
            InternalCaller::on_behalf_of("console", principal, "[::1]:4000".parse().unwrap())
        };
        for caller in [
            InternalCaller::super_user("console"),
            user(Principal::anonymous()),
            user(Principal::user("Broker:console")),
            user(Principal::user("ann")),
        ] {
            assert_eq!(InternalCaller::decode(&caller.encode()), Some(caller));
        }
        assert!(!Principal::user("Broker:console").is_broker_service());
        assert_eq!(InternalCaller::decode(b""), None);
    }

    #[test]
    fn the_first_of_two_relayed_names_counts() {
        let encoded = EncodedCaller {
            address: "[::1]:4000".into(),
            names: vec!["CN=a".into(), "CN=#140161".into()],
            ..EncodedCaller::default()
        };
        let caller = InternalCaller::decode(&encoded.encode_to_vec()).unwrap();
        assert_eq!(caller.principal, Principal::user("CN=a"));
    }
}
