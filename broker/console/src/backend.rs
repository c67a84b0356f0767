//! What the console needs from the broker that hosts it.

use crate::history::Totals;
use futures_util::future::BoxFuture;
use logd_client_core::{Acl, ClientBuilder, Operation, ResourceKind, coordination};
use logd_proto::rpc::s3;
use logd_proto::rpc::{admin, backup, mirror};
use logd_schemas::{RegistryResponse, RegistrySource};
use serde::Serialize;
use std::net::SocketAddr;
use std::sync::Arc;

/// Why a source has no answer. The text can be shown to the viewer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    NotFound(String),
    /// Worth a retry.
    #[error("{0}")]
    Unavailable(String),
}

pub type Reply<'a, T> = BoxFuture<'a, Result<T, BackendError>>;

/// An authenticated user, or the anonymous viewer of an unsecured cluster.
pub trait Account: Send + Sync + 'static {
    /// Such as `User:alice`.
    fn principal(&self) -> &str;

    /// False once the credential of the login has been deleted or changed.
    fn is_valid(&self) -> bool;

    /// The account's access from a browser at `address`, which ACLs and the audit log see.
    fn at(self: Arc<Self>, address: SocketAddr) -> Arc<dyn Gateway>;
}

/// The cluster as one principal at one address may use it.
pub trait Gateway: Send + Sync + 'static {
    /// A client whose connections are authenticated as the principal.
    fn client(&self) -> ClientBuilder;

    /// A session with the tree, as the principal.
    fn tree(&self) -> Result<coordination::SessionBuilder, BackendError>;

    /// Whether the ACLs allow an operation. Leaves no line in the audit log.
    fn permits(&self, operation: Operation, kind: ResourceKind, name: &str) -> bool;

    /// Whether adding this ACL, or deleting it, would take Describe or Alter on the cluster from the principal.
    fn would_lose_administration(&self, acl: &Acl, is_added: bool) -> bool;

    /// Checks for Describe on the cluster, which every answer of [`Backend`] needs. A denial is audited under `api`.
    fn authorize_describe(&self, api: &'static str) -> Result<(), BackendError>;

    /// This broker's schema registry, which authorizes each request. `None` unless `schema_registry.listen` is set.
    fn schema_registry(&self) -> Option<Box<dyn LocalSchemaRegistry>>;

    /// Checks the bucket's ACLs, like S3's ListObjects.
    fn objects(&self, query: ObjectQuery) -> Reply<'_, ObjectPage>;
}

/// This broker's schema registry, as one viewer may use it.
pub trait LocalSchemaRegistry: RegistrySource {
    fn post<'a>(
        &'a self,
        path: &'a str,
        json: String,
    ) -> futures_util::future::BoxFuture<'a, RegistryResponse>;

    /// Needs no permission on the subject, so the caller must have another reason to reveal it.
    fn has_subject<'a>(&'a self, subject: &'a str) -> Reply<'a, bool>;
}

/// The broker. Its answers are those of the operator service, and are the same for everybody who may see them.
pub trait Backend: Send + Sync + 'static {
    fn node_id(&self) -> i32;
    fn cluster_id(&self) -> &str;
    fn features(&self) -> Features;

    fn topic_config_help(&self, name: &str) -> Option<ConfigHelp>;

    /// The viewer who has not logged in. `None` while the cluster is secured.
    fn anonymous(&self) -> Option<Arc<dyn Account>>;

    fn accepts_passwords(&self) -> bool;

    /// Audits the attempt, and delays a failure.
    fn log_in(
        &self,
        user: String,
        password: String,
        address: SocketAddr,
    ) -> Reply<'_, Arc<dyn Account>>;

    /// `certificate` is in DER, and has been verified by the TLS handshake.
    fn log_in_with_certificate(
        &self,
        certificate: &[u8],
        address: SocketAddr,
    ) -> Result<Arc<dyn Account>, BackendError>;

    fn cluster(&self) -> Reply<'_, admin::DescribeClusterResponse>;
    fn health(&self) -> Reply<'_, admin::HealthResponse>;
    fn load(&self) -> Reply<'_, admin::DescribeLoadResponse>;
    fn balancer(&self) -> Reply<'_, admin::DescribeBalancerResponse>;
    fn security(&self) -> Reply<'_, admin::DescribeSecurityResponse>;

    /// Of all topics if `topic` is empty.
    fn partitions(&self, topic: String) -> Reply<'_, admin::ListPartitionsResponse>;

    fn record_timestamps(
        &self,
        positions: Vec<admin::LogPosition>,
    ) -> Reply<'_, admin::ListRecordTimestampsResponse>;

    fn share_records(&self, group: String) -> Reply<'_, admin::CountShareRecordsResponse>;

    fn backup_status(&self, topic: String) -> Reply<'_, backup::StatusResponse>;

    fn mirror_status(&self) -> Reply<'_, mirror::StatusResponse>;

    fn buckets(&self) -> Reply<'_, Vec<s3::Bucket>>;
    fn access_keys(&self) -> Reply<'_, Vec<s3::AccessKey>>;

    /// From memory. `None` without a metadata quorum, or while the load of a live broker is unknown or stale.
    fn totals(&self) -> Option<Totals>;
}

/// The documentation of a topic config.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ConfigHelp {
    /// What it does, or why it does nothing.
    pub description: &'static str,
    pub valid_values: String,
    /// The broker behaves the same with every value.
    pub no_effect: bool,
}

/// The optional services that have pages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Features {
    /// The tree and its locks.
    pub tree: bool,
    pub buckets: bool,
    pub remote_storage: bool,
    pub mirrors: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectQuery {
    pub bucket: String,
    pub prefix: String,
    /// Empty for a flat listing.
    pub delimiter: String,
    /// The `next` of the previous page; empty for the first.
    pub after: String,
    /// At most 1,000.
    pub limit: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ObjectPage {
    pub objects: Vec<ObjectEntry>,
    pub common_prefixes: Vec<String>,
    pub next: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ObjectEntry {
    pub key: String,
    pub size: u64,
    pub modified_ms: i64,
    pub etag: String,
}
