//! Checks cleartext passwords against the stored SCRAM credentials.
//!
//! A check is a PBKDF2 run of several milliseconds, so it happens on a blocking thread, and at most half of the processors
//! do it at once. Waiting checks take turns by client address, and within an address by user name: a flood delays
//! another client by one check per flooding address. A password that was right before waits only for
//! checks of the same user from the same address.

use crate::access::Users;
use futures_util::future::BoxFuture;
use logd_proto::scram::Mechanism;
use parking_lot::Mutex;
use ring::hmac;
use ring::rand::SystemRandom;
use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How long a check waits for its turn. Shorter than the deadline of a login.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(8);

/// Limits of one [`KeyedQueue`].
const WAITERS_PER_KEY_MAX: usize = 512;
const KEYS_MAX: usize = 8_192;

const CACHE_ENTRIES_MAX: usize = 4_096;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    #[error("user or password is wrong")]
    Wrong,
    /// The password was not checked.
    #[error("too many passwords are waiting to be checked")]
    Overloaded,
}

/// A keyed hash of a user name and password.
type Fingerprint = Vec<u8>;

pub struct PasswordVerifier {
    /// Random for each verifier. Without randomness there is no key, and nothing is cached.
    cache_key: Option<hmac::Key>,
    /// Correct passwords, with the stored key that they matched. A new password has another stored key.
    cache: Mutex<HashMap<Fingerprint, (Mechanism, Vec<u8>)>>,
    by_user: KeyedQueue<(IpAddr, String)>,
    by_address: KeyedQueue<IpAddr>,
    threads: Arc<Semaphore>,
}

impl fmt::Debug for PasswordVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordVerifier")
    }
}

impl Default for PasswordVerifier {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            cache_key: hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new()).ok(),
            cache: Mutex::default(),
            by_user: KeyedQueue(Mutex::default()),
            by_address: KeyedQueue(Mutex::default()),
            threads: Arc::new(Semaphore::new(processors.div_ceil(2))),
        }
    }
}

impl PasswordVerifier {
    /// Checks `password` against the user's keys for the first of `mechanisms` that has any. An unknown user takes as
    /// long as a wrong password. The caller delays the response to a failure.
    ///
    /// # Errors
    /// If the user or password is wrong, or the queue is too long.
    pub fn verify<'a>(
        &'a self,
        users: &'a Arc<Users>,
        user: &'a str,
        password: &'a [u8],
        mechanisms: &'a [Mechanism],
        peer: IpAddr,
    ) -> BoxFuture<'a, Result<Mechanism, PasswordError>> {
        Box::pin(async move {
            let (source, deadline) = (source(peer), tokio::time::Instant::now() + QUEUE_TIMEOUT);
            let name = crate::access::shortened(user).to_owned();
            // The cache answers only in the user's turn, and a miss keeps the turn until it is checked or its time is up.
            // Otherwise a full queue would let a client test guesses against the cache at no cost.
            let _user_turn = until(deadline, self.by_user.enter((source, name))).await?;
            let fingerprint = self.fingerprint(user, password);
            let current = users.password_keys(user, mechanisms);
            let current = current.map(|(mechanism, keys)| (mechanism, keys.stored));
            let cached = fingerprint
                .as_ref()
                .and_then(|f| self.cache.lock().get(f).cloned());
            if let Some((mechanism, _)) = cached.filter(|cached| Some(cached) == current.as_ref()) {
                return Ok(mechanism);
            }
            let Ok(address_turn) = until(deadline, self.by_address.enter(source)).await else {
                tokio::time::sleep_until(deadline).await;
                return Err(PasswordError::Overloaded);
            };
            let thread = async { self.threads.clone().acquire_owned().await.ok() };
            let thread = until(deadline, thread).await?;
            let check = (users.clone(), user.to_owned(), password.to_vec());
            let mechanisms = mechanisms.to_vec();
            let checked = tokio::task::spawn_blocking(move || {
                // Held by the thread, which goes on if the caller gives up.
                let _turns = (address_turn, thread);
                let (users, user, password) = check;
                users.verify_password(&user, &password, &mechanisms)
            });
            let checked = checked.await.map_err(|_| PasswordError::Overloaded)?;
            let mechanism = checked.ok_or(PasswordError::Wrong)?;
            if let Some((fingerprint, (_, stored))) = fingerprint.zip(current) {
                self.remember(fingerprint, mechanism, stored);
            }
            Ok(mechanism)
        })
    }

    fn fingerprint(&self, user: &str, password: &[u8]) -> Option<Fingerprint> {
        let mut context = hmac::Context::with_key(self.cache_key.as_ref()?);
        context.update(&user.len().to_be_bytes());
        context.update(user.as_bytes());
        context.update(password);
        Some(context.sign().as_ref().to_vec())
    }

    fn remember(&self, fingerprint: Fingerprint, mechanism: Mechanism, stored: Vec<u8>) {
        let mut cache = self.cache.lock();
        if cache.len() >= CACHE_ENTRIES_MAX
            && let Some(evicted) = cache.keys().next().cloned()
        {
            cache.remove(&evicted);
        }
        cache.insert(fingerprint, (mechanism, stored));
    }
}

async fn until(
    deadline: tokio::time::Instant,
    turn: impl Future<Output = Option<OwnedSemaphorePermit>>,
) -> Result<OwnedSemaphorePermit, PasswordError> {
    let turn = tokio::time::timeout_at(deadline, turn).await;
    turn.ok().flatten().ok_or(PasswordError::Overloaded)
}

/// One IPv6 host usually has a whole /64.
fn source(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// A first-in, first-out lock for each key.
struct KeyedQueue<K>(Mutex<HashMap<K, Weak<Semaphore>>>);

impl<K: Eq + Hash> KeyedQueue<K> {
    /// `None` if the queue is full.
    async fn enter(&self, key: K) -> Option<OwnedSemaphorePermit> {
        self.lock_of(key)?.acquire_owned().await.ok()
    }

    /// The holder and each waiter own one reference to the lock.
    fn lock_of(&self, key: K) -> Option<Arc<Semaphore>> {
        let mut locks = self.0.lock();
        if let Some(lock) = locks.get(&key).and_then(Weak::upgrade) {
            return (Arc::strong_count(&lock) <= WAITERS_PER_KEY_MAX).then_some(lock);
        }
        locks.retain(|_, lock| lock.strong_count() > 0);
        (locks.len() < KEYS_MAX).then(|| {
            let lock = Arc::new(Semaphore::new(1));
            locks.insert(key, Arc::downgrade(&lock));
            lock
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::authenticator_tests::users;
    use super::*;
    use crate::access::UserChange;
    use futures_util::FutureExt;
    use futures_util::stream::{FuturesUnordered, StreamExt};
    use logd_proto::scram::{Keys, SaltedPassword};
    use std::num::NonZeroU32;

    const SHA_256: Mechanism = Mechanism::Sha256;

    fn one_thread() -> PasswordVerifier {
        PasswordVerifier {
            threads: Arc::new(Semaphore::new(1)),
            ..PasswordVerifier::default()
        }
    }

    async fn verify(
        verifier: &PasswordVerifier,
        users: &Arc<Users>,
        (host, user, password): (u8, &str, &str),
    ) -> Result<Mechanism, PasswordError> {
        let peer = [10, 0, 0, host].into();
        let checked = verifier.verify(users, user, password.as_bytes(), &[SHA_256], peer);
        checked.await
    }

    #[tokio::test]
    async fn a_cached_password_needs_no_thread_and_ends_with_a_change_of_the_user() {
        let (verifier, ann) = (one_thread(), users(&[("ann", "a")]));
        assert_eq!(verify(&verifier, &ann, (1, "ann", "a")).await, Ok(SHA_256));
        let busy = verifier.threads.acquire().await;
        let cached = verify(&verifier, &ann, (2, "ann", "a")).now_or_never();
        assert_eq!(cached, Some(Ok(SHA_256)));
        drop(busy);
        for (users, user, password) in [
            (ann.clone(), "ann", "b"),
            (ann.clone(), "an", "na"),
            (users(&[("ann", "new")]), "ann", "a"),
            (users(&[("bob", "a")]), "ann", "a"),
        ] {
            let checked = verify(&verifier, &users, (1, user, password)).await;
            assert_eq!(checked, Err(PasswordError::Wrong), "{user}:{password}");
        }
        let disabled = verifier.verify(&ann, "ann", b"a", &[], [10, 0, 0, 1].into());
        assert_eq!(disabled.await, Err(PasswordError::Wrong));
    }

    #[test]
    fn a_flood_does_not_starve_other_addresses_or_other_users_of_its_address() {
        // A check releases its turn before its result is delivered. With a second blocking thread, any number of later
        // results could overtake it.
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().max_blocking_threads(1).build();
        runtime.expect("a runtime").block_on(log_in_during_floods());
    }

    async fn log_in_during_floods() {
        let users = users(&[("ann", "a"), ("bob", "b")]);
        let names: Vec<String> = (0..200).map(|n| format!("user-{n}")).collect();
        let many_names = names.iter().map(|name| (1, name.as_str(), "wrong"));
        let one_name = std::iter::repeat_n((2, "ann", "wrong"), 200);
        for flood in [many_names.collect::<Vec<_>>(), one_name.collect()] {
            let verifier = one_thread();
            let logins = flood.into_iter().chain([(2, "bob", "b")]);
            let mut checks: Vec<_> = logins
                .map(|login| Box::pin(tokio::task::unconstrained(verify(&verifier, &users, login))))
                .collect();
            let busy = verifier.threads.acquire().await;
            for check in &mut checks {
                assert!(check.now_or_never().is_none());
            }
            drop(busy);
            let checks: FuturesUnordered<_> = checks.into_iter().collect();
            let first: Vec<_> = checks.take(4).collect().await;
            assert!(first.contains(&Ok(SHA_256)), "{first:?}");
        }
    }

    #[tokio::test]
    async fn a_password_that_is_left_in_the_weaker_credential_no_longer_counts() {
        let (verifier, mut users) = (one_thread(), users(&[("ann", "old")]));
        let check = async |users: &Arc<Users>, password: &[u8]| {
            let peer = [10, 0, 0, 1].into();
            verifier
                .verify(users, "ann", password, &Mechanism::ALL, peer)
                .await
        };
        assert_eq!(check(&users, b"old").await, Ok(SHA_256));
        let mechanism = Mechanism::Sha512;
        let salted = SaltedPassword::of(mechanism, b"new", b"salt", NonZeroU32::MIN);
        let change = UserChange {
            user: "ann".into(),
            mechanism: mechanism.name().into(),
            keys: Some((&Keys::new(mechanism, &salted, b"salt".to_vec(), 1)).into()),
        };
        Arc::make_mut(&mut users).change(change, "");
        assert_eq!(check(&users, b"old").await, Err(PasswordError::Wrong));
        assert_eq!(check(&users, b"new").await, Ok(mechanism));
    }

    #[tokio::test]
    async fn a_full_queue_does_not_let_guesses_probe_the_cache() {
        let (verifier, users) = (one_thread(), users(&[("ann", "a")]));
        assert!(verify(&verifier, &users, (1, "ann", "a")).await.is_ok());
        let lock = || verifier.by_address.lock_of([10, 0, 0, 1].into());
        let _full: Vec<_> = std::iter::from_fn(lock).collect();
        let mut wrong = Box::pin(verify(&verifier, &users, (1, "ann", "guess")));
        assert_eq!((&mut wrong).now_or_never(), None);
        let right = |host| verify(&verifier, &users, (host, "ann", "a")).now_or_never();
        assert_eq!((right(1), right(2)), (None, Some(Ok(SHA_256))));
    }

    #[tokio::test(start_paused = true)]
    async fn the_queue_is_bounded_in_length_and_time() {
        let (verifier, users) = (one_thread(), users(&[("ann", "a")]));
        let _busy = verifier.threads.acquire().await;
        let check = || Box::pin(verify(&verifier, &users, (1, "ann", "a")));
        let mut waiting: Vec<_> = (0..WAITERS_PER_KEY_MAX).map(|_| check()).collect();
        for check in &mut waiting {
            assert!(check.now_or_never().is_none());
        }
        let overloaded = Err(PasswordError::Overloaded);
        assert_eq!(check().now_or_never(), Some(overloaded));
        assert_eq!(waiting.remove(0).await, overloaded);
    }
}
