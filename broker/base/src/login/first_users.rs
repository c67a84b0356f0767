//! Reads the users that a new cluster starts with, and derives their SCRAM credentials.

use crate::access::{StoredKeys, UserChange};
use crate::config::start::FirstUsers;
use logd_proto::scram::{Keys, Mechanism, SaltedPassword};
use logd_text::read_text;
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroU32;
use std::path::PathBuf;

/// The same as for `logctl user set`, so that a SCRAM exchange does not tell first users from others.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(8_192).unwrap();
const SALT_BYTES: usize = 16;

const USERS_MAX: usize = 1_000;

/// No variant quotes the file, in which any text may be a password.
#[derive(Debug, thiserror::Error)]
pub enum FirstUsersError {
    #[error("auth.first_user_file {path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("auth.first_user_file {path}, line {line}: {why}")]
    Line {
        path: PathBuf,
        line: usize,
        why: &'static str,
    },
    #[error("auth.first_user_file {0} has no user: write a line of the form name:password")]
    Empty(PathBuf),
    #[error("the first user {user:?}: {why}")]
    Inline { user: String, why: &'static str },
    #[error("the random number generator is unavailable")]
    Random,
}

/// Passwords by user name. Deliberately not `Debug`.
#[derive(Default)]
pub struct FirstUserList(BTreeMap<String, Vec<u8>>);

impl FirstUserList {
    /// # Errors
    /// If the file cannot be read, or a user is invalid.
    pub fn read(config: &FirstUsers) -> Result<Self, FirstUsersError> {
        let mut list = Self::default();
        if let Some(path) = &config.file {
            let text = read_text(path).map_err(|source| FirstUsersError::Read {
                path: path.clone(),
                source,
            })?;
            list.add_lines(&text)
                .map_err(|(line, why)| FirstUsersError::Line {
                    path: path.clone(),
                    line,
                    why,
                })?;
            if list.0.is_empty() {
                return Err(FirstUsersError::Empty(path.clone()));
            }
        }
        for (user, password) in &config.inline {
            list.add(user, password.expose().as_bytes())
                .map_err(|why| FirstUsersError::Inline {
                    user: user.clone(),
                    why,
                })?;
        }
        Ok(list)
    }

    /// A password is everything after the first colon, including spaces. The error has the line number.
    fn add_lines(&mut self, text: &str) -> Result<(), (usize, &'static str)> {
        for (line, number) in text.lines().zip(1..) {
            let line = line.trim_start().trim_end_matches('\r');
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (user, password) = line
                .split_once(':')
                .ok_or((number, "write name:password"))?;
            self.add(user.trim_end(), password.as_bytes())
                .map_err(|why| (number, why))?;
        }
        Ok(())
    }

    fn add(&mut self, user: &str, password: &[u8]) -> Result<(), &'static str> {
        match self.0.get(user) {
            _ if user.is_empty() => Err("the name is empty"),
            _ if password.is_empty() => Err("the password is empty"),
            Some(other) if other != password => Err("the user already has another password"),
            None if self.0.len() == USERS_MAX => Err("there are more than 1000 first users"),
            _ => {
                self.0.insert(user.to_owned(), password.to_vec());
                Ok(())
            }
        }
    }

    pub fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    /// Credentials for both SCRAM mechanisms. Takes milliseconds per user.
    ///
    /// # Errors
    /// If no salt can be drawn.
    pub fn credentials(&self) -> Result<Vec<UserChange>, FirstUsersError> {
        let mut changes = Vec::new();
        for (user, password) in &self.0 {
            changes.extend(scram_credentials(user, password)?);
        }
        Ok(changes)
    }
}

/// A user's credentials for both SCRAM mechanisms. Takes milliseconds.
///
/// # Errors
/// If no salt can be drawn.
pub fn scram_credentials(user: &str, password: &[u8]) -> Result<Vec<UserChange>, FirstUsersError> {
    let derive = |mechanism| {
        let mut salt = vec![0; SALT_BYTES];
        let drawn = SystemRandom::new().fill(&mut salt);
        drawn.map_err(|_| FirstUsersError::Random)?;
        let salted = SaltedPassword::of(mechanism, password, &salt, ITERATIONS);
        let keys = Keys::new(mechanism, &salted, salt, ITERATIONS.get());
        Ok(UserChange {
            user: user.to_owned(),
            mechanism: mechanism.name().to_owned(),
            keys: Some(StoredKeys::from(&keys)),
        })
    };
    Mechanism::ALL.into_iter().map(derive).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<FirstUserList, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let config = FirstUsers {
            file: Some(file.path().into()),
            ..FirstUsers::default()
        };
        FirstUserList::read(&config).map_err(|error| error.to_string())
    }

    #[test]
    fn a_file_may_have_a_bom_crlf_comments_and_blank_lines() {
        let list = read("\u{feff}ann:a: b\r\n\r\n# note\n  bob :b\nann:a: b").unwrap();
        assert_eq!(list.names(), ["ann", "bob"]);
        assert_eq!(
            (&*list.0["ann"], &*list.0["bob"]),
            (&b"a: b"[..], &b"b"[..])
        );
    }

    #[test]
    fn an_error_names_the_line_and_does_not_quote_it() {
        for (text, cause) in [
            ("ann:a\nhunter2\n", "line 2: write name:password"),
            (":hunter2", "line 1: the name is empty"),
            ("hunter2:", "line 1: the password is empty"),
            ("ann:a\nann:hunter2", "line 2: the user already has"),
            ("# hunter2\n", "has no user"),
        ] {
            let error = read(text).err().unwrap();
            assert!(error.contains(cause), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
