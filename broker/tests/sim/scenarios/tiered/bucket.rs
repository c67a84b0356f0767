//! An object store in memory, with seeded delays, errors and outages. A put can land after it has failed, or after its
//! broker has died.

use crate::harness::rng::Rng;
use async_trait::async_trait;
use bytes::Bytes;
use logd::config::start::{Config, RawConfig};
use logd_tiered::RemoteError;
use logd_tiered::bucket::{Bucket, BucketUrl, Directory, ListedObject, StoreBucket};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

type Result<T> = std::result::Result<T, RemoteError>;

/// How long after its failure a put can land.
pub const LATE_MS: u64 = 3_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Put,
    Get,
    List,
    Delete,
}

#[derive(Debug, Default)]
pub struct BucketState {
    pub now_ms: i64,
    /// Without it, every request succeeds at once.
    pub faults: Option<Rng>,
    /// Until when requests fail: all, or those of one kind.
    outage: (i64, Option<Operation>),
    /// With the time at which they landed.
    pub objects: BTreeMap<String, (i64, Bytes)>,
    /// With the time at which they will land.
    in_flight: BTreeMap<String, (i64, Bytes)>,
    pub downloaded: BTreeSet<String>,
    pub last_request_ms: i64,
    pub deleted: u64,
    pub unanswered_puts: u64,
}

/// What becomes of a request.
#[derive(Default)]
struct Response {
    delay_ms: u64,
    fails: bool,
    /// A write that fails takes effect nevertheless, so much later.
    late_ms: Option<u64>,
}

impl Response {
    async fn wait(&self) -> Result<()> {
        tokio::time::sleep(Duration::from_millis(self.delay_ms)).await;
        match self.fails {
            true => Err(RemoteError::Failed("injected bucket failure".into())),
            false => Ok(()),
        }
    }
}

#[derive(Debug, Clone, Default)]
pub struct SimBucket(pub Arc<Mutex<BucketState>>);

impl SimBucket {
    pub fn directory(&self) -> Directory {
        Directory {
            bucket: Arc::new(self.clone()),
            path: "cluster".into(),
        }
    }

    pub fn now_ms(&self) -> i64 {
        self.0.lock().now_ms
    }

    /// A bucket with the same objects and no faults.
    pub fn snapshot(&self) -> Self {
        let copy = Self::default();
        copy.0.lock().objects = self.0.lock().objects.clone();
        copy
    }

    /// Called every millisecond.
    pub fn tick(&self, now_ms: i64) {
        let state = &mut *self.0.lock();
        state.now_ms = now_ms;
        state
            .objects
            .extend(state.in_flight.extract_if(.., |_, (at, _)| *at <= now_ms));
        if let Some(rng) = &mut state.faults
            && rng.range(0..8_000) == 0
        {
            let only = rng.pick(&[None, Some(Operation::Put), Some(Operation::Delete)]);
            state.outage = (now_ms + rng.range(500..5_000) as i64, only);
        }
    }

    fn request(&self, operation: Operation) -> Response {
        let state = &mut *self.0.lock();
        state.last_request_ms = state.now_ms;
        let Some(rng) = &mut state.faults else {
            return Response::default();
        };
        let (until, only) = state.outage;
        let is_down = state.now_ms < until && only.is_none_or(|only| only == operation);
        let fails = is_down || rng.chance(25);
        let delay = if rng.chance(10) { 100..2_000 } else { 1..20 };
        let late = [None, Some(0), Some(rng.range(1..LATE_MS))];
        Response {
            delay_ms: rng.range(delay),
            fails,
            late_ms: rng.pick(&late).filter(|_| fails),
        }
    }

    async fn download(&self, path: &str) -> Result<Bytes> {
        self.request(Operation::Get).wait().await?;
        let mut state = self.0.lock();
        state.downloaded.insert(path.into());
        let bytes = state.objects.get(path).map(|(_, bytes)| bytes.clone());
        bytes.ok_or_else(|| RemoteError::Missing(path.into()))
    }
}

#[async_trait]
impl Bucket for SimBucket {
    async fn put(&self, path: &str, parts: Vec<Bytes>) -> Result<()> {
        let response = self.request(Operation::Put);
        if !response.fails || response.late_ms.is_some() {
            let mut state = self.0.lock();
            let at = state.now_ms + (response.delay_ms + response.late_ms.unwrap_or(0)) as i64;
            state
                .in_flight
                .insert(path.into(), (at, parts.concat().into()));
            state.unanswered_puts += u64::from(response.fails);
        }
        response.wait().await?;
        let state = &mut *self.0.lock();
        state.objects.extend(state.in_flight.remove_entry(path));
        Ok(())
    }

    async fn get(&self, path: &str, range: Range<u64>) -> Result<Bytes> {
        let bytes = self.download(path).await?;
        match range.end <= bytes.len() as u64 {
            true => Ok(bytes.slice(range.start as usize..range.end as usize)),
            false => Err(RemoteError::Damaged {
                path: path.into(),
                why: "it is truncated".into(),
            }),
        }
    }

    async fn list(&self, directory: &str) -> Result<Vec<ListedObject>> {
        self.request(Operation::List).wait().await?;
        let (state, prefix) = (self.0.lock(), format!("{directory}/"));
        // Callers must not rely on the order.
        let below = state
            .objects
            .iter()
            .rev()
            .filter(|(path, _)| path.starts_with(&prefix));
        let listed = below.map(|(path, (at, bytes))| ListedObject {
            path: path.clone(),
            bytes: bytes.len() as u64,
            modified_ms: *at,
        });
        Ok(listed.collect())
    }

    async fn subdirectories(&self, directory: &str) -> Result<Vec<String>> {
        let listed = self.list(directory).await?;
        let nested = listed
            .iter()
            .filter_map(|o| o.path[directory.len() + 1..].split_once('/'));
        let mut names: Vec<_> = nested.map(|(name, _)| name.to_owned()).collect();
        names.dedup();
        Ok(names)
    }

    async fn copy(&self, from: &str, to: &str) -> Result<()> {
        let bytes = self.download(from).await?;
        self.put(to, vec![bytes]).await
    }

    async fn delete(&self, paths: Vec<String>) -> Result<()> {
        let response = self.request(Operation::Delete);
        let result = response.wait().await;
        if !response.fails || response.late_ms.is_some() {
            let state = &mut *self.0.lock();
            state.deleted += paths
                .iter()
                .filter_map(|path| state.objects.remove(path))
                .count() as u64;
        }
        result
    }
}

async fn check_contract(root: Directory) -> Result<()> {
    let (bucket, path) = (&root.bucket, |name: &str| root.path_of(name));
    let list = async |name: &str| -> Result<BTreeMap<String, u64>> {
        let listed = bucket.list(&path(name)).await?;
        Ok(listed.into_iter().map(|o| (o.path, o.bytes)).collect())
    };
    let (object, missing) = (path("1/object"), path("1/missing"));
    assert!(list("1").await?.is_empty());
    assert!(bucket.subdirectories(&path("1")).await?.is_empty());

    bucket
        .put(&object, vec!["abc".into(), "def".into()])
        .await?;
    assert_eq!(bucket.get(&object, 2..5).await?, "cde");
    for beyond in [4..7, 6..7, 8..9] {
        let read = bucket.get(&object, beyond).await;
        assert!(matches!(read, Err(RemoteError::Damaged { .. })), "{read:?}");
    }
    let not_found = Some(RemoteError::Missing(missing.clone()));
    assert_eq!(bucket.get(&missing, 0..1).await.err(), not_found);
    assert_eq!(
        bucket.copy(&missing, &path("1/copy")).await.err(),
        not_found
    );

    for name in ["1/a/b/copy", "1/a/copy", "10/copy"] {
        bucket.copy(&object, &path(name)).await?;
    }
    let mut below = ["1/a/b/copy", "1/a/copy", "1/object"].map(path).to_vec();
    assert_eq!(
        list("1").await?,
        below.iter().map(|path| (path.clone(), 6)).collect()
    );
    assert_eq!(bucket.subdirectories(&path("1")).await?, ["a"]);

    below.insert(0, missing);
    bucket.delete(below).await?;
    bucket.delete(Vec::new()).await?;
    assert!(list("1").await?.is_empty());
    assert_eq!(bucket.subdirectories(&root.path).await?, ["10"]);
    assert!(bucket.has_objects(&path("10")).await? && !bucket.has_objects(&path("1")).await?);
    assert_eq!(bucket.get(&path("10/copy"), 0..6).await?, "abcdef");
    Ok(())
}

#[tokio::test]
async fn the_simulated_and_the_real_bucket_keep_the_same_contract() {
    check_contract(SimBucket::default().directory())
        .await
        .unwrap();

    let directory = tempfile::tempdir().unwrap();
    let url: BucketUrl = format!("file://{}", directory.path().display())
        .parse()
        .unwrap();
    let config = Config::try_from(RawConfig::default()).unwrap().remote;
    let bucket = Arc::new(StoreBucket::open(&url, &config).await.unwrap());
    check_contract(Directory {
        bucket,
        path: url.prefix,
    })
    .await
    .unwrap();
}
