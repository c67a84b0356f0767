//! Authorization checks for the handlers.
//!
//! If a client is denied a resource that it named, the denial is logged with the permission that
//! would allow it. Resources that are merely filtered from a listing are not logged. The
//! `authorizer` decides and audits, and each handler builds its own error response.

use super::{RequestContext, Services, errors};
use logd_base::access::{Kind, Operation, Resource};
use logd_base::config::start::Acls;
use logd_network::authorizer::Requester;
use logd_proto::ErrorCode;
use std::collections::BTreeMap;

/// Checks one operation on the resources of a request. Each name is checked once, even if the
/// request repeats it.
pub(super) struct AuthorizationCheck<'a> {
    services: &'a Services,
    context: &'a RequestContext,
    operation: Operation,
    kind: Kind,
    /// An operation on the cluster that grants access to every name.
    cluster_operation: Option<Operation>,
    /// ACLs are off, so every check passes.
    acls_off: bool,
    decisions: BTreeMap<String, bool>,
}

impl AuthorizationCheck<'_> {
    pub fn or_with_cluster(mut self, operation: Operation) -> Self {
        self.cluster_operation = Some(operation);
        self
    }

    fn allows(&mut self, name: &str) -> bool {
        if self.acls_off {
            return true;
        }
        if let Some(known) = self.decisions.get(name) {
            return *known;
        }
        let kind = self.kind;
        let own = (self.operation, Resource { kind, name });
        let allowed = match self.cluster_operation {
            Some(operation) => {
                let cluster_operation = [(operation, Resource::CLUSTER), own];
                self.services.may_by_any(self.context, &cluster_operation)
            }
            None => self.services.may_by_any(self.context, &[own]),
        };
        self.decisions.insert(name.to_owned(), allowed);
        allowed
    }

    /// # Errors
    /// The authorization error, if the client lacks the permission.
    pub fn check(&mut self, name: &str) -> Result<(), ErrorCode> {
        match self.allows(name) {
            true => Ok(()),
            false => Err(errors::denied(self.kind)),
        }
    }
}

impl Services {
    /// Whether ACLs are evaluated, even if only to log what they would deny.
    pub(super) fn has_acls(&self) -> bool {
        self.authorizer.mode() != Acls::Off
    }

    /// Creates a check for the resource names of a request.
    pub(super) fn authorization_check<'a>(
        &'a self,
        context: &'a RequestContext,
        operation: Operation,
        kind: Kind,
    ) -> AuthorizationCheck<'a> {
        AuthorizationCheck {
            services: self,
            context,
            operation,
            kind,
            cluster_operation: None,
            acls_off: !self.has_acls(),
            decisions: BTreeMap::new(),
        }
    }

    /// Checks one resource. For a request that can name many, use
    /// [`Services::authorization_check`].
    pub(super) fn may(
        &self,
        context: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.may_by_any(context, &[(operation, resource)])
    }

    /// Checks that the client has at least one of several permissions. A denial logs the last one,
    /// so put the narrowest there.
    pub(super) fn may_by_any(
        &self,
        context: &RequestContext,
        any_of: &[(Operation, Resource<'_>)],
    ) -> bool {
        self.authorizer.authorize_any(context.requester(), any_of)
    }

    /// Checks a resource that the client did not name. A denial is not logged: the caller omits the
    /// resource.
    pub(super) fn may_see(
        &self,
        context: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let asker = context.requester().asker();
        self.authorizer.permits(asker, operation, resource)
    }

    /// Whether the client may write to any topic, which entitles it to a producer ID.
    pub(super) fn may_write_anywhere(&self, context: &RequestContext) -> bool {
        self.may_use_some(context, Operation::Write, Kind::Topic)
    }

    /// Whether the client has a permission on any resource of a kind. Records no denial.
    pub(super) fn may_use_some(
        &self,
        context: &RequestContext,
        operation: Operation,
        kind: Kind,
    ) -> bool {
        let asker = context.requester().asker();
        match kind {
            Kind::Cluster => self.authorizer.permits(asker, operation, Resource::CLUSTER),
            _ => self.authorizer.permits_some(asker, operation, kind),
        }
    }

    /// Whether the client may change the settings that control access.
    pub(super) fn is_super_user(&self, context: &RequestContext) -> bool {
        self.authorizer.is_unrestricted(&context.principal)
    }

    /// Whether every request is allowed, because ACLs are not enforced.
    pub(super) fn allows_everything(&self) -> bool {
        self.authorizer.mode() != Acls::On
    }
}

impl RequestContext {
    pub(super) fn requester(&self) -> Requester<'_> {
        Requester {
            principal: &self.principal,
            peer: self.peer,
            listener: &self.listener,
            client_id: self.client_id.as_deref().unwrap_or_default(),
            api: self.api.name(),
        }
    }

    /// Audits a change that the client made. `change` must not contain secrets, such as the values of settings.
    pub(super) fn audit_change(&self, change: &str) {
        self.requester().audit_change(change);
    }
}
