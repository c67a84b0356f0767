//! Current and recent clients of this broker, so that an operator sees which of them still lack TLS or a login.
//!
//! A connection counts under the identity of its latest request. The number of entries and the length of names are bounded.

use logd_base::access::{Principal, shortened};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Beyond this, the clients that disconnected longest ago are evicted.
const CLIENTS_MAX: usize = 4_096;

/// Connections with the same identity are counted together.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ClientIdentity {
    pub principal: Principal,
    pub client_id: Arc<str>,
    pub address: IpAddr,
    pub listener: Arc<str>,
    pub encrypted: bool,
}

#[derive(Debug, Clone, Copy)]
struct ClientEntry {
    connections: u32,
    last_seen: Instant,
    /// Its key in `RegistryState::disconnected`.
    disconnect_key: Option<u64>,
}

#[derive(Debug, Default)]
struct RegistryState {
    all: HashMap<ClientIdentity, ClientEntry>,
    /// The clients without connections, in the order in which they disconnected.
    disconnected: BTreeMap<u64, ClientIdentity>,
    /// The last key used in `disconnected`.
    disconnects: u64,
}

/// Clones share the registry.
#[derive(Debug, Clone, Default)]
pub struct ClientRegistry(Arc<Mutex<RegistryState>>);

/// One connection's entry, until it is dropped.
#[derive(Debug)]
pub struct ClientRegistration {
    clients: ClientRegistry,
    address: IpAddr,
    listener: Arc<str>,
    encrypted: bool,
    identity: Option<ClientIdentity>,
}

impl ClientRegistry {
    pub fn register(
        &self,
        address: IpAddr,
        listener: Arc<str>,
        encrypted: bool,
    ) -> ClientRegistration {
        ClientRegistration {
            clients: self.clone(),
            address: address.to_canonical(),
            listener,
            encrypted,
            identity: None,
        }
    }

    /// Each client, with its number of connections and the time since its last one closed.
    pub fn all(&self) -> Vec<(ClientIdentity, u32, Duration)> {
        let state = self.0.lock();
        let all = state.all.iter().map(|(client, entry)| {
            let ago = match entry.connections {
                0 => entry.last_seen.elapsed(),
                _ => Duration::ZERO,
            };
            (client.clone(), entry.connections, ago)
        });
        all.collect()
    }

    fn connected(&self, client: &ClientIdentity, now: Instant) {
        let mut state = self.0.lock();
        let state = &mut *state;
        if let Some(entry) = state.all.get_mut(client) {
            entry.connections += 1;
            if let Some(left) = entry.disconnect_key.take() {
                state.disconnected.remove(&left);
            }
            return;
        }
        if state.all.len() >= CLIENTS_MAX {
            match state.disconnected.pop_first() {
                Some((_, oldest)) => drop(state.all.remove(&oldest)),
                None => return,
            }
        }
        let fresh = ClientEntry {
            connections: 1,
            last_seen: now,
            disconnect_key: None,
        };
        state.all.insert(client.clone(), fresh);
    }

    fn disconnected(&self, client: &ClientIdentity, now: Instant) {
        let mut state = self.0.lock();
        let state = &mut *state;
        // The registry may have been full when the client connected.
        let entry = state.all.get_mut(client).filter(|s| s.connections > 0);
        let Some(entry) = entry else { return };
        entry.connections -= 1;
        entry.last_seen = now;
        if entry.connections == 0 {
            state.disconnects += 1;
            entry.disconnect_key = Some(state.disconnects);
            state.disconnected.insert(state.disconnects, client.clone());
        }
    }
}

impl ClientRegistration {
    /// Records the principal and client ID of a request.
    pub fn identify(&mut self, principal: &Principal, client_id: &str) {
        let client_id = shortened(client_id);
        let same =
            |now: &ClientIdentity| now.principal == *principal && *now.client_id == *client_id;
        if self.identity.as_ref().is_some_and(same) {
            return;
        }
        self.unregister();
        let client = ClientIdentity {
            principal: principal.clone(),
            client_id: client_id.into(),
            address: self.address,
            listener: self.listener.clone(),
            encrypted: self.encrypted,
        };
        self.clients.connected(&client, Instant::now());
        self.identity = Some(client);
    }

    fn unregister(&mut self) {
        if let Some(before) = self.identity.take() {
            self.clients.disconnected(&before, Instant::now());
        }
    }
}

impl Drop for ClientRegistration {
    fn drop(&mut self) {
        self.unregister();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn names(clients: &ClientRegistry) -> Vec<(String, u32)> {
        let all = clients.all().into_iter();
        let mut all: Vec<_> = all
            .map(|(client, connections, _)| (client.client_id.to_string(), connections))
            .collect();
        all.sort();
        all
    }

    #[test]
    fn a_connection_counts_under_its_latest_identity_which_outlives_it() {
        let (clients, ann) = (ClientRegistry::default(), Principal::user("ann"));
        let mut first = clients.register(HERE, "main".into(), true);
        let mut second = clients.register(HERE, "main".into(), true);
        assert!(names(&clients).is_empty(), "they have said nothing");
        first.identify(&ann, "billing");
        second.identify(&ann, "billing");
        assert_eq!(names(&clients), [("billing".into(), 2)]);
        second.identify(&ann, "reports");
        second.identify(&ann, "reports");
        drop(first);
        let expected = [("billing".into(), 0), ("reports".into(), 1)];
        assert_eq!(names(&clients), expected);
    }

    #[test]
    fn changing_client_ids_evict_only_disconnected_clients() {
        let (clients, ann) = (ClientRegistry::default(), Principal::user("ann"));
        let mut here = clients.register(HERE, "main".into(), false);
        here.identify(&ann, "here");
        let mut busy = clients.register(HERE, "main".into(), false);
        for name in 0..CLIENTS_MAX + 10 {
            busy.identify(&ann, &name.to_string());
        }
        let all = names(&clients);
        assert_eq!(all.len(), CLIENTS_MAX);
        assert!(all.contains(&("here".into(), 1)));
        assert!(!all.contains(&("0".into(), 0)), "it left first");
        // A client that reconnects no longer counts as disconnected.
        let last = (CLIENTS_MAX + 9).to_string();
        here.identify(&ann, &last);
        drop(busy);
        assert!(names(&clients).contains(&(last, 1)));
        let disconnected = clients.0.lock().disconnected.len();
        assert_eq!(disconnected, CLIENTS_MAX - 1);
    }
}
