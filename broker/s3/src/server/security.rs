//! Authenticates, authorizes and meters S3 requests, always by the broker's latest metadata and settings.

use crate::access::{Connection, Direction, Permission, Requester, Secrets};
use crate::store::StoreError;
use logd_base::access::{
    AccessKeyError, AccessKeys, CONSUMED, MasterSecret, Namespace, Operation, PRODUCED, Principal,
};
use logd_base::config::live::DynamicConfig;
use logd_base::config::start::ListenerSecurity;
use logd_base::login::{Access, ConnectionFacts, LoginService, PortKind, Refusal};
use logd_base::metrics::S3Metrics;
use logd_cluster::View;
use logd_network::authorizer::{self, Authorizer};
use logd_network::http::Client;
use logd_network::{ClientRegistration, ConnectionPermit, ProtocolQuotas, SharedLimits};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

/// The listener's name, and the client id of all its clients, since S3 has none.
pub const LISTENER: &str = "s3";

pub struct SecurityParts {
    pub authorizer: Arc<Authorizer>,
    pub settings: DynamicConfig,
    pub logins: Arc<LoginService>,
    pub master_secret: MasterSecret,
    /// Shared with the other listeners.
    pub limits: SharedLimits,
    pub quotas: ProtocolQuotas,
}

pub(super) struct S3Security {
    pub parts: SecurityParts,
    pub metrics: S3Metrics,
    metadata: View,
}

impl S3Security {
    pub fn new(parts: SecurityParts) -> Self {
        Self {
            metadata: parts.authorizer.metadata(),
            metrics: S3Metrics::register(),
            parts,
        }
    }

    fn keys(&self) -> Arc<AccessKeys> {
        self.metadata.borrow().access_keys.clone()
    }

    pub fn terms(&self) -> ListenerSecurity {
        let settings = self.parts.settings.snapshot();
        let listener = settings.config.s3.listener.as_ref();
        listener.map_or(ListenerSecurity::OPEN, |listener| listener.terms.clone())
    }

    pub fn check_master_secret(&self) -> Result<(), AccessKeyError> {
        let fingerprint = self.parts.master_secret.fingerprint();
        self.keys().check_fingerprint(fingerprint)
    }
}

impl Secrets for S3Security {
    fn secret_of(&self, id: &str) -> Option<String> {
        let (keys, master) = (self.keys(), &self.parts.master_secret);
        keys.check_fingerprint(master.fingerprint()).ok()?;
        Some(master.secret_of(id, keys.get(id)?))
    }
}

pub(super) struct S3Connection {
    security: Arc<S3Security>,
    pub client: Client,
    facts: ConnectionFacts,
    registration: Mutex<ClientRegistration>,
    _permit: ConnectionPermit,
}

impl S3Connection {
    pub fn new(security: Arc<S3Security>, client: Client, permit: ConnectionPermit) -> Self {
        let clients = security.parts.limits.clients();
        let registration = clients.register(client.address.ip(), LISTENER.into(), client.encrypted);
        security.metrics.connection_opened();
        let (logins, certificate) = (&security.parts.logins, client.certificate.as_deref());
        Self {
            facts: logins.connection_facts(client.address.ip(), client.encrypted, certificate),
            security,
            client,
            registration: Mutex::new(registration),
            _permit: permit,
        }
    }

    /// By the current settings.
    pub fn access(&self) -> Result<Access, Refusal> {
        PortKind::S3.decide(&self.security.terms(), &self.facts)
    }
}

impl Drop for S3Connection {
    fn drop(&mut self) {
        self.security.metrics.connection_closed();
    }
}

impl Connection for S3Connection {
    fn is_encrypted(&self) -> bool {
        self.client.encrypted
    }

    fn requester(
        &self,
        access_key_id: Option<&str>,
        operation: &'static str,
    ) -> Option<Arc<dyn Requester>> {
        let principal = match access_key_id {
            Some(id) => Principal::user(&self.security.keys().get(id)?.user),
            None if self.access() == Ok(Access::Anonymous) => Principal::anonymous(),
            None => return None,
        };
        self.registration.lock().identify(&principal, LISTENER);
        Some(Arc::new(S3Requester {
            security: self.security.clone(),
            principal,
            access_key_id: access_key_id.map(str::to_owned),
            peer: self.client.address,
            operation,
        }))
    }
}

struct S3Requester {
    security: Arc<S3Security>,
    principal: Principal,
    access_key_id: Option<String>,
    peer: SocketAddr,
    operation: &'static str,
}

impl S3Requester {
    /// The audit log has the key's id as the client id, so that a leaked key can be traced.
    fn audited(&self) -> authorizer::Requester<'_> {
        authorizer::Requester {
            principal: &self.principal,
            peer: self.peer,
            listener: LISTENER,
            client_id: self.access_key_id.as_deref().unwrap_or_default(),
            api: self.operation,
        }
    }
}

impl Requester for S3Requester {
    fn user(&self) -> &str {
        self.principal.name()
    }

    fn authorize(&self, permission: Permission, bucket: &str) -> bool {
        let operation = match permission {
            Permission::Read => Operation::Read,
            Permission::Write => Operation::Write,
            Permission::Create => Operation::Create,
            Permission::Delete => Operation::Delete,
            Permission::Describe => Operation::Describe,
        };
        let authorizer = &self.security.parts.authorizer;
        authorizer.authorize_path(self.audited(), operation, Namespace::BUCKET, bucket)
    }

    fn can_see(&self, bucket: &str) -> bool {
        let (authorizer, asker) = (&self.security.parts.authorizer, self.audited().asker());
        authorizer.permits_path(asker, Operation::Describe, Namespace::BUCKET, bucket)
    }

    fn is_revoked(&self) -> bool {
        let id = self.access_key_id.as_deref();
        id.is_some_and(|id| self.security.keys().get(id).is_none())
    }

    fn charge(&self, direction: Direction, bytes: usize) -> Duration {
        let quota = match direction {
            Direction::Upload => {
                self.security.metrics.received(bytes);
                PRODUCED
            }
            Direction::Download => {
                self.security.metrics.sent(bytes);
                CONSUMED
            }
        };
        self.security
            .parts
            .quotas
            .charge(&self.principal, quota, bytes)
    }

    fn audit_change(&self, change: &str) {
        self.audited().audit_change(change);
    }

    fn download_aborted(&self, error: &StoreError) {
        self.security.metrics.download_aborted();
        warn!(peer = %self.peer, %error, "an S3 download was cut off");
    }
}
