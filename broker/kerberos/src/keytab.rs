//! The service's keys, from a file in version 2 of the keytab format.

use crate::crypto::{EncryptionType, Key, Usage, type_name};
use crate::error::LoginError;
use crate::messages::EncryptedData;
use crate::principal::Principal;
use std::cmp::Reverse;
use std::collections::BTreeSet;

pub const KEYTAB_BYTES_MAX: usize = 1 << 20;

/// Bounds the work that one token causes.
const KEYS_TRIED_MAX: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeytabError {
    #[error("it is not a keytab: create one with `ktadd` in kadmin")]
    Format,
    #[error("it is larger than {KEYTAB_BYTES_MAX} bytes")]
    TooLarge,
    #[error("its entry at byte {0} is truncated or damaged")]
    Entry(usize),
    #[error("it has no keys")]
    Empty,
    #[error("it has no key of {wanted:?}, but only of {found}")]
    MissingPrincipal { wanted: String, found: String },
    #[error(
        "it has no AES key of {principal}, but only {types}: add one, such as aes256-cts-hmac-sha1-96"
    )]
    NoAesKey { principal: String, types: String },
}

#[derive(Debug, PartialEq, Eq)]
struct Entry {
    principal: Principal,
    version: u32,
    encryption_type: i64,
    /// `None` if the type is not supported.
    key: Option<Key>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Keytab {
    /// The highest version comes first.
    entries: Vec<Entry>,
}

impl Keytab {
    /// Keeps all versions of the keys of `principals`, or of every principal if none is named.
    ///
    /// # Errors
    /// If the file is damaged, or lacks a usable key of one of these principals.
    pub fn parse(file: &[u8], principals: &[String]) -> Result<Self, KeytabError> {
        let mut entries = parse_entries(file)?;
        if entries.is_empty() {
            return Err(KeytabError::Empty);
        }
        for wanted in principals {
            let own: Vec<_> = entries
                .iter()
                .filter(|entry| entry.principal.has_name(wanted))
                .collect();
            if own.is_empty() {
                let found = listed(&mut entries.iter().map(|entry| entry.principal.to_string()));
                return Err(KeytabError::MissingPrincipal {
                    wanted: wanted.clone(),
                    found,
                });
            }
            require_aes(wanted, &own)?;
        }
        require_aes("any principal", &Vec::from_iter(&entries))?;
        entries.retain(|entry| {
            principals.is_empty() || principals.iter().any(|name| entry.principal.has_name(name))
        });
        entries.retain(|entry| entry.key.is_some());
        entries.sort_unstable_by_key(|entry| Reverse(entry.version));
        Ok(Self { entries })
    }

    /// The principal of each key, with repetitions.
    pub fn principals(&self) -> impl Iterator<Item = &Principal> {
        self.entries.iter().map(|entry| &entry.principal)
    }

    /// The principals and key versions, for a message.
    pub fn summary(&self) -> String {
        listed(
            &mut self
                .entries
                .iter()
                .map(|entry| format!("{} (version {})", entry.principal, entry.version)),
        )
    }

    /// The ticket's name and version only say which keys to try first. A keytab that was made from a password often has a
    /// wrong version, and an unknown name may be an alias that shares the key.
    pub(crate) fn decrypt(
        &self,
        service: &Principal,
        ticket: &EncryptedData<'_>,
    ) -> Result<Vec<u8>, LoginError> {
        let (version, encryption_type) = (ticket.key_version, ticket.encryption_type);
        let is_known = self
            .principals()
            .any(|known| known.is_same_service(service));
        let candidates = self.entries.iter().filter(|entry| {
            entry.encryption_type == encryption_type
                && (!is_known || entry.principal.is_same_service(service))
        });
        let mut exact = candidates.clone().filter(|entry| entry.version == version);
        // To Java, a key of version 0 fits every ticket.
        let unversioned = candidates.clone().filter(|entry| entry.version == 0);
        let ordered = exact.clone().chain(unversioned).chain(candidates);
        let mut tried = Vec::new();
        for key in ordered.flat_map(|entry| &entry.key) {
            if tried.len() < KEYS_TRIED_MAX && !tried.contains(&key) {
                tried.push(key);
                if let Some(plaintext) = key.decrypt(Usage::Ticket, ticket.ciphertext) {
                    return Ok(plaintext);
                }
            }
        }
        let service = service.clone();
        Err(match (is_known, exact.next()) {
            (false, _) => LoginError::UnknownService(service),
            (true, None) => LoginError::UnknownKey {
                service,
                version,
                encryption_type,
            },
            (true, Some(_)) => LoginError::WrongKey { service, version },
        })
    }
}

fn require_aes(principal: &str, entries: &[&Entry]) -> Result<(), KeytabError> {
    if entries.iter().any(|entry| entry.key.is_some()) {
        return Ok(());
    }
    let types = listed(&mut entries.iter().map(|entry| type_name(entry.encryption_type)));
    Err(KeytabError::NoAesKey {
        principal: principal.to_owned(),
        types,
    })
}

fn listed(names: &mut dyn Iterator<Item = String>) -> String {
    const SHOWN: usize = 10;
    let mut distinct = BTreeSet::new();
    distinct.extend(names);
    let more = (distinct.len() > SHOWN).then(|| "and more".to_owned());
    Vec::from_iter(distinct.into_iter().take(SHOWN).chain(more)).join(", ")
}

fn parse_entries(file: &[u8]) -> Result<Vec<Entry>, KeytabError> {
    let mut rest = file.strip_prefix(&[5, 2]).ok_or(KeytabError::Format)?;
    if file.len() > KEYTAB_BYTES_MAX {
        return Err(KeytabError::TooLarge);
    }
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let position = file.len() - rest.len();
        let damaged = || KeytabError::Entry(position);
        let size = i32::from_be_bytes(take(&mut rest).ok_or_else(damaged)?);
        let record = rest
            .split_off(..size.unsigned_abs() as usize)
            .ok_or_else(damaged)?;
        match size {
            1.. => entries.push(parse_entry(record).ok_or_else(damaged)?),
            0 => break,
            // A removed entry leaves a hole.
            _ => {}
        }
    }
    Ok(entries)
}

fn parse_entry(mut record: &[u8]) -> Option<Entry> {
    let rest = &mut record;
    let components = u16::from_be_bytes(take(rest)?);
    let realm = take_counted(rest)?;
    let principal = Principal::new(realm, (0..components).map(|_| take_counted(rest)))?;
    let _name_type_and_timestamp: [u8; 8] = take(rest)?;
    let [short_version] = take(rest)?;
    let encryption_type = i16::from_be_bytes(take(rest)?).into();
    let key = match (
        EncryptionType::from_number(encryption_type),
        take_counted(rest)?,
    ) {
        (Some(kind), bytes) => Some(Key::new(kind, bytes)?),
        (None, _) => None,
    };
    let long_version = take(rest)
        .map(u32::from_be_bytes)
        .filter(|version| *version != 0);
    Some(Entry {
        principal,
        version: long_version.unwrap_or(short_version.into()),
        encryption_type,
        key,
    })
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

fn take_counted<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u16::from_be_bytes(take(rest)?);
    rest.split_off(..usize::from(length))
}
