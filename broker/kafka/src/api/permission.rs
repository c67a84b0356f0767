//! Whether a client may do what it asks for.
//!
//! Promise: a client that asks for something by name and may not have it leaves a line in the log, with what would
//! allow it. What it only did not get to see leaves none.
//! Not here: the decision and its auditing (`authorizer`), and what an API answers to whom it refuses.

use super::{Context, Services, errors};
use logd_base::access::{Kind, Operation, Resource};
use logd_base::config::start::Acls;
use logd_network::authorizer::Requester;
use logd_proto::ErrorCode;
use std::collections::BTreeMap;

/// One question about the names of a request. Each name is asked about once, however often the request has it.
pub(super) struct Question<'a> {
    services: &'a Services,
    context: &'a Context,
    operation: Operation,
    kind: Kind,
    /// Who may do this with the cluster need not be asked about names.
    enough: Option<Operation>,
    /// There are no ACLs: the answer is always yes.
    idle: bool,
    answered: BTreeMap<String, bool>,
}

impl Question<'_> {
    pub fn or_with_cluster(mut self, operation: Operation) -> Self {
        self.enough = Some(operation);
        self
    }

    fn allows(&mut self, name: &str) -> bool {
        if self.idle {
            return true;
        }
        if let Some(known) = self.answered.get(name) {
            return *known;
        }
        let kind = self.kind;
        let own = (self.operation, Resource { kind, name });
        let allowed = match self.enough {
            Some(operation) => {
                let enough = [(operation, Resource::CLUSTER), own];
                self.services.may_by_any(self.context, &enough)
            }
            None => self.services.may_by_any(self.context, &[own]),
        };
        self.answered.insert(name.to_owned(), allowed);
        allowed
    }

    /// # Errors
    /// What the client is told of a name that it may not use.
    pub fn check(&mut self, name: &str) -> Result<(), ErrorCode> {
        match self.allows(name) {
            true => Ok(()),
            false => Err(errors::denied(self.kind)),
        }
    }
}

impl Services {
    /// Whether ACLs are looked at, if only to log what they would refuse.
    pub(super) fn has_acls(&self) -> bool {
        self.authorizer.mode() != Acls::Off
    }

    /// For the names of a request.
    pub(super) fn question<'a>(
        &'a self,
        context: &'a Context,
        operation: Operation,
        kind: Kind,
    ) -> Question<'a> {
        Question {
            services: self,
            context,
            operation,
            kind,
            enough: None,
            idle: !self.has_acls(),
            answered: BTreeMap::new(),
        }
    }

    /// For what a request names once. Where it may have many names there is [`Services::question`].
    pub(super) fn may(
        &self,
        context: &Context,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.may_by_any(context, &[(operation, resource)])
    }

    /// The same where one of several permissions is enough. If there is none, the last one is named in the log: put the
    /// narrowest there.
    pub(super) fn may_by_any(
        &self,
        context: &Context,
        enough: &[(Operation, Resource<'_>)],
    ) -> bool {
        self.authorizer.authorize_any(context.requester(), enough)
    }

    /// For what the client did not name, and is to be left out in silence.
    pub(super) fn may_see(
        &self,
        context: &Context,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let asker = context.requester().asker();
        self.authorizer.permits(asker, operation, resource)
    }

    /// Whether there is any topic that the client may write to: then it may have a producer id.
    pub(super) fn may_write_anywhere(&self, context: &Context) -> bool {
        self.may_use_some(context, Operation::Write, Kind::Topic)
    }

    /// Whether the client has a permission on any resource of a kind. Records no denial.
    pub(super) fn may_use_some(&self, context: &Context, operation: Operation, kind: Kind) -> bool {
        let asker = context.requester().asker();
        match kind {
            Kind::Cluster => self.authorizer.permits(asker, operation, Resource::CLUSTER),
            _ => self.authorizer.permits_some(asker, operation, kind),
        }
    }

    /// Whether the client may change what decides who may do what.
    pub(super) fn is_super_user(&self, context: &Context) -> bool {
        self.authorizer.is_unrestricted(&context.principal)
    }

    /// Whether nothing is refused.
    pub(super) fn are_open(&self) -> bool {
        self.authorizer.mode() != Acls::On
    }
}

impl Context {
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
