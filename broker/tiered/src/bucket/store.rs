//! [`Bucket`] on the `object_store` crate, with deadlines, metrics and credentials that can rotate.

use super::deadline::{TRANSFER_TIMEOUT_MAX, TransferDeadline};
use super::url::BucketUrl;
use super::{Bucket, ListedObject, providers};
use crate::error::{RemoteError, Result};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use logd_base::config::start::RemoteConfig;
use logd_base::metrics;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// Requests for more than this are bulk transfers. A consumer's block is not one.
const SMALL_GET_BYTES_MAX: u64 = 2 << 20;
const SMALL_PUT_BYTES_MAX: u64 = 256 << 10;
const SMALL_TIMEOUT: Duration = Duration::from_secs(15);

const DOWNLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Larger transfers run on [`BULK_RUNTIME`].
const FOREGROUND_BYTES_MAX: u64 = 4 << 20;

/// A copy within the bucket gets the time of a transfer of this size.
const COPY_BYTES: u64 = 32 << 20;

/// For a whole small operation, with its retries or pages. The file system has no other limit.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(300);

const SIZE_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
const CREDENTIALS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An error can quote a whole response.
const MESSAGE_CHARS_MAX: usize = 600;

/// Signing an upload hashes all of it without yielding, so bulk transfers get threads of their own, with a lower priority.
static BULK_RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(4)
        .max_blocking_threads(16)
        .thread_name("logd-bucket")
        // On Linux this affects only the calling thread.
        .on_thread_start(|| _ = cfg!(target_os = "linux").then(|| rustix::process::nice(10)))
        .enable_all()
        .build()
});

struct Clients {
    credentials: Option<String>,
    checked_at: Instant,
    small: Arc<dyn ObjectStore>,
    bulk: Arc<dyn ObjectStore>,
    download: Arc<dyn ObjectStore>,
}

impl Clients {
    /// `None` if the credentials are still the `known` ones.
    async fn load(
        url: &BucketUrl,
        config: &RemoteConfig,
        known: Option<String>,
    ) -> Result<Option<Self>> {
        let (url, config) = (url.clone(), config.clone());
        let load = tokio::task::spawn_blocking(move || {
            let credentials =
                providers::read_credentials(&url, &config).map_err(RemoteError::Failed)?;
            if known.is_some() && known == credentials {
                return Ok(None);
            }
            let build = |timeout, read_timeout| {
                providers::build(&url, &config, credentials.as_deref(), timeout, read_timeout)
                    .map_err(|error| RemoteError::Failed(describe(&*error)))
            };
            Ok(Some(Self {
                small: build(SMALL_TIMEOUT, SMALL_TIMEOUT)?,
                bulk: build(TRANSFER_TIMEOUT_MAX, TRANSFER_TIMEOUT_MAX)?,
                download: build(TRANSFER_TIMEOUT_MAX, DOWNLOAD_IDLE_TIMEOUT)?,
                checked_at: Instant::now(),
                credentials,
            }))
        });
        load.await.map_err(RemoteError::failed)?
    }
}

pub struct StoreBucket {
    url: BucketUrl,
    config: RemoteConfig,
    clients: Mutex<Clients>,
    /// Of downloads and of uploads, because a link can be asymmetric.
    deadlines: [Mutex<TransferDeadline>; 2],
}

impl std::fmt::Debug for StoreBucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StoreBucket({})", self.url)
    }
}

impl StoreBucket {
    /// Reads the files that the settings name. Sends no request.
    pub async fn open(url: &BucketUrl, config: &RemoteConfig) -> Result<Self> {
        let clients = Clients::load(url, config, None).await?;
        Ok(Self {
            url: url.clone(),
            config: config.clone(),
            clients: Mutex::new(clients.expect("no credentials were known")),
            deadlines: Default::default(),
        })
    }

    #[cfg(test)]
    pub(crate) fn with_store(mut self, store: Arc<dyn ObjectStore>) -> Self {
        let clients = self.clients.get_mut();
        clients.download = store.clone();
        (clients.small, clients.bulk) = (store.clone(), store);
        self
    }

    async fn client(&self, operation: &str, is_bulk: bool) -> Arc<dyn ObjectStore> {
        let known = {
            let mut clients = self.clients.lock();
            let is_due = clients.checked_at.elapsed() > CREDENTIALS_CHECK_INTERVAL;
            if is_due {
                clients.checked_at = Instant::now();
            }
            is_due.then(|| clients.credentials.clone()).flatten()
        };
        // Without the lock, so that a file system that hangs delays only this request.
        if known.is_some() {
            match Clients::load(&self.url, &self.config, known).await {
                Ok(Some(rotated)) => *self.clients.lock() = rotated,
                Ok(None) => {}
                Err(error) => tracing::warn!(%error, "keeping the bucket's previous credentials"),
            }
        }
        let clients = self.clients.lock();
        Arc::clone(match (is_bulk, operation) {
            (false, _) => &clients.small,
            (true, "get") => &clients.download,
            (true, _) => &clients.bulk,
        })
    }

    /// Runs an operation on `path` that transfers about so many `bytes`.
    async fn run<T: Send + 'static, F>(
        &self,
        operation: &'static str,
        path: &str,
        bytes: u64,
        request: impl FnOnce(Arc<dyn ObjectStore>, Path) -> F,
    ) -> Result<T>
    where
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let (is_bulk, deadline) = match operation {
            "put" => (bytes > SMALL_PUT_BYTES_MAX, &self.deadlines[1]),
            _ => (bytes > SMALL_GET_BYTES_MAX, &self.deadlines[0]),
        };
        let limit = match is_bulk {
            true => deadline.lock().timeout(bytes),
            false => OPERATION_TIMEOUT,
        };
        let attempt = async {
            let request = request(self.client(operation, is_bulk).await, parse(path)?);
            // Dropping the set cancels the request.
            let mut task = JoinSet::new();
            match bytes > FOREGROUND_BYTES_MAX {
                true => task.spawn_on(
                    request,
                    BULK_RUNTIME.as_ref().map_err(RemoteError::failed)?.handle(),
                ),
                false => task.spawn(request),
            };
            let joined = task.join_next().await.expect("one task");
            joined
                .map_err(RemoteError::failed)?
                .map_err(|error| classify(operation, path, &error))
        };
        let late = |_| {
            Err(RemoteError::Failed(format!(
                "{operation} of {path} took more than {limit:?}"
            )))
        };
        let started = Instant::now();
        let result = timeout(limit, attempt).await;
        match &result {
            _ if !is_bulk || operation == "copy" => {}
            Ok(Ok(_)) => deadline.lock().succeeded(bytes, started.elapsed()),
            Ok(Err(_)) => {}
            Err(_) => deadline.lock().missed(bytes, limit),
        }
        let result = result.unwrap_or_else(late);
        metrics::remote_request(operation, result.is_ok());
        result
    }

    async fn size_of(&self, path: &str) -> Option<u64> {
        let head = async {
            self.client("head", false)
                .await
                .head(&parse(path).ok()?)
                .await
                .ok()
        };
        Some(timeout(SIZE_CHECK_TIMEOUT, head).await.ok()??.size)
    }
}

#[async_trait]
impl Bucket for StoreBucket {
    async fn put(&self, path: &str, parts: Vec<Bytes>) -> Result<()> {
        let payload = PutPayload::from_iter(parts);
        let bytes = payload.content_length();
        self.run("put", path, bytes as u64, |store, path| async move {
            store.put(&path, payload).await
        })
        .await?;
        metrics::remote_uploaded(bytes);
        Ok(())
    }

    async fn get(&self, path: &str, range: Range<u64>) -> Result<Bytes> {
        let Range { start, end } = range;
        let read = self
            .run("get", path, end - start, |store, path| async move {
                store.get_range(&path, range).await
            })
            .await;
        let size = match &read {
            Ok(bytes) => Some(start + bytes.len() as u64),
            // A range beyond the end has no error type of its own.
            Err(RemoteError::Failed(_)) => self.size_of(path).await,
            Err(_) => None,
        };
        match size.filter(|size| *size < end) {
            Some(size) => Err(RemoteError::damaged(
                path,
                format!("it is truncated to {size} bytes"),
            )),
            None => read.inspect(|bytes| metrics::remote_downloaded(bytes.len())),
        }
    }

    async fn list(&self, directory: &str) -> Result<Vec<ListedObject>> {
        self.run("list", directory, 0, |store, path| {
            let objects = store.list(Some(&path)).map_ok(|object| ListedObject {
                path: object.location.into(),
                bytes: object.size,
                modified_ms: object.last_modified.timestamp_millis(),
            });
            objects.try_collect()
        })
        .await
    }

    async fn has_objects(&self, directory: &str) -> Result<bool> {
        self.run("list", directory, 0, |store, path| async move {
            Ok(store.list(Some(&path)).try_next().await?.is_some())
        })
        .await
    }

    async fn subdirectories(&self, directory: &str) -> Result<Vec<String>> {
        let listed = self
            .run("list", directory, 0, |store, path| async move {
                store.list_with_delimiter(Some(&path)).await
            })
            .await?;
        let names = listed.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    async fn copy(&self, from: &str, to: &str) -> Result<()> {
        let to = parse(to)?;
        self.run("copy", from, COPY_BYTES, |store, from| async move {
            store.copy(&from, &to).await
        })
        .await
    }

    async fn delete(&self, paths: Vec<String>) -> Result<()> {
        // The most that S3 deletes in one request.
        for chunk in paths.chunks(1_000) {
            let parsed = chunk
                .iter()
                .map(|path| parse(path))
                .collect::<Result<Vec<_>>>()?;
            self.run("delete", &chunk[0], 0, |store, _| async move {
                let mut results = store.delete_stream(stream::iter(parsed).map(Ok).boxed());
                while let Some(result) = results.next().await {
                    if !matches!(result, Err(object_store::Error::NotFound { .. })) {
                        result?;
                    }
                }
                Ok(())
            })
            .await?;
        }
        Ok(())
    }
}

fn parse(path: &str) -> Result<Path> {
    Path::parse(path).map_err(RemoteError::failed)
}

fn classify(operation: &str, path: &str, error: &object_store::Error) -> RemoteError {
    use object_store::Error::{NotFound, PermissionDenied, Unauthenticated};
    let summary = match error {
        NotFound { .. } if matches!(operation, "get" | "copy") => {
            return RemoteError::Missing(path.to_owned());
        }
        NotFound { .. } => "the bucket does not exist; create it, or correct remote.url",
        PermissionDenied { .. } | Unauthenticated { .. } => {
            "the bucket denies access; check the credentials and their permissions"
        }
        _ if is_untrusted(error) => {
            "the bucket's certificate is not from a trusted CA; for a private CA, set remote.ca_file"
        }
        _ => "a request to the bucket failed",
    };
    let cause = std::error::Error::source(error).unwrap_or(error);
    RemoteError::Failed(format!("{summary} ({})", describe(cause)))
}

fn is_untrusted(error: &object_store::Error) -> bool {
    use rustls::{CertificateError, Error};
    // An `io::Error` hides the error that it wraps from `source`.
    let mut causes = std::iter::successors(
        Some(error as &(dyn std::error::Error + 'static)),
        |cause| match cause
            .downcast_ref::<std::io::Error>()
            .and_then(std::io::Error::get_ref)
        {
            Some(wrapped) => Some(wrapped),
            None => cause.source(),
        },
    );
    causes.any(|cause| {
        matches!(
            cause.downcast_ref(),
            Some(Error::InvalidCertificate(CertificateError::UnknownIssuer))
        )
    })
}

/// An error and its root cause, in one line.
fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    // After the message, S3 repeats the signed request with its session token.
    text.truncate(text.find("</Message>").unwrap_or(text.len()));
    let root = std::iter::successors(error.source(), |cause| cause.source()).last();
    if let Some(root) = root
        .map(ToString::to_string)
        .filter(|root| !error.to_string().contains(root))
    {
        text = format!("{text}: {root}");
    }
    text.replace(char::is_control, " ")
        .chars()
        .take(MESSAGE_CHARS_MAX)
        .collect()
}
