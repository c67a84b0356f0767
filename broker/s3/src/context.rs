//! What a handler knows about its request beyond the input that s3s parsed.

use crate::access::{Direction, Permission, Requester};
use crate::body::RequestBody;
use crate::errors::revoked;
use crate::head::RequestHead;
use crate::store::ObjectStore;
use s3s::{S3Result, s3_error};
use std::sync::Arc;
use tokio::runtime::Handle;

/// An authorized request.
pub(crate) struct RequestContext {
    pub head: Arc<RequestHead>,
    pub body: RequestBody,
    pub requester: Arc<dyn Requester>,
    pub is_signed: bool,
    pub is_encrypted: bool,
    pub store: Arc<dyn ObjectStore>,
    /// Where large bodies are hashed.
    pub hashing: Handle,
}

impl RequestContext {
    pub fn authorize(&self, permission: Permission, bucket: &str) -> S3Result {
        match self.requester.authorize(permission, bucket) {
            true => Ok(()),
            false => Err(s3_error!(
                AccessDenied,
                "User:{} lacks {permission:?} on bucket:{bucket}",
                self.requester.user()
            )),
        }
    }

    /// Waits until the requester's quota permits these bytes.
    ///
    /// # Errors
    /// If the access key has been deleted.
    pub async fn throttle(&self, direction: Direction, bytes: usize) -> S3Result {
        let pause = self.requester.charge(direction, bytes);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        match self.requester.is_revoked() {
            true => Err(revoked()),
            false => Ok(()),
        }
    }
}
