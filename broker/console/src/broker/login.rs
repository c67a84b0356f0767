//! Checks the passwords and certificates that are presented to the console.

use super::account::{
    ConsoleAccount, ConsoleParts, Credential, LISTENER, certificate_owner, password_mechanisms,
};
use crate::{Account, BackendError};
use logd_base::access::{Principal, shortened};
use logd_base::login::{LoginAttempt, PasswordError, PortKind};
use logd_base::tls::subject;
use std::net::SocketAddr;
use std::sync::Arc;

/// Values of the `mechanism` label of the login metric.
const BY_PASSWORD: &str = "console-password";
const BY_CERTIFICATE: &str = "console-x509";

pub(super) struct ConsoleAuthenticator {
    parts: Arc<ConsoleParts>,
}

type LoginResult = Result<Arc<dyn Account>, BackendError>;

impl ConsoleAuthenticator {
    pub fn new(parts: Arc<ConsoleParts>) -> Self {
        Self { parts }
    }

    pub fn anonymous(&self) -> Option<Arc<dyn Account>> {
        let account = self.account(Principal::anonymous(), Credential::Anonymous);
        account.is_valid().then_some(account)
    }

    pub async fn by_password(
        &self,
        user: String,
        password: String,
        peer: SocketAddr,
    ) -> LoginResult {
        if let Some(credential) = self.verify(&user, &password, peer).await? {
            return Ok(self.admit(Principal::user(&user), credential, peer, BY_PASSWORD));
        }
        let reason = format!(
            "{:?} did not log in: user or password is wrong",
            shortened(&user)
        );
        let delay = self.parts.settings.snapshot().config.auth.failure_delay;
        self.parts
            .logins
            .rejected(attempt(peer, BY_PASSWORD), &reason, delay)
            .await;
        Err(BackendError::Denied(
            "The user or password is wrong.".into(),
        ))
    }

    pub fn by_certificate(&self, certificate: &[u8], peer: SocketAddr) -> LoginResult {
        let settings = self.parts.settings.snapshot();
        let with_owner = |subject| Some((certificate_owner(&settings.config, &subject)?, subject));
        let Some((owner, subject)) = subject(certificate).and_then(with_owner) else {
            let reason = "no listener accepts certificates, or no rule of auth.certificate_rules fits this one";
            self.parts
                .logins
                .refused(attempt(peer, BY_CERTIFICATE), reason);
            return Err(BackendError::Denied(format!(
                "The certificate cannot log in: {reason}."
            )));
        };
        Ok(self.admit(
            owner,
            Credential::Certificate(subject),
            peer,
            BY_CERTIFICATE,
        ))
    }

    async fn verify(
        &self,
        user: &str,
        password: &str,
        peer: SocketAddr,
    ) -> Result<Option<Credential>, BackendError> {
        let users = self.parts.cluster.view().users.clone();
        let mechanisms = password_mechanisms(&self.parts.settings.snapshot().config);
        let (logins, credentials) = (&self.parts.logins, (user, password.as_bytes()));
        let checked = logins.verify_password(&users, credentials, &mechanisms, peer.ip());
        match checked.await {
            Ok(mechanism) => {
                let keys = users.keys(user, mechanism);
                Ok(keys.map(|keys| Credential::Password(mechanism, keys)))
            }
            Err(PasswordError::Wrong) => Ok(None),
            Err(PasswordError::Overloaded) => {
                logins.unavailable(attempt(peer, BY_PASSWORD));
                let why = "Too many passwords are waiting to be checked. Try again.";
                Err(BackendError::Unavailable(why.into()))
            }
        }
    }

    fn admit(
        &self,
        principal: Principal,
        credential: Credential,
        peer: SocketAddr,
        mechanism: &str,
    ) -> Arc<dyn Account> {
        self.parts
            .logins
            .succeeded(attempt(peer, mechanism), &principal);
        self.account(principal, credential)
    }

    fn account(&self, principal: Principal, credential: Credential) -> Arc<dyn Account> {
        Arc::new(ConsoleAccount {
            parts: self.parts.clone(),
            principal,
            credential,
        })
    }
}

fn attempt(peer: SocketAddr, mechanism: &str) -> LoginAttempt<'_> {
    LoginAttempt {
        port: PortKind::Console,
        listener: LISTENER,
        peer,
        mechanism,
    }
}
