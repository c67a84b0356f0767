//! The service `S3Admin`: access keys, and buckets with their usage and limits.

use crate::host_usage::HostUsage;
use crate::store::{BucketInfo, Condition, ListQuery, ObjectStore, PAGE_MAX, StoreError};
use logd_base::access::{
    AUDIT, AccessKey, AccessKeyChange, AccessKeyError, MasterSecret, Principal, shortened,
};
use logd_base::config::live::DynamicConfig;
use logd_cluster::AlterAccessError;
use logd_proto::rpc::s3 as api;
use logd_proto::rpc::s3::s3_admin_server::S3Admin;
use logd_replication::peers::Caller;
use logd_service::{OperatorAuthorizer, OperatorPermission, now_ms};
use std::fmt;
use std::sync::{Arc, OnceLock};
use tonic::{Code, Request, Response, Status};
use tracing::info;

type RpcResult<T> = Result<Response<T>, Status>;

/// As for the users of SCRAM.
const USER_BYTES_MAX: usize = 1024;

/// Base 32, which has no characters that look alike.
const ID_ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

pub struct AdminParts {
    pub host_usage: HostUsage,
    pub store: Arc<dyn ObjectStore>,
    pub master_secret: Option<MasterSecret>,
    pub settings: DynamicConfig,
}

impl AdminParts {
    /// An access key of a super user grants every permission.
    fn needed_for_keys_of(&self, user: &str) -> OperatorPermission {
        let settings = self.settings.snapshot();
        let policy = &settings.config.auth.policy;
        match policy.is_super_user(&Principal::user(user)) {
            true => OperatorPermission::SuperUser,
            false => OperatorPermission::Alter,
        }
    }

    fn may_send_secret_to(&self, caller: Option<&Caller>) -> bool {
        let is_private =
            |c: &Caller| c.certificate.is_some() || c.peer.ip().to_canonical().is_loopback();
        caller.is_some_and(is_private) || self.settings.snapshot().config.written.node.insecure
    }

    async fn describe(&self, bucket: &str) -> RpcResult<api::Bucket> {
        let info = self.store.bucket(bucket).await.map_err(store_status)?;
        Ok(Response::new(bucket_message(info)))
    }

    /// Makes one pass, so that it ends even while clients write.
    async fn delete_objects(&self, bucket: &str) -> Result<(), StoreError> {
        let mut next = Some(String::new());
        while let Some(after) = next {
            let query = ListQuery {
                after,
                limit: PAGE_MAX,
                ..ListQuery::default()
            };
            let page = self.store.list(bucket, query).await?;
            let keys = page.entries.into_iter();
            let keys = keys.map(|object| (object.key, Condition::default()));
            for result in self.store.delete(bucket, keys.collect()).await? {
                result?;
            }
            next = page.next;
        }
        Ok(())
    }
}

/// Clones share their state.
#[derive(Clone, Default)]
pub struct S3AdminService {
    operators: OperatorAuthorizer,
    parts: Arc<OnceLock<AdminParts>>,
}

impl S3AdminService {
    pub fn new(operators: OperatorAuthorizer) -> Self {
        Self {
            operators,
            parts: Arc::default(),
        }
    }

    /// Until then, calls that need the store are refused.
    pub fn open(&self, parts: AdminParts) {
        self.parts.get_or_init(|| parts);
    }

    fn parts(&self) -> Result<&AdminParts, Status> {
        let starting = || Status::unavailable("this broker is still starting");
        self.parts.get().ok_or_else(starting)
    }

    fn authorize<T: fmt::Debug>(
        &self,
        request: &Request<T>,
        needed: OperatorPermission,
    ) -> Result<&AdminParts, Status> {
        self.operators.authorize(request, needed)?;
        self.parts()
    }
}

#[warn(clippy::missing_trait_methods)]
#[tonic::async_trait]
impl S3Admin for S3AdminService {
    async fn create_access_key(
        &self,
        request: Request<api::CreateAccessKeyRequest>,
    ) -> RpcResult<api::CreateAccessKeyResponse> {
        let user = request.get_ref().user.clone();
        let s3 = self.parts()?;
        let cluster = self
            .operators
            .authorize(&request, s3.needed_for_keys_of(&user))?;
        check_user(&user)?;
        if !s3.may_send_secret_to(request.extensions().get()) {
            return Err(Status::failed_precondition(
                "the secret would cross the network unencrypted; connect with a client certificate",
            ));
        }
        let master = s3.master_secret.as_ref().ok_or_else(|| {
            Status::failed_precondition("this broker has no s3.key_file; set it on all brokers")
        })?;
        let (id, created_ms) = (new_key_id(), now_ms());
        let key = AccessKey { user, created_ms };
        let change = AccessKeyChange::Create {
            id: id.clone(),
            key: key.clone(),
            fingerprint: master.fingerprint().to_owned(),
        };
        let created = cluster.access.alter_access_keys(change).await;
        created.map_err(access_status)?;
        let change = format!("created access key {id} for {:?}", shortened(&key.user));
        info!(target: AUDIT, change, "changed");
        Ok(Response::new(api::CreateAccessKeyResponse {
            secret_access_key: master.secret_of(&id, &key),
            key: Some(key_message(&id, &key)),
        }))
    }

    async fn list_access_keys(
        &self,
        request: Request<api::ListAccessKeysRequest>,
    ) -> RpcResult<api::ListAccessKeysResponse> {
        let view = self
            .operators
            .authorize(&request, OperatorPermission::Describe)?
            .view();
        let user = &request.get_ref().user;
        let all = view.access_keys.iter();
        let keys = all.filter(|(_, key)| user.is_empty() || key.user == *user);
        let keys = keys.map(|(id, key)| key_message(id, key)).collect();
        Ok(Response::new(api::ListAccessKeysResponse { keys }))
    }

    async fn delete_access_key(
        &self,
        request: Request<api::DeleteAccessKeyRequest>,
    ) -> RpcResult<api::AccessKey> {
        let id = request.get_ref().access_key_id.clone();
        let key = self
            .operators
            .cluster()?
            .view()
            .access_keys
            .get(&id)
            .cloned();
        let s3 = self.parts()?;
        let needed = key.as_ref().map(|key| s3.needed_for_keys_of(&key.user));
        let cluster = self
            .operators
            .authorize(&request, needed.unwrap_or(OperatorPermission::Alter))?;
        let key = key.ok_or_else(|| Status::not_found(format!("there is no access key {id:?}")))?;
        let deleted = key_message(&id, &key);
        let change = AccessKeyChange::Delete { id };
        let applied = cluster.access.alter_access_keys(change).await;
        applied.map_err(access_status)?;
        Ok(Response::new(deleted))
    }

    async fn list_buckets(
        &self,
        request: Request<api::ListBucketsRequest>,
    ) -> RpcResult<api::ListBucketsResponse> {
        let s3 = self.authorize(&request, OperatorPermission::Describe)?;
        let buckets = s3.store.list_buckets().await.map_err(store_status)?;
        let buckets = buckets.into_iter().map(bucket_message).collect();
        Ok(Response::new(api::ListBucketsResponse { buckets }))
    }

    async fn describe_bucket(
        &self,
        request: Request<api::DescribeBucketRequest>,
    ) -> RpcResult<api::Bucket> {
        let s3 = self.authorize(&request, OperatorPermission::Describe)?;
        s3.describe(&request.get_ref().name).await
    }

    async fn create_bucket(
        &self,
        request: Request<api::CreateBucketRequest>,
    ) -> RpcResult<api::Bucket> {
        let s3 = self.authorize(&request, OperatorPermission::Alter)?;
        let api::CreateBucketRequest { name, max_bytes } = request.into_inner();
        if !crate::is_bucket_name(&name) {
            return Err(Status::invalid_argument(format!(
                "{:?} is not a bucket name: use 3 to 63 lowercase letters, digits, dots and hyphens, with a letter or \
                 digit at each end",
                shortened(&name)
            )));
        }
        let unused = s3.host_usage.check_new_bucket(&name).await;
        unused.map_err(|error| Status::failed_precondition(error.to_string()))?;
        let created = s3.store.create_bucket(&name, max_bytes).await;
        created.map_err(store_status)?;
        s3.describe(&name).await
    }

    async fn set_bucket_limit(
        &self,
        request: Request<api::SetBucketLimitRequest>,
    ) -> RpcResult<api::Bucket> {
        let s3 = self.authorize(&request, OperatorPermission::Alter)?;
        let api::SetBucketLimitRequest { name, max_bytes } = request.into_inner();
        let set = s3.store.set_bucket_limit(&name, max_bytes).await;
        set.map_err(store_status)?;
        s3.describe(&name).await
    }

    async fn delete_bucket(
        &self,
        request: Request<api::DeleteBucketRequest>,
    ) -> RpcResult<api::DeleteBucketResponse> {
        let s3 = self.authorize(&request, OperatorPermission::Alter)?;
        let api::DeleteBucketRequest { name, force } = request.into_inner();
        if force {
            s3.delete_objects(&name).await.map_err(store_status)?;
        }
        s3.store.delete_bucket(&name).await.map_err(store_status)?;
        Ok(Response::new(api::DeleteBucketResponse {}))
    }
}

fn check_user(user: &str) -> Result<(), Status> {
    let is_reserved = user == "*" || Principal::user(user).is_anonymous();
    match user.is_empty() || user.len() > USER_BYTES_MAX || is_reserved {
        true => Err(Status::invalid_argument(format!(
            "a user name has 1 to {USER_BYTES_MAX} bytes, and is neither * nor ANONYMOUS"
        ))),
        false => Ok(()),
    }
}

/// 20 characters like an id of AWS, with 80 random bits.
fn new_key_id() -> String {
    let random = rand::random::<[u8; 16]>();
    let characters = random.map(|byte| char::from(ID_ALPHABET[usize::from(byte % 32)]));
    "LOGD".chars().chain(characters).collect()
}

fn key_message(id: &str, key: &AccessKey) -> api::AccessKey {
    api::AccessKey {
        access_key_id: id.to_owned(),
        user: key.user.clone(),
        created_ms: key.created_ms,
    }
}

fn bucket_message(info: BucketInfo) -> api::Bucket {
    api::Bucket {
        name: info.name,
        created_ms: info.created_ms,
        objects: info.objects,
        bytes: info.bytes,
        upload_bytes: info.upload_bytes,
        max_bytes: info.size_limit,
    }
}

fn access_status(error: AlterAccessError) -> Status {
    let code = match error {
        AlterAccessError::Unavailable(_) => Code::Unavailable,
        AlterAccessError::AccessKey(AccessKeyError::TooMany) => Code::ResourceExhausted,
        _ => Code::FailedPrecondition,
    };
    Status::new(code, error.to_string())
}

fn store_status(error: StoreError) -> Status {
    let code = match error {
        StoreError::NoSuchBucket => Code::NotFound,
        StoreError::BucketExists => Code::AlreadyExists,
        StoreError::InvalidArgument(_) => Code::InvalidArgument,
        StoreError::DiskFull => Code::ResourceExhausted,
        StoreError::Unavailable(_) => Code::Unavailable,
        _ => Code::FailedPrecondition,
    };
    Status::new(code, error.to_string())
}
