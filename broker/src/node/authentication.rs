//! Startup steps of authentication: the login service that all ports share, and the first users of a new cluster.

use super::StartError;
use crate::cluster::{AlterAccessError, Cluster};
use crate::config::start::{Config, FirstUsers};
use crate::login::{FirstUserList, FirstUsersError, LoginService, TokenVerifier, Verifiers};
use crate::tasks::TaskSupervisor;
use std::sync::Arc;
use tracing::{info, warn};

/// Each attempt waits several seconds for the controller.
const PROPOSAL_ATTEMPTS: usize = 3;

#[cfg(not(feature = "kerberos"))]
const WITHOUT_KERBEROS: &str = "kerberos.keytab_file is set, but this logd was built without the cargo feature `kerberos`; unset it, or use a default build";

pub(super) fn login_service(
    config: &Config,
    tasks: &mut TaskSupervisor,
) -> Result<Arc<LoginService>, StartError> {
    let tokens = config.oauth.as_ref().map(TokenVerifier::new).transpose()?;
    let tokens = tokens.map(|(verifier, refresher)| {
        tasks.spawn_critical("oauth-keys", refresher.run());
        Arc::new(verifier)
    });
    let verifiers = Verifiers {
        tokens,
        kerberos: match &config.kerberos {
            #[cfg(feature = "kerberos")]
            Some(kerberos) => Some(super::kerberos::start(config, kerberos, tasks)?),
            #[cfg(not(feature = "kerberos"))]
            Some(_) => return Err(StartError::Kerberos(WITHOUT_KERBEROS.into())),
            None => None,
        },
        ..Verifiers::default()
    };
    let rules = config.auth.certificate_rules.clone();
    Ok(Arc::new(LoginService::new(rules, verifiers)))
}

/// Every broker proposes its first users before it serves clients, and the metadata takes only the first proposal. So it
/// does not matter which broker founded the cluster, or whether that one crashed afterwards.
pub(super) async fn create_first_users(
    config: &FirstUsers,
    cluster: &Cluster,
) -> Result<(), StartError> {
    if config.is_empty() {
        return Ok(());
    }
    // The file is not even read later on, so it can be deleted.
    if cluster.view().accepts_first_users() {
        let config = config.clone();
        let derive = move || {
            let list = FirstUserList::read(&config)?;
            Ok::<_, FirstUsersError>((list.names(), list.credentials()?))
        };
        let (users, credentials) = tokio::task::spawn_blocking(derive).await??;
        for attempt in 1..=PROPOSAL_ATTEMPTS {
            match cluster.access.create_first_users(credentials.clone()).await {
                Ok(true) => {
                    info!(?users, "created the cluster's first users");
                    return Ok(());
                }
                Ok(false) => break,
                Err(error @ AlterAccessError::Unavailable(_)) if attempt < PROPOSAL_ATTEMPTS => {
                    warn!(%error, "the first users are not created yet; retrying");
                }
                Err(error) => return Err(StartError::FirstUsersRefused(error)),
            }
        }
    }
    if config.file.is_some() {
        info!(
            "ignoring auth.first_user_file: the cluster is not new; manage its users with `logctl user`"
        );
    }
    Ok(())
}

/// Checks the files that authentication needs, for `config check`. Returns warnings.
///
/// # Errors
/// If a file or a stored principal would stop the start.
pub fn check_authentication(config: &Config) -> Result<Vec<String>, StartError> {
    config.oauth.as_ref().map(TokenVerifier::new).transpose()?;
    let mut warnings = match &config.kerberos {
        #[cfg(feature = "kerberos")]
        Some(kerberos) => super::kerberos::check(config, kerberos)?,
        #[cfg(not(feature = "kerberos"))]
        Some(_) => return Err(StartError::Kerberos(WITHOUT_KERBEROS.into())),
        None => Vec::new(),
    };
    check_secret_files(config)?;
    // `config check` warns of a data directory that it cannot read.
    if let Ok((state, _)) = super::stored_config::stored_state(config) {
        super::principals::check_stored(config, &state)?;
    }
    warnings.extend(super::jaas_users::check(config)?);
    match FirstUserList::read(&config.first_users) {
        Ok(_) => Ok(warnings),
        Err(error @ FirstUsersError::Read { .. }) => {
            warnings.push(format!("{error}; a new cluster would not start"));
            Ok(warnings)
        }
        Err(error) => Err(error.into()),
    }
}

/// A file that cannot be opened passes: settings are often checked on another machine.
fn check_secret_files(config: &Config) -> Result<(), StartError> {
    for (setting, path) in [
        ("admin.token_file", &config.admin.token_file),
        ("remote.credentials_file", &config.remote.credentials_file),
    ] {
        if let Some(path) = path
            && let Ok(text) = logd_text::Text::open(path)
            && let Err(source) = text.checked()
        {
            let path = path.clone();
            return Err(StartError::Encoding {
                setting,
                path,
                source,
            });
        }
    }
    Ok(())
}
