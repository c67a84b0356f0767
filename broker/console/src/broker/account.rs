//! A viewer of the console, and the cluster as that viewer may use it.

use crate::{Account, BackendError, Gateway, ObjectPage, ObjectQuery, Reply};
use logd_base::access::{
    Acl, Asker, Kind, Operation, Pattern, Permission, Principal, Resource, Rules,
};
use logd_base::config::live::DynamicConfig;
use logd_base::config::start::{ClientCertificates, Config};
use logd_base::login::{
    Access, CertificateOwner, ConnectionFacts, LoginService, PortKind, certificate_principal,
    console_policy,
};
use logd_base::tls::Subject;
use logd_client_core::{ClientBuilder, coordination};
use logd_cluster::Cluster;
use logd_network::authorizer::{Authorizer, Requester};
use logd_proto::rpc::backup::backup_server::Backup;
use logd_proto::rpc::mirror::mirror_server::Mirror;
use logd_proto::scram::{Keys, Mechanism};
use logd_service::{ClientFactory, OperatorApi};
use logd_zookeeper::server::{Credentials, Port};
use std::net::SocketAddr;
use std::sync::Arc;

const SERVICE: &str = "console";

/// Names the console in the audit log, as its internal Kafka connections do.
pub(super) const LISTENER: &str = "logd:console";

/// The parts of the broker that the console uses.
pub struct ConsoleParts {
    pub cluster: Arc<Cluster>,
    pub settings: DynamicConfig,
    pub authorizer: Arc<Authorizer>,
    pub logins: Arc<LoginService>,
    pub operator: Arc<dyn OperatorApi>,
    pub clients: ClientFactory,
    /// `None` unless `zookeeper.listen` is set.
    pub tree: Option<Arc<Port>>,
    /// `None` unless `remote.url` is set.
    pub backup: Option<Arc<dyn Backup>>,
    /// `None` unless `mirror.config_dir` is set.
    pub mirror: Option<Arc<dyn Mirror>>,
    /// `None` unless `schema_registry.listen` is set.
    #[cfg(feature = "registry")]
    pub registry: Option<logd_registry::LocalRegistry>,
    /// The broker's runtime, which serves the connections to the tree.
    pub runtime: tokio::runtime::Handle,
    #[cfg(feature = "s3")]
    pub s3_admin: Arc<dyn logd_proto::rpc::s3::s3_admin_server::S3Admin>,
    #[cfg(feature = "s3")]
    pub objects: Arc<dyn logd_s3::store::ObjectStore>,
}

/// How a viewer has proved its principal.
pub enum Credential {
    Anonymous,
    Certificate(Subject),
    /// The keys that the password matched.
    Password(Mechanism, Keys),
}

pub(super) fn password_mechanisms(config: &Config) -> Vec<Mechanism> {
    console_policy(config).password_mechanisms()
}

pub(super) fn accepts_certificates(config: &Config) -> bool {
    console_policy(config).client_certificates != ClientCertificates::None
}

/// What a viewer gets without a password. The admin port has applied `admin.tls` before.
fn access(config: &Config, owner: Option<Principal>) -> Option<Access> {
    let facts = ConnectionFacts {
        certificate: owner.map(CertificateOwner::Mapped),
        ..ConnectionFacts::default()
    };
    PortKind::Console
        .decide(&console_policy(config), &facts)
        .ok()
}

pub(super) fn certificate_owner(config: &Config, subject: &Subject) -> Option<Principal> {
    match access(config, certificate_principal(config, subject))? {
        Access::Certified(owner) => Some(owner),
        Access::Anonymous | Access::CredentialsRequired => None,
    }
}

pub(super) struct ConsoleAccount {
    pub parts: Arc<ConsoleParts>,
    pub principal: Principal,
    pub credential: Credential,
}

impl Account for ConsoleAccount {
    fn principal(&self) -> &str {
        self.principal.as_str()
    }

    fn is_valid(&self) -> bool {
        let settings = self.parts.settings.snapshot();
        let config = &settings.config;
        match &self.credential {
            Credential::Anonymous => access(config, None) == Some(Access::Anonymous),
            Credential::Certificate(subject) => {
                certificate_owner(config, subject).as_ref() == Some(&self.principal)
            }
            Credential::Password(mechanism, keys) => {
                let users = &self.parts.cluster.view().users;
                password_mechanisms(config).contains(mechanism)
                    && users.keys(self.principal.name(), *mechanism).as_ref() == Some(keys)
            }
        }
    }

    fn at(self: Arc<Self>, address: SocketAddr) -> Arc<dyn Gateway> {
        Arc::new(ConsoleGateway {
            account: self,
            address,
        })
    }
}

struct ConsoleGateway {
    account: Arc<ConsoleAccount>,
    address: SocketAddr,
}

impl ConsoleGateway {
    fn requester(&self, api: &'static str) -> Requester<'_> {
        Requester {
            principal: &self.account.principal,
            peer: self.address,
            listener: LISTENER,
            client_id: "logd-console",
            api,
        }
    }

    fn denied(&self, permission: &str) -> BackendError {
        let principal = &self.account.principal;
        BackendError::Denied(format!("{principal} needs the permission {permission}"))
    }
}

impl Gateway for ConsoleGateway {
    fn client(&self) -> ClientBuilder {
        let principal = self.account.principal.clone();
        (self.account.parts.clients)(SERVICE, principal, self.address)
    }

    fn tree(&self) -> Result<coordination::SessionBuilder, BackendError> {
        let account = &self.account;
        let disabled = || BackendError::NotFound("this broker has no zookeeper.listen".into());
        let port = account.parts.tree.as_ref().ok_or_else(disabled)?;
        let viewer = Credentials::of_console(account.principal.clone(), self.address);
        let credentials = match &account.credential {
            Credential::Anonymous => viewer,
            Credential::Certificate(subject) => viewer.with_certificate(subject.name.clone()),
            Credential::Password(mechanism, _) => {
                viewer.with_password(*mechanism, account.parts.cluster.view().applied)
            }
        };
        let dialer = port.dialer(credentials, account.parts.runtime.clone());
        Ok(coordination::Session::builder(["the tree"]).dialer(dialer))
    }

    fn permits(
        &self,
        operation: logd_client_core::Operation,
        kind: logd_client_core::ResourceKind,
        name: &str,
    ) -> bool {
        let (Some(operation), Some(kind)) = (
            Operation::from_code(operation as i8),
            Kind::from_code(kind as i8),
        ) else {
            return false;
        };
        let resource = match kind {
            Kind::Cluster => Resource::CLUSTER,
            _ => Resource { kind, name },
        };
        let asker = Asker {
            principal: &self.account.principal,
            host: self.address.ip(),
        };
        let authorizer = &self.account.parts.authorizer;
        authorizer.permits(asker, operation, resource)
    }

    /// Decides by the rules even while they are not enforced, because they may be later.
    fn would_lose_administration(&self, acl: &logd_client_core::Acl, is_added: bool) -> bool {
        let (Some(Kind::Cluster), Some(operation)) = (
            Kind::from_code(acl.kind as i8),
            Operation::from_code(acl.operation as i8),
        ) else {
            return false;
        };
        let changed = Acl {
            kind: Kind::Cluster,
            name: acl.name.clone(),
            pattern: if acl.is_prefix {
                Pattern::Prefixed
            } else {
                Pattern::Literal
            },
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation,
            permission: if acl.allowed {
                Permission::Allow
            } else {
                Permission::Deny
            },
        };
        let parts = &self.account.parts;
        let (view, settings) = (parts.cluster.view(), parts.settings.snapshot());
        let mut after = Rules::clone(&view.acls);
        match is_added {
            true => after.insert(changed),
            false => after.remove(&changed),
        };
        let asker = Asker {
            principal: &self.account.principal,
            host: self.address.ip(),
        };
        let allows = |rules: &Rules, operation| {
            rules
                .decide(
                    &settings.config.auth.policy,
                    asker,
                    operation,
                    Resource::CLUSTER,
                )
                .allowed
        };
        [Operation::Describe, Operation::Alter]
            .into_iter()
            .any(|operation| allows(&view.acls, operation) && !allows(&after, operation))
    }

    fn authorize_describe(&self, api: &'static str) -> Result<(), BackendError> {
        let needed = [(Operation::Describe, Resource::CLUSTER)];
        let authorizer = &self.account.parts.authorizer;
        match authorizer.authorize_any(self.requester(api), &needed) {
            true => Ok(()),
            false => Err(self.denied("Describe on the cluster")),
        }
    }

    #[cfg(feature = "registry")]
    fn schema_registry(&self) -> Option<Box<dyn crate::backend::LocalSchemaRegistry>> {
        Some(Box::new(super::registry::ViewerRegistry {
            registry: self.account.parts.registry.clone()?,
            principal: self.account.principal.clone(),
            address: self.address,
        }))
    }

    #[cfg(not(feature = "registry"))]
    fn schema_registry(&self) -> Option<Box<dyn crate::backend::LocalSchemaRegistry>> {
        None
    }

    #[cfg(feature = "s3")]
    fn objects(&self, query: ObjectQuery) -> Reply<'_, ObjectPage> {
        use logd_base::access::Namespace;
        use logd_s3::store::{ListQuery, StoreError};
        Box::pin(async move {
            let (parts, bucket) = (&self.account.parts, query.bucket.as_str());
            if !logd_s3::is_bucket_name(bucket) {
                return Err(BackendError::NotFound(StoreError::NoSuchBucket.to_string()));
            }
            let (requester, needed) = (self.requester("ListObjects"), Operation::Read);
            if !parts
                .authorizer
                .authorize_path(requester, needed, Namespace::BUCKET, bucket)
            {
                return Err(self.denied(&format!("{needed:?} on the bucket {bucket}")));
            }
            let listing = ListQuery {
                prefix: query.prefix,
                delimiter: query.delimiter,
                after: query.after,
                limit: query.limit,
            };
            let page = parts.objects.list(bucket, listing).await;
            let page = page.map_err(|error| match error {
                StoreError::NoSuchBucket => BackendError::NotFound(error.to_string()),
                _ => BackendError::Unavailable(error.to_string()),
            })?;
            let objects = page.entries.into_iter();
            let objects = objects.map(|object| crate::ObjectEntry {
                key: object.key,
                size: object.size,
                modified_ms: object.modified_ms,
                etag: object.etag,
            });
            Ok(ObjectPage {
                objects: objects.collect(),
                common_prefixes: page.common_prefixes,
                next: page.next,
            })
        })
    }

    #[cfg(not(feature = "s3"))]
    fn objects(&self, _: ObjectQuery) -> Reply<'_, ObjectPage> {
        without_s3()
    }
}

#[cfg(not(feature = "s3"))]
pub(super) fn without_s3<T>() -> Reply<'static, T> {
    let why = "this logd was built without the cargo feature `s3`";
    Box::pin(async move { Err(BackendError::NotFound(why.into())) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_base::config::start::RawConfig;

    #[test]
    fn certificates_log_in_only_if_a_listener_trusts_the_admin_ports_ca() {
        for (of_listener, expected) in [
            ("", true),
            ("cert_file = 'own.pem'", true),
            ("ca_file = 'partner.crt'", false),
            ("client_certificates = 'none'", false),
        ] {
            let text = format!(
                "tls = {{ cert_file = 'tls.crt', key_file = 'tls.key', ca_file = 'ca.crt' }}
                [[kafka.listeners]]
                name = 'only'
                addr = '127.0.0.1:9092'
                {of_listener}"
            );
            let config = Config::try_from(toml::from_str::<RawConfig>(&text).unwrap()).unwrap();
            assert_eq!(accepts_certificates(&config), expected, "{of_listener}");
        }
    }
}
