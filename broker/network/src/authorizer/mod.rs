//! Authorization for every protocol that a broker serves: applies the current ACLs, super users and `auth.acls`, and
//! audits denials and changes.
//!
//! Methods named `authorize*` are for a resource that the client asked for, and record a denial. Methods named
//! `permits*` are for filtering, and record nothing. Each call reads this broker's latest metadata and settings.
//! The decision itself is in `access`; the permission that a request needs is up to its protocol.

mod denials;

pub use denials::Denial;

use denials::{DeniedAccess, RecentDenials};
use logd_base::access::{
    AUDIT, Asker, Decision, Kind, Namespace, Operation, Policy, Principal, Resource, Rules, Why,
    shortened,
};
use logd_base::config::live::DynamicConfig;
use logd_base::config::start::Acls;
use logd_base::metrics;
use logd_cluster::View;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;
use tracing::info;

/// The sender of a request, as the audit log names it.
#[derive(Debug, Clone, Copy)]
pub struct Requester<'a> {
    pub principal: &'a Principal,
    pub peer: SocketAddr,
    pub listener: &'a str,
    pub client_id: &'a str,
    /// The kind of request. It is a metric label, so it must not come from the client.
    pub api: &'static str,
}

/// Writes an audit line that begins with the requester.
macro_rules! audit {
    ($requester:expr, $($fields:tt)+) => {
        info!(
            target: AUDIT,
            principal = shortened($requester.principal.as_str()),
            client_id = shortened($requester.client_id),
            peer = %$requester.peer,
            listener = %$requester.listener,
            api = $requester.api,
            $($fields)+
        )
    };
}

impl<'a> Requester<'a> {
    /// The part that ACLs match.
    pub fn asker(self) -> Asker<'a> {
        Asker {
            principal: self.principal,
            host: self.peer.ip(),
        }
    }

    /// Audits a change. `change` must not contain secrets, such as the values of settings.
    pub fn audit_change(self, change: &str) {
        audit!(self, change, "changed");
    }
}

/// One per broker.
#[derive(Debug)]
pub struct Authorizer {
    metadata: View,
    settings: DynamicConfig,
    denials: Arc<RecentDenials>,
    /// `auth.acls = "auto"` means on, whatever listeners this broker has.
    enforces_auto: bool,
}

impl Authorizer {
    pub fn new(metadata: View, settings: DynamicConfig) -> Self {
        Self {
            metadata,
            settings,
            denials: Arc::default(),
            enforces_auto: false,
        }
    }

    /// The authorizer for clients that a broker which enforces ACLs has relayed to this one. That broker's listeners decide
    /// what `auto` means for them.
    #[must_use]
    pub fn enforcing_auto(&self) -> Self {
        Self {
            metadata: self.metadata.clone(),
            settings: self.settings.clone(),
            denials: self.denials.clone(),
            enforces_auto: true,
        }
    }

    /// The metadata that decisions are based on, for waiting until users or ACLs change.
    pub fn metadata(&self) -> View {
        self.metadata.clone()
    }

    /// The current value of `auth.acls`.
    pub fn mode(&self) -> Acls {
        let auth = &self.settings.snapshot().config.auth;
        match self.enforces_auto && auth.acls_is_auto {
            true => Acls::On,
            false => auth.acls,
        }
    }

    /// Resolves when `auth.acls` is `auto`, and means something other than `known` on this broker.
    pub async fn auto_mode_changed(&self, known: Acls) {
        let mut settings = self.settings.watch();
        let changed =
            settings.wait_for(|now| now.config.auth.acls_is_auto && now.config.auth.acls != known);
        let is_stopping = changed.await.is_err();
        if is_stopping {
            std::future::pending::<()>().await;
        }
    }

    /// Whether the principal is listed in `auth.super_users`, whatever the mode.
    pub fn is_super_user(&self, principal: &Principal) -> bool {
        let settings = self.settings.snapshot();
        settings.config.auth.policy.is_super_user(principal)
    }

    /// Whether the principal may do what no ACL can grant: a super user, or anybody while ACLs are not enforced.
    pub fn is_unrestricted(&self, principal: &Principal) -> bool {
        self.mode() != Acls::On || self.is_super_user(principal)
    }

    /// Whether the requester has one of these permissions. A denial names the last, so put the narrowest there.
    pub fn authorize_any(
        &self,
        requester: Requester<'_>,
        alternatives: &[(Operation, Resource<'_>)],
    ) -> bool {
        let mode = self.mode();
        if mode == Acls::Off {
            return true;
        }
        let mut denied = None;
        for &(operation, resource) in alternatives {
            let decision = self.decide(requester.asker(), operation, resource);
            if decision.allowed {
                return true;
            }
            denied = Some((operation, resource, decision));
        }
        if let Some((operation, resource, decision)) = denied {
            self.record_denial(requester, operation, resource, Some(&decision.why), mode);
        }
        mode == Acls::Log
    }

    pub fn permits(&self, asker: Asker<'_>, operation: Operation, resource: Resource<'_>) -> bool {
        self.mode() != Acls::On || self.decide(asker, operation, resource).allowed
    }

    /// Whether the operation is permitted on at least one resource of this kind.
    pub fn permits_some(&self, asker: Asker<'_>, operation: Operation, kind: Kind) -> bool {
        self.mode() != Acls::On
            || self.with_rules(|rules, policy| rules.decide_any(policy, asker, operation, kind))
    }

    /// Authorizes an operation that is reserved for super users, whatever the mode.
    pub fn authorize_super_user(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let allowed = self.is_super_user(requester.principal);
        if !allowed {
            self.record_denial(requester, operation, resource, None, Acls::On);
        }
        allowed
    }

    /// Authorizes an operation on a path in a namespace.
    pub fn authorize_path(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        namespace: Namespace,
        path: &str,
    ) -> bool {
        let mode = self.mode();
        if mode == Acls::Off {
            return true;
        }
        let decision = self.decide_path(requester.asker(), operation, namespace, path);
        if !decision.allowed {
            let name = namespace.resource_name(path);
            self.record_denial(
                requester,
                operation,
                Resource::topic(&name),
                Some(&decision.why),
                mode,
            );
        }
        decision.allowed || mode == Acls::Log
    }

    pub fn permits_path(
        &self,
        asker: Asker<'_>,
        operation: Operation,
        namespace: Namespace,
        path: &str,
    ) -> bool {
        self.mode() != Acls::On || self.decide_path(asker, operation, namespace, path).allowed
    }

    /// See [`Rules::is_path_visible`]. False also if ACLs are only logged, so that the caller goes on to
    /// [`Authorizer::authorize_path`], which records the denial.
    pub fn is_path_visible(&self, asker: Asker<'_>, namespace: Namespace, path: &str) -> bool {
        self.mode() == Acls::Off
            || self
                .with_rules(|rules, policy| rules.is_path_visible(policy, asker, namespace, path))
    }

    /// Recent denials that are still in effect and that a change of ACLs can lift.
    pub fn denials(&self) -> Vec<Denial> {
        let mut denials = self.denials.snapshot();
        denials.retain(
            |Denial {
                 access, address, ..
             }| {
                let asker = Asker {
                    principal: &access.principal,
                    host: *address,
                };
                let resource = Resource {
                    kind: access.kind,
                    name: &access.name,
                };
                let decision = match Namespace::split(resource) {
                    Some((namespace, path)) => {
                        self.decide_path(asker, access.operation, namespace, path)
                    }
                    None => self.decide(asker, access.operation, resource),
                };
                access.grantable && !decision.allowed
            },
        );
        denials
    }

    fn decide(&self, asker: Asker<'_>, operation: Operation, resource: Resource<'_>) -> Decision {
        self.with_rules(|rules, policy| rules.decide(policy, asker, operation, resource))
    }

    fn decide_path(
        &self,
        asker: Asker<'_>,
        operation: Operation,
        namespace: Namespace,
        path: &str,
    ) -> Decision {
        self.with_rules(|rules, policy| {
            rules.decide_path(policy, asker, operation, namespace, path)
        })
    }

    fn with_rules<T>(&self, decide: impl FnOnce(&Rules, &Policy) -> T) -> T {
        // A clone, because a borrow would block metadata updates.
        let metadata = self.metadata.borrow().clone();
        decide(&metadata.acls, &self.settings.snapshot().config.auth.policy)
    }

    /// `why` is `None` if the operation is reserved for super users.
    fn record_denial(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: Resource<'_>,
        why: Option<&Why>,
        mode: Acls,
    ) {
        metrics::denied(requester.api, mode == Acls::On);
        let access = DeniedAccess {
            principal: requester.principal.clone(),
            operation,
            kind: resource.kind,
            name: shortened(resource.name).to_owned(),
            grantable: why.is_some(),
        };
        let address = requester.peer.ip();
        let Some(suppressed) = self.denials.count(access, address, Instant::now()) else {
            return;
        };
        let why = match why {
            Some(Why::Acl(acl)) => format!("an ACL forbids it: {acl}"),
            Some(_) => "no ACL allows it".to_owned(),
            None => "only super users may (auth.super_users)".to_owned(),
        };
        audit!(
            requester,
            operation = ?operation,
            kind = ?resource.kind,
            name = shortened(resource.name),
            why,
            allowed_for_now = mode == Acls::Log,
            others_unsaid = suppressed,
            "not allowed"
        );
    }
}
