//! What the endpoint asks of the broker about its clients: who they are, what they may do, and how fast.

use crate::store::StoreError;
use std::sync::Arc;
use std::time::Duration;

/// What a request needs on a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Get and list objects.
    Read,
    /// Put and delete objects; everything about multipart uploads.
    Write,
    Create,
    Delete,
    /// Learn that the bucket exists.
    Describe,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Upload,
    Download,
}

/// The secrets with which signatures are verified.
pub trait Secrets: Send + Sync + 'static {
    fn secret_of(&self, access_key_id: &str) -> Option<String>;
}

/// A client's connection. Each of its requests may be signed with another key.
pub trait Connection: Send + Sync + 'static {
    fn is_encrypted(&self) -> bool;

    /// The sender of a request whose signature has been verified, or of an unsigned one. `None` refuses the request.
    fn requester(
        &self,
        access_key_id: Option<&str>,
        operation: &'static str,
    ) -> Option<Arc<dyn Requester>>;
}

/// The sender of one request.
pub trait Requester: Send + Sync + 'static {
    fn user(&self) -> &str;

    /// Records a denial.
    fn authorize(&self, permission: Permission, bucket: &str) -> bool;

    /// Whether the bucket is listed for this requester. Records nothing.
    fn can_see(&self, bucket: &str) -> bool;

    /// Whether the request's access key has been deleted since it was verified.
    fn is_revoked(&self) -> bool;

    /// Counts bytes of objects. Returns how long the transfer must pause to keep within its quota.
    fn charge(&self, direction: Direction, bytes: usize) -> Duration;

    fn audit_change(&self, change: &str);

    /// The response has begun, so the client learns only that the connection was cut.
    fn download_aborted(&self, error: &StoreError);
}
