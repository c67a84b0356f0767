//! Login sessions, and the connections to the cluster that viewers use. Both are in memory, bounded, and expire.

use crate::backend::{Account, BackendError, Gateway};
use crate::cache::Cache;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::FutureExt;
use logd_client_core::{Client, RetryPolicy, coordination};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) const LIFETIME: Duration = Duration::from_secs(12 * 3600);
const IDLE_TIMEOUT: Duration = Duration::from_secs(2 * 3600);
const SESSIONS_MAX: usize = 1024;

/// So that one user's logins do not end everybody else's sessions.
const SESSIONS_PER_USER_MAX: usize = 32;

const CLIENTS_MAX: usize = 128;
const CLIENT_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const LAGGING_GROUPS_FRESH_FOR: Duration = Duration::from_secs(30);
const CLIENT_ID: &str = "logd-console";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Secrets are kept and compared as hashes, so the time that a comparison takes reveals nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Fingerprint([u8; 32]);

impl Fingerprint {
    pub fn of(secret: impl AsRef<[u8]>) -> Self {
        let mut hash = [0; 32];
        hash.copy_from_slice(digest(&SHA256, secret.as_ref()).as_ref());
        Self(hash)
    }
}

/// 256 random bits. `None` if the system has none.
pub(crate) fn random_token() -> Option<Arc<str>> {
    let mut bytes = [0; 32];
    SystemRandom::new().fill(&mut bytes).ok()?;
    Some(URL_SAFE_NO_PAD.encode(bytes).into())
}

#[derive(Clone)]
pub(crate) struct Session {
    pub id: Fingerprint,
    pub account: Arc<dyn Account>,
    pub csrf_token: Arc<str>,
    /// Of the certificate that logged in. Every request must present it, so its expiry ends the session.
    pub certificate: Option<Fingerprint>,
    started: Instant,
    last_used: Instant,
}

impl Session {
    fn is_live(&self, now: Instant) -> bool {
        now < self.started + LIFETIME
            && now < self.last_used + IDLE_TIMEOUT
            && self.account.is_valid()
    }
}

#[derive(Default)]
pub(crate) struct Sessions(Mutex<HashMap<Fingerprint, Session>>);

impl Sessions {
    /// Returns the value of the cookie.
    pub fn start(
        &self,
        account: Arc<dyn Account>,
        certificate: Option<Fingerprint>,
        now: Instant,
    ) -> Option<Arc<str>> {
        let (cookie, csrf_token) = (random_token()?, random_token()?);
        let mut sessions = self.0.lock();
        let is_own = |session: &&Session| session.account.principal() == account.principal();
        let own_are_full = sessions.values().filter(is_own).count() >= SESSIONS_PER_USER_MAX;
        if own_are_full || sessions.len() >= SESSIONS_MAX {
            let candidates = sessions.values().filter(|s| !own_are_full || is_own(s));
            let evicted = candidates.min_by_key(|session| session.last_used)?.id;
            sessions.remove(&evicted);
        }
        let session = Session {
            id: Fingerprint::of(&*cookie),
            account,
            csrf_token,
            certificate,
            started: now,
            last_used: now,
        };
        sessions.insert(session.id, session);
        Some(cookie)
    }

    /// `is_activity` postpones the idle timeout.
    pub fn find(&self, id: Fingerprint, is_activity: bool, now: Instant) -> Option<Session> {
        let mut sessions = self.0.lock();
        let session = sessions.get_mut(&id)?;
        if !session.is_live(now) {
            sessions.remove(&id);
            return None;
        }
        if is_activity {
            session.last_used = now;
        }
        Some(session.clone())
    }

    pub fn end(&self, id: Fingerprint) {
        self.0.lock().remove(&id);
    }

    pub fn prune(&self, now: Instant) {
        self.0.lock().retain(|_, session| session.is_live(now));
    }
}

/// One viewer's access to the cluster. Nothing connects before it is used.
pub(crate) struct Connections {
    pub gateway: Arc<dyn Gateway>,
    pub client: Client,
    /// Depends on the viewer's ACLs, so it is not shared with others.
    pub lagging_groups: Cache<minijinja::Value>,
    tree: tokio::sync::Mutex<Option<coordination::Session>>,
}

impl Connections {
    fn new(gateway: Arc<dyn Gateway>) -> Self {
        let client = gateway.client().client_id(CLIENT_ID);
        let client = client.request_timeout(REQUEST_TIMEOUT);
        Self {
            client: client.retry(RetryPolicy::until(REQUEST_TIMEOUT)).build(),
            gateway,
            lagging_groups: Cache::fresh_for(LAGGING_GROUPS_FRESH_FOR),
            tree: None.into(),
        }
    }

    pub async fn tree(&self) -> Result<coordination::Session, BackendError> {
        let mut tree = self.tree.lock().await;
        if let Some(open) = tree.as_ref().filter(|s| s.ended().now_or_never().is_none()) {
            return Ok(open.clone());
        }
        let builder = self.gateway.tree()?.request_timeout(REQUEST_TIMEOUT);
        let connected = Box::pin(builder.connect()).await;
        let session = connected.map_err(|error| BackendError::Unavailable(error.to_string()))?;
        Ok(tree.insert(session).clone())
    }
}

struct PooledConnections {
    connections: Arc<Connections>,
    account: Arc<dyn Account>,
    last_used: Instant,
}

/// By session, and by address because ACLs can name hosts. The anonymous viewers at one address share an entry.
#[derive(Default)]
pub(crate) struct ConnectionPool(Mutex<HashMap<(Option<Fingerprint>, IpAddr), PooledConnections>>);

impl ConnectionPool {
    pub fn get(
        &self,
        session: Option<Fingerprint>,
        account: &Arc<dyn Account>,
        address: SocketAddr,
        now: Instant,
    ) -> Arc<Connections> {
        let (mut pool, key) = (self.0.lock(), (session, address.ip()));
        if pool.len() >= CLIENTS_MAX && !pool.contains_key(&key) {
            let oldest = pool.iter().min_by_key(|(_, entry)| entry.last_used);
            if let Some((&oldest, _)) = oldest {
                pool.remove(&oldest);
            }
        }
        let entry = pool.entry(key).or_insert_with(|| PooledConnections {
            connections: Arc::new(Connections::new(account.clone().at(address))),
            account: account.clone(),
            last_used: now,
        });
        entry.last_used = now;
        entry.connections.clone()
    }

    pub fn close(&self, session: Fingerprint) {
        self.0.lock().retain(|key, _| key.0 != Some(session));
    }

    pub fn prune(&self, now: Instant) {
        self.0.lock().retain(|_, entry| {
            now < entry.last_used + CLIENT_IDLE_TIMEOUT && entry.account.is_valid()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct User(String);

    impl Account for User {
        fn principal(&self) -> &str {
            &self.0
        }

        fn is_valid(&self) -> bool {
            true
        }

        fn at(self: Arc<Self>, _: SocketAddr) -> Arc<dyn Gateway> {
            unreachable!("sessions do not connect")
        }
    }

    fn start(sessions: &Sessions, user: &str, now: Instant) -> Fingerprint {
        let cookie = sessions.start(Arc::new(User(user.into())), None, now);
        Fingerprint::of(&*cookie.unwrap())
    }

    #[test]
    fn activity_extends_a_session_up_to_its_lifetime_and_polls_do_not() {
        let (sessions, begin) = (Sessions::default(), Instant::now());
        let hours_live = |is_activity| {
            let id = start(&sessions, "ann", begin);
            let times = (1..).map(|hours| begin + Duration::from_secs(hours * 3600));
            times
                .map_while(|now| sessions.find(id, is_activity, now))
                .count()
        };
        assert_eq!((hours_live(false), hours_live(true)), (1, 11));
    }

    #[test]
    fn sessions_are_bounded_and_one_user_displaces_only_their_own() {
        let (sessions, now) = (Sessions::default(), Instant::now());
        let ann = start(&sessions, "ann", now);
        for _ in 0..SESSIONS_MAX {
            start(&sessions, "bob", now + Duration::from_secs(1));
        }
        assert!(sessions.find(ann, false, now).is_some());
        assert_eq!(sessions.0.lock().len(), 1 + SESSIONS_PER_USER_MAX);
        for user in 0..SESSIONS_MAX {
            start(&sessions, &user.to_string(), now);
        }
        assert_eq!(sessions.0.lock().len(), SESSIONS_MAX);
    }
}
