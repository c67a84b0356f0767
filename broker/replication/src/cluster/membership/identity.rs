//! What this broker says of itself to others, and what they know of it that it does not.
//!
//! Invariant: what peers know of our disk's starts is compared before they believe anything we say.
//! Not here: what others ask for (`peer_requests`).

use super::lineage::{Lineage, Surpassed};
use crate::cluster::metadata::level::FeatureLevel;
use crate::peers::disk_id;
use crate::raft::DiskId;
use bytes::Bytes;
use logd_proto::rpc::v1 as rpc;
use logd_proto::rpc::{PROTOCOL_OF_LINEAGES, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN};
use parking_lot::RwLock;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

pub struct Identity {
    said: RwLock<rpc::Identity>,
    /// This start is being registered: from now on others may know of it from us.
    registering: AtomicBool,
    /// A start of our disk that others know of and that is not this one: our disk is an older copy.
    overtaken: watch::Sender<Option<u64>>,
    /// The latest generation of the metadata that another broker was said to have.
    surpassed: watch::Sender<u32>,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Identity").field(&*self.said.read()).finish()
    }
}

impl Identity {
    /// `build`: what this broker's build understands.
    pub fn new(build: FeatureLevel, disk: u128, start: u64, seeds: Vec<String>) -> Arc<Self> {
        let said = rpc::Identity {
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
            said: RwLock::new(said),
            registering: AtomicBool::new(false),
            overtaken: watch::channel(None).0,
            surpassed: watch::channel(0).0,
        })
    }

    /// What others are told, without the fields that only a member of a cluster can fill in.
    pub(super) fn said(&self) -> rpc::Identity {
        self.said.read().clone()
    }

    /// The id with which this broker's disk votes.
    pub fn disk(&self) -> DiskId {
        let said = self.said.read();
        let bytes = <[u8; 16]>::try_from(&said.disk_incarnation[..]).unwrap_or_default();
        disk_id(u128::from_be_bytes(bytes))
    }

    /// What this broker's build understands.
    pub(in crate::cluster) fn build(&self) -> FeatureLevel {
        FeatureLevel::new(self.said.read().feature_version)
    }

    pub(super) fn belongs_to(&self, cluster_id: &str, node_id: Option<i32>) {
        let mut said = self.said.write();
        cluster_id.clone_into(&mut said.cluster_id);
        said.node_id = node_id;
    }

    /// Where this broker's metadata comes from. Builds that do not know of recoveries cannot take part from then on.
    pub(super) fn descends_from(&self, lineage: Lineage) {
        let mut said = self.said.write();
        said.lineage = lineage.said();
        if !lineage.is_first() {
            said.protocol_version_min = PROTOCOL_OF_LINEAGES;
        }
    }

    pub(in crate::cluster) fn lineage(&self) -> Lineage {
        Lineage::of(self.said.read().lineage)
    }

    /// Resolves when somebody has metadata of a later generation.
    pub(in crate::cluster) fn surpassed(&self) -> impl Future<Output = Surpassed> + use<> {
        let (mut heard, ours) = (self.surpassed.subscribe(), self.lineage().generation);
        async move {
            match heard.wait_for(|theirs| *theirs > ours).await {
                Ok(theirs) => Surpassed {
                    ours,
                    theirs: *theirs,
                },
                Err(_) => std::future::pending().await,
            }
        }
    }

    /// Somebody has metadata of this generation.
    pub(super) fn surpassed_by(&self, generation: u32) {
        self.surpassed.send_if_modified(|latest| {
            let later = generation > *latest;
            *latest = generation.max(*latest);
            later
        });
    }

    pub(super) fn registering(&self) {
        self.registering.store(true, Ordering::Release);
    }

    /// A peer knows of this start of our disk.
    pub(super) fn known_to_have_started(&self, start: u64) {
        let ours = self.said.read().start;
        let registering = self.registering.load(Ordering::Acquire);
        if start > ours || (start == ours && !registering) {
            self.overtaken.send_replace(Some(start));
        }
    }

    /// Resolves when a peer knows of a later start of our disk, with that start.
    pub(super) async fn overtaken(&self) -> u64 {
        let mut overtaken = self.overtaken.subscribe();
        match overtaken.wait_for(Option::is_some).await {
            Ok(start) => start.unwrap_or(0),
            Err(_) => std::future::pending().await,
        }
    }
}
