//! The steps of a login.
//!
//! 1. The client sends a ticket and an authenticator.
//! 2. If it wants mutual authentication, it gets an AP-REP, and answers with an empty message.
//! 3. It gets a signed offer of no security layer, and signs its choice.

use crate::crypto::{BLOCK_BYTES, EncryptionType, Key, Usage};
use crate::error::LoginError;
use crate::keytab::Keytab;
use crate::messages::{ApRequest, Authenticator, Ticket, TypedBytes};
use crate::principal::Principal;
use crate::replay::ReplayCache;
use crate::wrap;
use parking_lot::Mutex;
use std::time::Duration;

/// Tickets that list a user's groups can approach this size.
const TOKEN_BYTES_MAX: usize = 64 << 10;

const NO_SECURITY_LAYER: u8 = 1;
const OFFER: [u8; 4] = [NO_SECURITY_LAYER, 0, 0, 0];

/// Secret random bytes, new for each login.
pub struct Randomness {
    pub subkey: [u8; 32],
    pub confounder: [u8; BLOCK_BYTES],
}

/// A broker has one, so that a login cannot be replayed on another listener.
#[derive(Debug)]
pub struct Acceptor {
    skew_seconds: u64,
    replays: Mutex<ReplayCache>,
}

#[derive(Debug)]
pub enum Step {
    /// Send these bytes, and pass the client's next message to the exchange.
    Challenge(Vec<u8>, Exchange),
    Authenticated(Principal),
}

/// A login whose ticket is valid.
#[derive(Debug)]
pub struct Exchange {
    client: Principal,
    key: Key,
    /// Sent when the client has acknowledged the AP-REP.
    unsent_offer: Option<Vec<u8>>,
}

impl Acceptor {
    pub fn new(skew: Duration, replay_capacity: usize) -> Self {
        Self {
            skew_seconds: skew.as_secs(),
            replays: Mutex::new(ReplayCache::new(replay_capacity)),
        }
    }

    /// Handles a client's first token. `now` is in seconds since 1970.
    ///
    /// # Errors
    /// If the token does not prove who the client is.
    pub fn accept(
        &self,
        keytab: &Keytab,
        token: &[u8],
        now: u64,
        random: &Randomness,
    ) -> Result<Step, LoginError> {
        let request =
            ApRequest::parse(bounded(token)?).ok_or(LoginError::Malformed("Kerberos token"))?;
        supported("ticket", request.ticket.encryption_type)?;
        let plaintext = keytab.decrypt(&request.service, &request.ticket)?;
        let ticket = Ticket::parse(&plaintext).ok_or(LoginError::Malformed("ticket"))?;
        self.check_validity(&ticket, now)?;

        let (client, session_key) = (ticket.client, key("session key", ticket.session_key)?);
        let ciphertext = request.authenticator.ciphertext;
        let Some(plaintext) = session_key.decrypt(Usage::Authenticator, ciphertext) else {
            return Err(LoginError::ForeignAuthenticator(client));
        };
        let authenticator =
            Authenticator::parse(&plaintext).ok_or(LoginError::Malformed("authenticator"))?;
        if authenticator.client != client {
            return Err(LoginError::ForeignAuthenticator(client));
        }
        let (seconds, limit) = (authenticator.time.abs_diff(now), self.skew_seconds);
        if seconds > limit {
            return Err(LoginError::ClockSkew {
                client,
                seconds,
                limit,
            });
        }
        let subkey = authenticator
            .subkey
            .map(|subkey| key("subkey", subkey))
            .transpose()?;
        self.replays
            .lock()
            .insert(&client, ciphertext, authenticator.time + limit, now)?;

        let key = subkey.unwrap_or_else(|| session_key.clone());
        if !authenticator.wants_mutual {
            let offer = wrap::sign(&key, false, authenticator.sequence, &OFFER);
            return Ok(Step::Challenge(
                offer,
                Exchange {
                    client,
                    key,
                    unsent_offer: None,
                },
            ));
        }
        // With a new key, a recording of this login is useless even on another broker, and any sequence number is safe.
        let (key, sequence) = (Key::from_random(key.kind, random.subkey), 1);
        let reply = authenticator.reply(&session_key, &key, sequence, &random.confounder);
        let reply = reply.ok_or(LoginError::Malformed("authenticator"))?;
        let unsent_offer = Some(wrap::sign(&key, true, sequence, &OFFER));
        Ok(Step::Challenge(
            reply,
            Exchange {
                client,
                key,
                unsent_offer,
            },
        ))
    }

    fn check_validity(&self, ticket: &Ticket<'_>, now: u64) -> Result<(), LoginError> {
        let seconds = now.saturating_sub(ticket.end);
        if ticket.is_anonymous {
            Err(LoginError::Anonymous)
        } else if ticket.is_invalid || ticket.start.saturating_sub(now) > self.skew_seconds {
            Err(LoginError::NotYetValid(ticket.client.clone()))
        } else if seconds > self.skew_seconds {
            Err(LoginError::Expired {
                client: ticket.client.clone(),
                seconds,
            })
        } else {
            Ok(())
        }
    }
}

impl Exchange {
    /// Handles a client's later message.
    ///
    /// # Errors
    /// If it is not the expected one.
    pub fn advance(mut self, message: &[u8]) -> Result<Step, LoginError> {
        if let Some(offer) = self.unsent_offer.take() {
            return match message {
                [] => Ok(Step::Challenge(offer, self)),
                _ => Err(LoginError::Malformed("response to the AP-REP")),
            };
        }
        match wrap::verify(&self.key, bounded(message)?).as_deref() {
            // A buffer size and an authorization ID follow. Kafka ignores the ID too.
            Some([NO_SECURITY_LAYER, _, _, _, ..]) => Ok(Step::Authenticated(self.client)),
            Some(_) => Err(LoginError::SecurityLayer(self.client)),
            None => Err(LoginError::Signature(self.client)),
        }
    }
}

fn bounded(token: &[u8]) -> Result<&[u8], LoginError> {
    (token.len() <= TOKEN_BYTES_MAX)
        .then_some(token)
        .ok_or(LoginError::Malformed("token of more than 64 KiB"))
}

fn supported(part: &'static str, number: i64) -> Result<EncryptionType, LoginError> {
    EncryptionType::from_number(number).ok_or(LoginError::EncryptionType { part, number })
}

fn key(part: &'static str, (number, bytes): TypedBytes<'_>) -> Result<Key, LoginError> {
    Key::new(supported(part, number)?, bytes).ok_or(LoginError::Malformed(part))
}
