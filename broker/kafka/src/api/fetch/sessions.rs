//! The broker's fetch sessions: what a request changes in its session, before and after the read.
//!
//! No task holds the cache's lock and a session's lock at once. It takes a session's handle from
//! the cache, uses the session, and then updates the cache.

use super::cache::{CacheLimits, Privilege, SessionCache};
use super::session::{
    FetchSession, PartitionResult, RequestedPartition, TopicNaming, requested_partitions,
};
use logd_proto::ErrorCode;
use logd_proto::fetch::FetchRequest;
use logd_replication::partition::{ReadConditions, ReadyQueue};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

/// The request is outside of sessions, or ends one.
const NO_EPOCH: i32 = -1;
/// The request opens a new session.
pub const FIRST_EPOCH: i32 = 0;
pub const NO_SESSION: i32 = 0;

type SharedSession = Arc<Mutex<FetchSession>>;

/// What a request has to do with sessions.
enum FetchKind {
    Sessionless,
    /// It names all its partitions, and opens a session if the cache has space.
    Full(TopicNaming, Privilege),
    /// It names what has changed since the session's previous request.
    Incremental {
        id: i32,
        epoch: i32,
        session: SharedSession,
    },
}

/// The partitions of a request, and its session.
pub struct FetchContext {
    /// What to read, in order.
    pub partitions: Vec<RequestedPartition>,
    /// Each read subscribes this queue first.
    pub ready: Arc<ReadyQueue>,
    kind: FetchKind,
}

impl FetchContext {
    /// Whether there is nothing to wait for. A session's idle partitions are not among `partitions`.
    pub fn has_no_partitions(&self) -> bool {
        self.partitions.is_empty() && !matches!(self.kind, FetchKind::Incremental { .. })
    }

    /// Returns the tokens of the partitions that have changed, and adds those to `partitions`. The others keep their order.
    ///
    /// # Errors
    /// If another request of the session has come meanwhile.
    pub fn take_changed(&mut self) -> Result<BTreeSet<u64>, ErrorCode> {
        let FetchKind::Incremental { epoch, session, .. } = &self.kind else {
            return Ok(self.ready.take());
        };
        let (partitions, changed) = session.lock().collect_ready(*epoch)?;
        self.partitions = partitions;
        Ok(changed)
    }

    /// The session that the request continues.
    pub fn session_id(&self) -> i32 {
        match self.kind {
            FetchKind::Incremental { id, .. } => id,
            FetchKind::Sessionless | FetchKind::Full(..) => NO_SESSION,
        }
    }
}

/// Counted for the metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionCounts {
    pub sessions: usize,
    pub partitions: usize,
    pub evictions: u64,
}

#[derive(Debug)]
pub struct Sessions {
    cache: Mutex<SessionCache<SharedSession>>,
}

impl Sessions {
    pub fn new(limits: CacheLimits) -> Self {
        Self {
            cache: Mutex::new(SessionCache::new(limits)),
        }
    }

    pub fn set_limits(&self, limits: CacheLimits) {
        self.cache.lock().set_limits(limits);
    }

    pub fn counts(&self) -> SessionCounts {
        let cache = self.cache.lock();
        SessionCounts {
            sessions: cache.len(),
            partitions: cache.partitions(),
            evictions: cache.evictions(),
        }
    }

    /// Finds out what to read for a request.
    ///
    /// # Errors
    /// If its session does not exist, or if it is not that session's next request.
    pub fn begin(
        &self,
        now: Instant,
        naming: TopicNaming,
        request: &FetchRequest,
        conditions: ReadConditions,
    ) -> Result<FetchContext, ErrorCode> {
        let (id, epoch) = (request.session_id, request.session_epoch);
        if epoch == FIRST_EPOCH || epoch == NO_EPOCH {
            if id != NO_SESSION {
                self.cache.lock().remove(id);
            }
            let opens = epoch == FIRST_EPOCH;
            return Ok(FetchContext {
                partitions: requested_partitions(request, naming),
                ready: ReadyQueue::new(),
                kind: if opens {
                    FetchKind::Full(naming, privilege(request))
                } else {
                    FetchKind::Sessionless
                },
            });
        }
        self.begin_incremental(now, naming, request, conditions)
    }

    fn begin_incremental(
        &self,
        now: Instant,
        naming: TopicNaming,
        request: &FetchRequest,
        conditions: ReadConditions,
    ) -> Result<FetchContext, ErrorCode> {
        let (id, epoch) = (request.session_id, request.session_epoch);
        let unknown = ErrorCode::FetchSessionIdNotFound;
        let session = self.cache.lock().get(id).cloned().ok_or(unknown)?;
        let (partitions, ready, size) = {
            let mut session = session.lock();
            let partitions = session.advance(epoch, naming, request, (conditions, now))?;
            (partitions, session.ready().clone(), session.len())
        };
        if size == 0 {
            self.cache.lock().remove(id);
            let kind = FetchKind::Sessionless;
            return Ok(FetchContext {
                partitions,
                ready,
                kind,
            });
        }
        if !self.cache.lock().touch(id, now, size) {
            return Err(unknown);
        }
        let kind = FetchKind::Incremental { id, epoch, session };
        Ok(FetchContext {
            partitions,
            ready,
            kind,
        })
    }

    /// Returns the session ID and the results that belong in the response.
    ///
    /// # Errors
    /// If another request of the session has come meanwhile.
    pub fn finish(
        &self,
        now: Instant,
        fetch: FetchContext,
        results: Vec<PartitionResult>,
    ) -> Result<(i32, Vec<PartitionResult>), ErrorCode> {
        match fetch.kind {
            FetchKind::Sessionless => Ok((NO_SESSION, results)),
            FetchKind::Full(_, _) if fetch.partitions.is_empty() => Ok((NO_SESSION, results)),
            FetchKind::Full(naming, privilege) => {
                let session = FetchSession::open(naming, &fetch.partitions, &results);
                let (size, session) = (session.len(), Arc::new(Mutex::new(session)));
                let mut cache = self.cache.lock();
                let id = cache.insert(now, privilege, size, session, rand::random::<i32>);
                Ok((id.unwrap_or(NO_SESSION), results))
            }
            FetchKind::Incremental { id, epoch, session } => {
                let updates = session.lock().filter_results(epoch, results)?;
                Ok((id, updates))
            }
        }
    }
}

fn privilege(request: &FetchRequest) -> Privilege {
    if request.replica_id >= 0 {
        Privilege::Replica
    } else {
        Privilege::Consumer
    }
}
