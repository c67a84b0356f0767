//! Authorization of operators' gRPC calls, and the operator service as the optional services see it.
//!
//! With TLS between brokers, an operator is known by its certificate and is subject to the ACLs on the cluster. Brokers may
//! make every call. So may everybody on a port without TLS.

use logd_base::access::{AUDIT, Asker, Operation, Principal, Resource};
use logd_base::config::live::DynamicConfig;
use logd_base::login::certificate_principal;
use logd_cluster::Cluster;
use logd_network::authorizer::Authorizer;
use logd_proto::rpc::admin::admin_server::Admin;
use logd_proto::rpc::admin::{ListRecordTimestampsResponse, LogPosition};
use logd_replication::peers::{Caller, CallerCertificate};
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use tonic::{Request, Response, Status};
use tracing::info;

/// Calls within the process are not authorized: the service checks its user's permission.
#[tonic::async_trait]
pub trait OperatorApi: Admin {
    /// `ListRecordTimestamps` for partitions with any leader.
    async fn collect_record_timestamps(
        &self,
        positions: Vec<LogPosition>,
    ) -> Result<Response<ListRecordTimestampsResponse>, Status>;
}

/// What a call needs on the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperatorPermission {
    Describe,
    Alter,
    /// For calls that may lose records.
    SuperUser,
}

/// Refuses every call until the broker has joined its cluster. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct OperatorAuthorizer(Arc<OnceLock<ClusterAccess>>);

#[derive(Debug)]
struct ClusterAccess {
    cluster: Arc<Cluster>,
    authorizer: Arc<Authorizer>,
    settings: DynamicConfig,
}

impl OperatorAuthorizer {
    /// Only the first call has an effect.
    pub fn open(
        &self,
        cluster: Arc<Cluster>,
        authorizer: Arc<Authorizer>,
        settings: DynamicConfig,
    ) {
        self.0.get_or_init(|| ClusterAccess {
            cluster,
            authorizer,
            settings,
        });
    }

    /// The cluster, without any authorization.
    pub fn cluster(&self) -> Result<&Arc<Cluster>, Status> {
        Ok(&self.access()?.cluster)
    }

    /// The cluster, if the caller has the permission. Denials and calls that may change something are audited.
    pub fn authorize<T: Debug>(
        &self,
        request: &Request<T>,
        needed: OperatorPermission,
    ) -> Result<&Arc<Cluster>, Status> {
        self.authorize_caller(request.extensions().get(), needed, request.get_ref())
    }

    /// Like [`authorize`](Self::authorize), with `audited` in place of the request in the audit log.
    pub fn authorize_caller(
        &self,
        caller: Option<&Caller>,
        needed: OperatorPermission,
        audited: &dyn Debug,
    ) -> Result<&Arc<Cluster>, Status> {
        let access = self.access()?;
        let allowed = access.decide(caller, needed);
        if needed != OperatorPermission::Describe || allowed.is_err() {
            let certified = caller.and_then(|c| c.certificate.as_ref());
            info!(
                target: AUDIT,
                certificate = certified.map(|c| c.subject.name.as_str()),
                peer = caller.map(|c| tracing::field::display(c.peer)),
                order = ?audited,
                allowed = allowed.is_ok(),
                "an operator asks"
            );
        }
        allowed.map(|()| &access.cluster)
    }

    /// Whether `auth.super_users` names this user.
    pub fn is_super_user(&self, name: &str) -> Result<bool, Status> {
        let now = self.access()?.settings.snapshot();
        Ok(now
            .config
            .auth
            .policy
            .super_users
            .contains(Principal::user(name).as_str()))
    }

    fn access(&self) -> Result<&ClusterAccess, Status> {
        let not_yet = || Status::unavailable("this broker belongs to no cluster yet");
        self.0.get().ok_or_else(not_yet)
    }
}

impl ClusterAccess {
    fn permits(
        &self,
        caller: &CallerCertificate,
        host: IpAddr,
        needed: OperatorPermission,
    ) -> bool {
        let now = self.settings.snapshot();
        let Some(principal) = &certificate_principal(&now.config, &caller.subject) else {
            return false;
        };
        let operation = match needed {
            OperatorPermission::Describe => Operation::Describe,
            OperatorPermission::Alter => Operation::Alter,
            OperatorPermission::SuperUser => return self.authorizer.is_unrestricted(principal),
        };
        let asker = Asker { principal, host };
        self.authorizer.permits(asker, operation, Resource::CLUSTER)
    }

    fn decide(&self, caller: Option<&Caller>, needed: OperatorPermission) -> Result<(), Status> {
        let Some((caller, who)) = caller.and_then(|c| Some((c, c.certificate.as_ref()?))) else {
            return Ok(());
        };
        if who.is_a_broker() || self.permits(who, caller.peer.ip(), needed) {
            return Ok(());
        }
        let what = match needed {
            OperatorPermission::Describe => "Describe on the cluster is needed",
            OperatorPermission::Alter => "Alter on the cluster is needed",
            OperatorPermission::SuperUser => "only a super user may do this (auth.super_users)",
        };
        let who = &who.subject.name;
        Err(Status::permission_denied(format!(
            "{what}, and {who:?} is not authorized"
        )))
    }
}
