//! The `Authorization` header of requests to a registry.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use logd_client_core::Login;
use logd_crypto::Secret;

#[derive(Clone, Debug)]
pub enum Credentials {
    Basic {
        user: String,
        password_file: PathBuf,
    },
    /// Tokens expire, so the file is read for each request.
    Bearer { token_file: PathBuf },
    /// The login of a Kafka client, for the registry of the same cluster.
    Login(Login),
}

impl Credentials {
    /// `login` is a user name and a password file. The caller has checked that at most one of the two is set.
    pub fn select(
        login: Option<(String, PathBuf)>,
        token_file: Option<PathBuf>,
    ) -> Option<Credentials> {
        let basic = login.map(|(user, password_file)| Credentials::Basic {
            user,
            password_file,
        });
        basic.or(token_file.map(|token_file| Credentials::Bearer { token_file }))
    }
}

pub(super) enum Authorization {
    Basic(Secret),
    Bearer(PathBuf),
    Login(Login),
}

impl Authorization {
    /// Fails if the file is unusable.
    pub fn load(credentials: &Credentials) -> Result<Authorization, String> {
        match credentials {
            Credentials::Basic {
                user,
                password_file,
            } => {
                let password = Secret::read(password_file);
                let password = password.map_err(|error| {
                    format!("password file {}: {error}", password_file.display())
                })?;
                let header = basic_header(user, password.expose().as_bytes());
                Ok(Authorization::Basic(Secret::new(header)))
            }
            Credentials::Login(login) => Ok(Authorization::Login(login.clone())),
            Credentials::Bearer { token_file } => {
                bearer_header(token_file)?;
                Ok(Authorization::Bearer(token_file.clone()))
            }
        }
    }

    pub async fn header(&self, timeout: Duration) -> Result<String, String> {
        match self {
            Authorization::Basic(header) => Ok(header.expose().to_owned()),
            Authorization::Login(login) => match login.http_credentials(timeout).await {
                Ok((Some(user), password)) => Ok(basic_header(user, &password)),
                Ok((None, token)) => Ok(format!("Bearer {}", String::from_utf8_lossy(&token))),
                Err(error) => Err(error.to_string()),
            },
            Authorization::Bearer(file) => {
                let file = file.clone();
                let read = tokio::task::spawn_blocking(move || bearer_header(&file));
                read.await.map_err(|error| error.to_string())?
            }
        }
    }
}

fn basic_header(user: &str, password: &[u8]) -> String {
    let login = [user.as_bytes(), b":", password].concat();
    format!("Basic {}", BASE64.encode(login))
}

/// The error does not quote the file.
fn bearer_header(file: &Path) -> Result<String, String> {
    let describe = |why: &str| format!("token file {}: {why}", file.display());
    let line = Secret::read(file).map_err(|error| describe(&error.to_string()))?;
    let token = line.expose().trim();
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && byte != b'"';
    match !token.is_empty() && token.bytes().all(is_allowed) {
        true => Ok(format!("Bearer {token}")),
        false => Err(describe(
            "its first line must be only the token, without quotes or the word Bearer",
        )),
    }
}
