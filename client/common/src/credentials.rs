//! The SASL credentials of a command: a user with a password, a token file, or an OAuth client.
//!
//! A secret comes from a file or the terminal, never from an argument, which every user of the
//! machine could read. Flags and environment variables that name one kind of credentials replace
//! the profile's other kinds.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use logd_client_core::{Login, Mechanism, Tls};
use logd_client_tools::properties::ClientCredentials;

use crate::failure::Failure;
use crate::password;
use crate::profile::Profile;

/// The clap ID of `--user`. With the ID `user`, clap would silently fill a command's own field of
/// that name.
pub const USER: &str = "access-user";

#[derive(Clone, Debug, Default, Args)]
#[group(skip)]
pub struct Options {
    /// User name for SASL/SCRAM or PLAIN authentication
    #[arg(id = USER, long = "user", value_name = "NAME", env = "LOGCTL_USER", global = true)]
    user: Option<String>,
    /// Read the password from the first line of this file instead of prompting for it
    #[arg(long, value_name = "FILE", env = "LOGCTL_PASSWORD_FILE", global = true)]
    password_file: Option<PathBuf>,
    /// SASL mechanism (sasl.mechanism) [default: for a user, the strongest SCRAM that the broker offers]
    #[arg(
        id = "access-mechanism",
        long = "mechanism",
        value_name = "NAME",
        value_enum,
        ignore_case = true,
        global = true
    )]
    mechanism: Option<SaslMechanism>,
    /// Authenticate by OAUTHBEARER with the token in this file, which is read again for each login
    #[arg(id = "access-token-file", long = "token-file", value_name = "FILE")]
    #[arg(env = "LOGCTL_TOKEN_FILE", global = true)]
    token_file: Option<PathBuf>,
    /// Authenticate by OAUTHBEARER with tokens from this endpoint (client credentials grant)
    #[arg(long, value_name = "URL", global = true)]
    oauth_token_url: Option<String>,
    /// Client id for --oauth-token-url
    #[arg(long, value_name = "ID", global = true)]
    oauth_client_id: Option<String>,
    /// Read the client secret from the first line of this file
    #[arg(long, value_name = "FILE", global = true)]
    oauth_client_secret_file: Option<PathBuf>,
    /// Scopes to request, separated by spaces
    #[arg(long, value_name = "SCOPE", global = true)]
    oauth_scope: Option<String>,
    /// CA certificates for --oauth-token-url [default: the system's]
    #[arg(long, value_name = "FILE", global = true)]
    oauth_ca_file: Option<PathBuf>,
    /// Allow sending a password, token or client secret unencrypted
    #[arg(long, global = true)]
    cleartext_without_tls: bool,
}

/// As brokers and other clients write them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum SaslMechanism {
    #[value(name = "SCRAM-SHA-256")]
    ScramSha256,
    #[value(name = "SCRAM-SHA-512")]
    ScramSha512,
    #[value(name = "PLAIN")]
    Plain,
    #[value(name = "OAUTHBEARER")]
    OAuthBearer,
}

enum Source<'a> {
    User(&'a str),
    TokenFile(&'a Path),
    TokenUrl(&'a str),
}

impl<'a> Source<'a> {
    fn at_most_one(
        user: Option<&'a str>,
        token_file: Option<&'a Path>,
        token_url: Option<&'a str>,
    ) -> Result<Option<Self>, Failure> {
        match (user, token_file, token_url) {
            (None, None, None) => Ok(None),
            (Some(user), None, None) => Ok(Some(Self::User(user))),
            (None, Some(file), None) => Ok(Some(Self::TokenFile(file))),
            (None, None, Some(url)) => Ok(Some(Self::TokenUrl(url))),
            _ => Err(
                Failure::usage("give only one of --user, --token-file and --oauth-token-url")
                    .hint("LOGCTL_USER, LOGCTL_TOKEN_FILE and the profile also set them"),
            ),
        }
    }
}

impl Options {
    /// Reads the files, and asks for the password if no file has it. `None`: neither flags nor profile name credentials.
    pub fn login(&self, profile: &Profile) -> Result<Option<Login>, Failure> {
        let flags = Source::at_most_one(
            self.user.as_deref(),
            self.token_file.as_deref(),
            self.oauth_token_url.as_deref(),
        )?;
        let source = match flags {
            Some(source) => Some(source),
            None => Source::at_most_one(
                profile.user.as_deref(),
                profile.token_file.as_deref(),
                profile.oauth.token_url.as_deref(),
            )?,
        };
        let names_client = self.oauth_client_id.is_some()
            || self.oauth_client_secret_file.is_some()
            || self.oauth_scope.is_some()
            || self.oauth_ca_file.is_some();
        if names_client && !matches!(source, Some(Source::TokenUrl(_))) {
            return Err(Failure::usage("the --oauth-* flags need --oauth-token-url"));
        }
        let cleartext = self.allows_cleartext(profile);
        let login = match (source, self.mechanism) {
            (Some(Source::User(user)), _) => self.password_login(user, profile)?,
            (None, Some(SaslMechanism::OAuthBearer)) => return Err(needs_token()),
            (None, Some(SaslMechanism::Plain)) => return Err(needs_user()),
            (None, _) => return Ok(None),
            (Some(Source::TokenFile(file)), None | Some(SaslMechanism::OAuthBearer)) => {
                token_file_login(file)?
            }
            (Some(Source::TokenUrl(url)), None | Some(SaslMechanism::OAuthBearer)) => {
                self.client(url, profile, cleartext)?.into_login()?
            }
            (Some(_), Some(_)) => return Err(needs_user()),
        };
        Ok(Some(login.cleartext_without_tls(cleartext)))
    }

    pub(crate) fn allows_cleartext(&self, profile: &Profile) -> bool {
        self.cleartext_without_tls || profile.cleartext_without_tls
    }

    fn password_login(&self, user: &str, profile: &Profile) -> Result<Login, Failure> {
        let mechanism = match (self.mechanism, &profile.mechanism) {
            (None, Some(name)) => Some(SaslMechanism::from_str(name, true).map_err(|_| {
                Failure::usage(format!("the profile's mechanism {name:?} is unknown"))
                    .hint("write SCRAM-SHA-256, SCRAM-SHA-512 or PLAIN")
            })?),
            (mechanism, _) => mechanism,
        };
        // The profile's password file applies only to the profile's user.
        let profile_file = profile.password_file.as_ref();
        let profile_file = profile_file.filter(|_| profile.user.as_deref() == Some(user));
        let password = || match self.password_file.as_ref().or(profile_file) {
            Some(file) => password::from_file(file),
            None => password::prompt(user, "--password-file or LOGCTL_PASSWORD_FILE"),
        };
        let scram = || password().map(|password| Login::new(user, password));
        match mechanism {
            None => scram(),
            Some(SaslMechanism::ScramSha256) => Ok(scram()?.mechanism(Mechanism::Sha256)),
            Some(SaslMechanism::ScramSha512) => Ok(scram()?.mechanism(Mechanism::Sha512)),
            Some(SaslMechanism::Plain) => Ok(Login::plain(user, password()?)),
            Some(SaslMechanism::OAuthBearer) => Err(needs_token()),
        }
    }

    fn client(
        &self,
        url: &str,
        profile: &Profile,
        allow_http: bool,
    ) -> Result<ClientCredentials, Failure> {
        // The profile's secret goes only to the profile's endpoint.
        let saved = Some(&profile.oauth).filter(|saved| saved.token_url.as_deref() == Some(url));
        let saved = saved.cloned().unwrap_or_default();
        let id = self.oauth_client_id.clone().or(saved.client_id);
        let secret_file = self.oauth_client_secret_file.clone();
        let Some((client_id, secret_file)) = id.zip(secret_file.or(saved.client_secret_file))
        else {
            return Err(Failure::usage(
                "--oauth-token-url needs --oauth-client-id and --oauth-client-secret-file",
            ));
        };
        let tls = self.oauth_ca_file.clone().or(saved.ca_file).map(Tls::read);
        let tls = tls.transpose();
        Ok(ClientCredentials {
            token_url: url.to_owned(),
            client_id,
            client_secret: password::from_file(&secret_file)?,
            scope: self.oauth_scope.clone().or(saved.scope),
            tls: tls.map_err(|error| Failure::usage(format!("--oauth-ca-file: {error}")))?,
            parse_json: |json| serde_json::from_slice(json).ok(),
            ca_setting: "--oauth-ca-file",
            allow_http,
        })
    }
}

fn needs_user() -> Failure {
    Failure::usage("SCRAM and PLAIN need --user, and take no token")
}

fn needs_token() -> Failure {
    Failure::usage("OAUTHBEARER needs --token-file or --oauth-token-url, and takes no --user")
}

fn token_file_login(file: &Path) -> Result<Login, Failure> {
    let name = format!("token file {}", file.display());
    let first = logd_text::read_text(file).map_err(|error| Failure::io(&name, &error))?;
    // A pipe, as from `<(command)`, can be read only once.
    if !file.is_file() {
        return Ok(Login::token(&first));
    }
    let file = file.to_owned();
    Ok(Login::token_provider(move || {
        let token = logd_text::read_text(&file);
        std::future::ready(token.map_err(|error| format!("{name}: {error}")))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profile::OAuthProfile;

    fn error_message(options: &Options, profile: &Profile) -> String {
        match options.login(profile).unwrap_err() {
            Failure::Reported { message, .. } => message,
            Failure::ClosedPipe => panic!("no message"),
        }
    }

    #[test]
    fn a_profiles_password_is_not_tried_for_another_user() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("password");
        std::fs::write(&file, "secret\nnotes\n").unwrap();
        let profile = Profile {
            user: Some("ann".to_owned()),
            password_file: Some(file),
            mechanism: Some("plain".to_owned()),
            ..Profile::default()
        };
        let login = format!("{:?}", Options::default().login(&profile).unwrap());
        assert!(login.contains("ann") && login.contains("PLAIN"), "{login}");
        let options = Options {
            user: Some("bob".to_owned()),
            password_file: Some(folder.path().join("bobs")),
            ..Options::default()
        };
        assert!(error_message(&options, &profile).contains("bobs"));
    }

    #[test]
    fn a_profiles_client_secret_is_not_sent_to_another_endpoint() {
        let profile = Profile {
            oauth: OAuthProfile {
                token_url: Some("https://idp.example/token".to_owned()),
                client_id: Some("app".to_owned()),
                client_secret_file: Some("absent".into()),
                ..OAuthProfile::default()
            },
            ..Profile::default()
        };
        assert!(error_message(&Options::default(), &profile).contains("absent"));
        let options = Options {
            oauth_token_url: Some("https://other.example/token".to_owned()),
            ..Options::default()
        };
        assert!(error_message(&options, &profile).contains("needs --oauth-client-id"));
    }
}
