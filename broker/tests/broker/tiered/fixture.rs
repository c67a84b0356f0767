//! Brokers that share a bucket.

pub use crate::common::partition::*;
use crate::common::{Broker, free_addresses, grpc, until_seen};
use logd_proto::rpc::backup::backup_client::BackupClient;
use logd_proto::rpc::backup::*;
use std::path::{Path, PathBuf};
use tonic::transport::Channel;

pub const SMALL_SEGMENTS: (&str, &str) = ("segment.bytes", "16384");
pub const BACKUP: (&str, &str) = ("logd.backup.enable", "true");
pub const TIERED: [(&str, &str); 3] = [
    SMALL_SEGMENTS,
    ("remote.storage.enable", "true"),
    ("local.retention.bytes", "1"),
];

/// Uploads happen only on request, after a partition's first.
pub const ON_REQUEST: [(&str, &str); 2] = [
    ("LOGD_REMOTE__UPLOAD_INTERVAL_MS", "3600000"),
    ("LOGD_REMOTE__OBJECT_BYTES", "67108864"),
];

pub struct Bucket(tempfile::TempDir);

impl Bucket {
    pub fn new() -> Self {
        let bucket = Self(tempfile::tempdir().expect("a directory"));
        std::fs::create_dir(bucket.0.path().join("volume")).expect("a directory");
        bucket.set_mounted(true);
        bucket
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("my bucket")
    }

    pub fn url(&self) -> String {
        format!("file://{}", self.path().display())
    }

    /// A new cluster, by node ID.
    pub async fn cluster(&self, brokers: usize, settings: &[(&str, &str)]) -> Vec<Broker> {
        let (url, first) = (self.url(), free_addresses());
        let usual = [
            ("LOGD_REMOTE__URL", url.as_str()),
            ("LOGD_REMOTE__UPLOAD_INTERVAL_MS", "200"),
            ("LOGD_REMOTE__OBJECT_BYTES", "20000"),
            ("LOGD_TOPICS__OFFSETS_PARTITIONS", "1"),
            ("LOGD_TOPICS__TRANSACTIONS_PARTITIONS", "1"),
        ];
        let start = |place| {
            let member =
                Broker::spawn_with(place, &first[2].to_string(), &[&usual, settings].concat());
            member.wait();
            member
        };
        let members: Vec<_> = std::iter::once(first)
            .chain((1..brokers).map(|_| free_addresses()))
            .map(start)
            .collect();
        for member in &members {
            until_seen(
                "all brokers",
                || member.brokers(),
                |all| all.len() == brokers,
            )
            .await;
            member.until_formed().await;
        }
        members
    }

    pub async fn broker(&self, settings: &[(&str, &str)]) -> Broker {
        self.cluster(1, settings).await.remove(0)
    }

    /// The objects whose paths contain a text, by name.
    pub fn objects(&self, part: &str) -> Vec<PathBuf> {
        fn walk(path: &Path) -> Vec<PathBuf> {
            match std::fs::read_dir(path) {
                Ok(entries) => entries
                    .flatten()
                    .flat_map(|entry| walk(&entry.path()))
                    .collect(),
                Err(_) => vec![path.to_owned()],
            }
        }
        let mut found = walk(&self.path());
        found.retain(|path| path.to_string_lossy().contains(part));
        found.sort();
        found
    }

    /// The bucket's path is a link, so that an upload in flight cannot recreate it.
    pub fn set_mounted(&self, is_mounted: bool) {
        let (link, target) = (
            self.0.path().join("link"),
            if is_mounted { "volume" } else { "nowhere" },
        );
        std::os::unix::fs::symlink(target, &link).expect("a link");
        std::fs::rename(link, self.path()).expect("renamed");
    }
}

pub async fn admin(broker: &Broker) -> BackupClient<Channel> {
    BackupClient::connect(grpc::endpoint(broker.rpc))
        .await
        .expect("it accepts")
}

/// `None` while the broker starts.
async fn status(broker: &Broker, upload: bool) -> Option<StatusResponse> {
    let (mut admin, request) = (admin(broker).await, StatusRequest::default());
    let response = if upload {
        admin.upload(request).await
    } else {
        admin.status(request).await
    };
    Some(response.ok()?.into_inner())
}

pub async fn until_status(
    broker: &Broker,
    what: &str,
    so: impl Fn(&StatusResponse) -> bool,
) -> StatusResponse {
    until_seen(
        what,
        || status(broker, false),
        |status| status.as_ref().is_some_and(&so),
    )
    .await
    .expect("a status")
}

pub async fn until_partition(
    broker: &Broker,
    topic: &str,
    what: &str,
    so: impl Fn(&PartitionStatus) -> bool,
) -> PartitionStatus {
    let is_it = |p: &PartitionStatus| p.topic == topic && p.leader.is_some() && so(p);
    let status = until_status(broker, what, |status| status.partitions.iter().any(is_it)).await;
    status
        .partitions
        .into_iter()
        .find(is_it)
        .expect("the partition")
}

pub async fn back_up(broker: &Broker) {
    let is_current = |status: &StatusResponse| {
        let is_uploaded = |p: &PartitionStatus| {
            p.leader.is_some()
                && (p.remote_start, p.remote_end) == (p.log_start, p.last_stable)
                && p.has_uploaded(0, 0)
        };
        status.partitions.iter().all(is_uploaded)
            && status.metadata.is_some_and(|m| m.index == m.uploaded_index)
    };
    until_seen(
        "the backup",
        || status(broker, true),
        |status| status.as_ref().is_some_and(is_current),
    )
    .await;
}

/// Waits until a broker has at most the last segment of a tiered topic.
pub async fn until_offloaded(broker: &Broker, topic: &str) {
    back_up(broker).await;
    let id = broker.topic_id(topic).await;
    let has_records = |file: &&PathBuf| file.metadata().is_ok_and(|file| file.len() > 0);
    let segments = async || broker.segment_files(&id).iter().filter(has_records).count();
    until_seen("local retention", segments, |segments| *segments <= 1).await;
}

/// Restores a topic, or the cluster for an empty name, and waits for the end.
pub async fn restore(
    broker: &Broker,
    from: &str,
    topic: &str,
    new_name: &str,
) -> Result<RestoreResponse, tonic::Status> {
    until_status(broker, "the bucket's check", |status| {
        status.errors.is_empty()
    })
    .await;
    let request = RestoreSelection {
        from: from.into(),
        topic: topic.into(),
        new_name: new_name.into(),
        ..RestoreSelection::default()
    };
    let response = admin(broker)
        .await
        .restore_with_options(without_options(request))
        .await?
        .into_inner();
    until_status(broker, "the restore", |status| status.restores.is_empty()).await;
    Ok(response)
}

pub fn without_options(selection: RestoreSelection) -> RestoreRequest {
    RestoreRequest {
        selection: Some(selection),
        ..RestoreRequest::default()
    }
}
