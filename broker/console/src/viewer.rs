//! The extractor through which a page reaches the cluster, with the permissions of the request's principal.

use crate::backend::{
    Backend, BackendError, ConfigHelp, Features, LocalSchemaRegistry, ObjectPage, ObjectQuery,
    Reply,
};
use crate::cache::{Cache, Fetched};
use crate::history::Sample;
use crate::session::Connections;
use crate::state::ConsoleState;
use axum::extract::FromRequestParts;
use http::StatusCode;
use http::request::Parts;
use logd_client_core::{Acl, Client, Operation, ResourceKind, coordination};
use logd_proto::rpc::s3;
use logd_proto::rpc::{admin, backup, mirror};
use logd_schemas::Registry;
use std::sync::Arc;
use std::time::Duration;

/// Exists only for a request that has passed the checks of `access`, including the CSRF check of a POST.
#[derive(Clone)]
pub(crate) struct Viewer {
    pub(super) state: Arc<ConsoleState>,
    pub(super) connections: Arc<Connections>,
    pub(super) principal: Arc<str>,
    pub(super) csrf_token: Arc<str>,
    pub(super) has_session: bool,
}

impl<S: Sync> FromRequestParts<S> for Viewer {
    type Rejection = StatusCode;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, StatusCode> {
        let viewer = parts.extensions.get().cloned();
        viewer.ok_or(StatusCode::UNAUTHORIZED)
    }
}

type Answer<T> = Result<Fetched<T>, BackendError>;

impl Viewer {
    /// Its brokers have internal addresses. [`Viewer::cluster`] has the advertised ones.
    pub fn client(&self) -> &Client {
        &self.connections.client
    }

    /// Shared by the viewer's requests, so a page must not close it.
    pub async fn tree(&self) -> Result<coordination::Session, BackendError> {
        self.connections.tree().await
    }

    /// Such as `User:alice` or `User:ANONYMOUS`.
    pub fn principal(&self) -> &str {
        &self.principal
    }

    /// Whether the viewer has logged in, and can log out.
    pub fn has_session(&self) -> bool {
        self.has_session
    }

    /// Every POST must have it in the form field `csrf`.
    pub fn csrf_token(&self) -> &str {
        &self.csrf_token
    }

    /// What every link starts with, such as `/console` or `/logd/console`.
    pub fn base(&self) -> &str {
        &self.state.base
    }

    /// The broker that serves the console.
    pub fn node_id(&self) -> i32 {
        self.state.backend.node_id()
    }

    pub fn cluster_id(&self) -> &str {
        self.state.backend.cluster_id()
    }

    pub fn features(&self) -> Features {
        self.state.backend.features()
    }

    /// The registry at `console.schema_registry_url`, which all viewers share.
    pub fn external_registry(&self) -> Option<&Arc<Registry>> {
        self.state.schema_registry.as_ref()
    }

    /// This broker's own registry, with the viewer's permissions.
    pub fn local_registry(&self) -> Option<Box<dyn LocalSchemaRegistry>> {
        self.connections.gateway.schema_registry()
    }

    /// A client of [`Viewer::local_registry`] that remembers its answers, and therefore must not outlive the page.
    pub fn local_decoders(&self, timeout: Duration) -> Option<Registry> {
        let shared = self.state.caches.decoders.clone();
        Some(Registry::with_source(
            self.local_registry()?,
            timeout,
            Some(shared),
        ))
    }

    pub fn topic_config_help(&self, name: &str) -> Option<ConfigHelp> {
        self.state.backend.topic_config_help(name)
    }

    /// For hiding what would be refused. The broker still authorizes every request.
    pub fn permits(&self, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        self.connections.gateway.permits(operation, kind, name)
    }

    /// Whether adding this ACL, or deleting it, would keep the viewer from managing users and ACLs.
    pub fn would_lose_administration(&self, acl: &Acl, is_added: bool) -> bool {
        self.connections
            .gateway
            .would_lose_administration(acl, is_added)
    }

    pub async fn cluster(&self) -> Answer<admin::DescribeClusterResponse> {
        let cache = &self.state.caches.cluster;
        self.shared("DescribeCluster", cache, "", |b| b.cluster())
            .await
    }

    pub async fn health(&self) -> Answer<admin::HealthResponse> {
        let cache = &self.state.caches.health;
        self.shared("Health", cache, "", |b| b.health()).await
    }

    pub async fn load(&self) -> Answer<admin::DescribeLoadResponse> {
        let cache = &self.state.caches.load;
        self.shared("DescribeLoad", cache, "", |b| b.load()).await
    }

    pub async fn balancer(&self) -> Answer<admin::DescribeBalancerResponse> {
        let cache = &self.state.caches.balancer;
        self.shared("DescribeBalancer", cache, "", |b| b.balancer())
            .await
    }

    pub async fn security(&self) -> Answer<admin::DescribeSecurityResponse> {
        let cache = &self.state.caches.security;
        self.shared("DescribeSecurity", cache, "", |b| b.security())
            .await
    }

    /// Raft state and reassignments; of all topics if `topic` is empty.
    pub async fn partitions(&self, topic: &str) -> Answer<admin::ListPartitionsResponse> {
        let (cache, name) = (&self.state.caches.partitions, topic.to_owned());
        self.shared("ListPartitions", cache, topic, |b| b.partitions(name))
            .await
    }

    pub async fn share_records(&self, group: &str) -> Answer<admin::CountShareRecordsResponse> {
        let (cache, id) = (&self.state.caches.share_records, group.to_owned());
        self.shared("CountShareRecords", cache, group, |b| b.share_records(id))
            .await
    }

    pub async fn backup_status(&self, topic: &str) -> Answer<backup::StatusResponse> {
        let (cache, name) = (&self.state.caches.backup_status, topic.to_owned());
        self.shared("BackupStatus", cache, topic, |b| b.backup_status(name))
            .await
    }

    pub async fn mirror_status(&self) -> Answer<mirror::StatusResponse> {
        let cache = &self.state.caches.mirror_status;
        self.shared("MirrorStatus", cache, "", |b| b.mirror_status())
            .await
    }

    pub async fn buckets(&self) -> Answer<Vec<s3::Bucket>> {
        let cache = &self.state.caches.buckets;
        self.shared("ListBuckets", cache, "", |b| b.buckets()).await
    }

    pub async fn access_keys(&self) -> Answer<Vec<s3::AccessKey>> {
        let cache = &self.state.caches.access_keys;
        self.shared("ListAccessKeys", cache, "", |b| b.access_keys())
            .await
    }

    /// The timestamp of the first record at or after each position, from the partitions' leaders. Not cached.
    pub async fn record_timestamps(
        &self,
        positions: Vec<admin::LogPosition>,
    ) -> Result<admin::ListRecordTimestampsResponse, BackendError> {
        let gateway = &self.connections.gateway;
        gateway.authorize_describe("ListRecordTimestamps")?;
        self.state.backend.record_timestamps(positions).await
    }

    /// Runs `fetch` unless this viewer has a recent answer.
    pub async fn lagging_groups(
        &self,
        fetch: impl Future<Output = Result<minijinja::Value, BackendError>> + Send + 'static,
    ) -> Answer<minijinja::Value> {
        let cache = &self.connections.lagging_groups;
        cache.get("", self.state.generation(), fetch).await
    }

    pub async fn objects(&self, query: ObjectQuery) -> Result<ObjectPage, BackendError> {
        self.connections.gateway.objects(query).await
    }

    /// The last hour, oldest first.
    pub fn history(&self) -> Result<Vec<Sample>, BackendError> {
        let gateway = &self.connections.gateway;
        gateway.authorize_describe("DescribeLoad")?;
        Ok(self.state.history.lock().samples())
    }

    async fn shared<T: Send + Sync + 'static>(
        &self,
        api: &'static str,
        cache: &Cache<T>,
        key: &str,
        fetch: impl for<'a> FnOnce(&'a dyn Backend) -> Reply<'a, T> + Send + 'static,
    ) -> Answer<T> {
        self.connections.gateway.authorize_describe(api)?;
        let backend = self.state.backend.clone();
        let fetch = async move { fetch(&*backend).await };
        cache.get(key, self.state.generation(), fetch).await
    }
}
