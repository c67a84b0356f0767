//! The state that a member's background task shares with the consumer.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use logd_proto::StrBytes;
use regex::Regex;
use tokio::sync::watch;

use super::config::{GroupConfig, GroupProtocol};
use super::coordinator::CoordinatorClient;
use crate::cluster::Cluster;
use crate::consumer::options::PartitionKey;
use crate::consumer::poll_timer::PollTimer;
use crate::error::ConsumeError;

/// The generation of a member that has not joined.
const NO_EPOCH: i32 = -1;

/// How the coordinator knows this member.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    /// Empty until a classic coordinator has issued one.
    pub member_id: String,
    /// The generation, or the member epoch.
    pub epoch: i32,
    /// Increases when the membership is lost.
    pub session: u64,
}

/// The partitions that the consumer is to read.
#[derive(Clone, Debug, Default)]
pub(super) struct Assignment {
    pub version: u64,
    pub session: u64,
    pub partitions: BTreeSet<PartitionKey>,
    /// `false` while the member waits to join.
    pub is_joined: bool,
}

/// Why a session ended.
#[derive(Debug)]
pub(super) enum SessionEnd {
    /// The member rejoins by itself.
    Lost(ConsumeError),
    /// The application did not accept an assignment within the rebalance timeout, or exceeded its poll interval.
    Stalled,
    /// The application gets the error.
    Failed(ConsumeError),
}

#[derive(Debug)]
pub(super) struct Membership {
    pub cluster: Arc<Cluster>,
    pub config: GroupConfig,
    pub pattern: Option<Regex>,
    pub poll_timer: Option<PollTimer>,
    /// For joins and heartbeats.
    pub coordinator: CoordinatorClient,
    /// For offsets and for leaving, which must not wait behind a join.
    pub offset_coordinator: CoordinatorClient,
    identity: Mutex<Identity>,
    assignment: watch::Sender<Assignment>,
    /// The consumer reads no partition outside the assignment of this version.
    accepted: watch::Sender<u64>,
}

impl Membership {
    pub fn new(
        cluster: Arc<Cluster>,
        config: GroupConfig,
        pattern: Option<Regex>,
    ) -> Result<Membership, ConsumeError> {
        let member_id = match config.protocol {
            GroupProtocol::Consumer => crate::login::nonce().ok_or_else(|| {
                ConsumeError::Configuration(
                    "no random numbers are available for the member id".into(),
                )
            })?,
            _ => String::new(),
        };
        let coordinator = CoordinatorClient::new(&cluster, &config.group);
        Ok(Membership {
            poll_timer: config.max_poll_interval.map(PollTimer::new),
            offset_coordinator: coordinator.with_own_connection(),
            coordinator,
            identity: Mutex::new(Identity {
                member_id,
                epoch: NO_EPOCH,
                session: 0,
            }),
            assignment: watch::Sender::default(),
            accepted: watch::Sender::default(),
            cluster,
            config,
            pattern,
        })
    }

    pub fn identity(&self) -> MutexGuard<'_, Identity> {
        self.identity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn group_id(&self) -> StrBytes {
        (&*self.config.group).into()
    }

    pub fn instance_id(&self) -> Option<StrBytes> {
        self.config.instance_id.as_deref().map(Into::into)
    }

    pub fn request_timeout(&self) -> Duration {
        self.cluster.settings.request_timeout
    }

    /// A heartbeat to a hung coordinator must leave time to find the next one.
    pub fn heartbeat_timeout(&self) -> Duration {
        self.request_timeout().min(self.config.session_timeout / 3)
    }

    pub fn watch_assignment(&self) -> watch::Receiver<Assignment> {
        self.assignment.subscribe()
    }

    pub fn partitions(&self) -> BTreeSet<PartitionKey> {
        self.assignment.borrow().partitions.clone()
    }

    /// Offers an assignment to the consumer, unless it is the current one.
    pub fn publish(&self, partitions: BTreeSet<PartitionKey>, is_joined: bool) {
        self.assignment.send_if_modified(|current| {
            let differs = current.partitions != partitions || current.is_joined != is_joined;
            (current.partitions, current.is_joined) = (partitions, is_joined);
            current.version += u64::from(differs);
            differs
        });
    }

    pub fn accept(&self, version: u64) {
        self.accepted.send_replace(version);
    }

    pub fn is_accepted(&self) -> bool {
        let version = self.assignment.borrow().version;
        *self.accepted.borrow() == version
    }

    pub async fn until_accepted(&self) {
        let version = self.assignment.borrow().version;
        // The sender is a field of `self`, so the wait cannot fail.
        drop(
            self.accepted
                .subscribe()
                .wait_for(|accepted| *accepted == version)
                .await,
        );
    }

    /// Takes all partitions from the consumer, and fences the commits that it has begun. Returns the session's member id.
    pub fn end_session(&self) -> String {
        let mut identity = self.identity();
        let member_id = identity.member_id.clone();
        identity.session += 1;
        identity.epoch = NO_EPOCH;
        if self.config.protocol != GroupProtocol::Consumer {
            identity.member_id.clear();
        }
        self.assignment.send_modify(|current| {
            *current = Assignment {
                version: current.version + 1,
                session: identity.session,
                ..Assignment::default()
            };
        });
        member_id
    }
}
