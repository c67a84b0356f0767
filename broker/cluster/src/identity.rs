//! This broker's identity in handshakes, and what handshakes reveal about it: a stale disk, or outdated
//! metadata.
//!
//! The start counter that a peer knows for our disk is compared before the peer accepts anything from us.

use super::lineage::{Lineage, MetadataSuperseded};
use super::metadata::level::FeatureLevel;
use bytes::Bytes;
use logd_proto::rpc::{PROTOCOL_OF_LINEAGES, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN, peer as rpc};
use logd_replication::peers::disk_id;
use logd_replication::raft::DiskId;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

/// How every release refuses requests until it has opened its metadata.
pub(crate) const NOT_A_MEMBER: &str = "this broker belongs to no cluster yet";

pub struct BrokerIdentity {
    wire: RwLock<rpc::Identity>,
    /// The last start of our disk that others may know from this data directory.
    published_start: AtomicU64,
    /// The starts of other disks in the membership file. After a restart they can be newer than the applied metadata.
    peer_starts: RwLock<BTreeMap<DiskId, u64>>,
    /// A start of our disk that others know of and that we have not published: our disk is an older copy.
    stale_disk_detected: watch::Sender<Option<u64>>,
    /// The latest metadata generation that a peer has reported.
    newest_generation: watch::Sender<u32>,
}

impl std::fmt::Debug for BrokerIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Identity").field(&*self.wire.read()).finish()
    }
}

impl BrokerIdentity {
    /// `build` is the highest feature level that this broker's build supports.
    pub fn new(
        build: FeatureLevel,
        disk: u128,
        start: u64,
        published_start: u64,
        seeds: Vec<String>,
    ) -> Arc<Self> {
        let wire = rpc::Identity {
            cluster_id: String::new(),
            node_id: None,
            disk_incarnation: Bytes::copy_from_slice(&disk.to_be_bytes()),
            protocol_version: PROTOCOL_VERSION,
            protocol_version_min: PROTOCOL_VERSION_MIN,
            feature_version: build.number(),
            seeds,
            start,
            // Filled in each time that the identity is asked for.
            feature_level: 0,
            lineage: None,
            metadata_led: false,
        };
        Arc::new(Self {
            wire: RwLock::new(wire),
            published_start: AtomicU64::new(published_start),
            peer_starts: RwLock::default(),
            stale_disk_detected: watch::channel(None).0,
            newest_generation: watch::channel(0).0,
        })
    }

    /// The handshake's identity, without the fields that only a member can fill in.
    pub(super) fn to_wire(&self) -> rpc::Identity {
        self.wire.read().clone()
    }

    /// The id with which this broker's disk votes.
    pub fn disk(&self) -> DiskId {
        let wire = self.wire.read();
        let bytes = <[u8; 16]>::try_from(&wire.disk_incarnation[..]).unwrap_or_default();
        disk_id(u128::from_be_bytes(bytes))
    }

    /// The highest feature level that this broker's build supports.
    pub(super) fn build(&self) -> FeatureLevel {
        FeatureLevel::new(self.wire.read().feature_version)
    }

    pub(super) fn set_cluster(&self, cluster_id: &str, node_id: Option<i32>) {
        let mut wire = self.wire.write();
        cluster_id.clone_into(&mut wire.cluster_id);
        wire.node_id = node_id;
    }

    /// Sets the lineage of this broker's metadata. After a forced recovery, builds that do not know of recoveries cannot connect.
    pub(super) fn set_lineage(&self, lineage: Lineage) {
        let mut wire = self.wire.write();
        wire.lineage = lineage.to_wire();
        if !lineage.is_first() {
            wire.protocol_version_min = PROTOCOL_OF_LINEAGES;
        }
    }

    pub(super) fn lineage(&self) -> Lineage {
        Lineage::from_wire(self.wire.read().lineage)
    }

    /// Resolves when a peer has metadata of a later generation.
    pub(super) fn superseded(&self) -> impl Future<Output = MetadataSuperseded> + use<> {
        let (mut newest, ours) = (
            self.newest_generation.subscribe(),
            self.lineage().generation,
        );
        async move {
            match newest
                .wait_for(|theirs| *theirs > ours)
                .await
                .map(|theirs| *theirs)
            {
                Ok(theirs) => MetadataSuperseded { ours, theirs },
                Err(_) => std::future::pending().await,
            }
        }
    }

    /// A peer has metadata of this generation.
    pub(super) fn on_newer_generation(&self, generation: u32) {
        self.newest_generation.send_if_modified(|latest| {
            let later = generation > *latest;
            *latest = generation.max(*latest);
            later
        });
    }

    pub(super) fn start(&self) -> u64 {
        self.wire.read().start
    }

    pub(super) fn published_start(&self) -> u64 {
        self.published_start.load(Ordering::Acquire)
    }

    /// Call this after the start is durable on the disk, and before any peer can learn of it.
    pub(super) fn set_published_start(&self, start: u64) {
        self.published_start.store(start, Ordering::Release);
    }

    pub(super) fn peer_starts(&self) -> BTreeMap<DiskId, u64> {
        self.peer_starts.read().clone()
    }

    /// 0 for a disk that has never registered.
    pub(super) fn peer_start(&self, disk: DiskId) -> u64 {
        self.peer_starts.read().get(&disk).copied().unwrap_or(0)
    }

    pub(super) fn set_peer_starts(&self, starts: BTreeMap<DiskId, u64>) {
        *self.peer_starts.write() = starts;
    }

    /// A peer knows of this start of our disk.
    pub(super) fn on_known_start(&self, start: u64) {
        if start > self.published_start() {
            self.stale_disk_detected
                .send_modify(|known| *known = Some(start).max(*known));
        }
    }

    /// Whether a peer knows of a start of our disk that we have not published. Such a disk must not vote.
    pub fn is_stale(&self) -> bool {
        self.stale_disk_detected.borrow().is_some()
    }

    /// Resolves when a peer knows of a later start of our disk, with that start.
    pub(super) async fn stale_disk_detected(&self) -> u64 {
        let mut stale_disk_detected = self.stale_disk_detected.subscribe();
        match stale_disk_detected
            .wait_for(Option::is_some)
            .await
            .map(|start| *start)
        {
            Ok(start) => start.unwrap_or(0),
            Err(_) => std::future::pending().await,
        }
    }
}
