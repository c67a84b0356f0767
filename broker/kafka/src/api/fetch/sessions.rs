//! The broker's fetch sessions: what a request changes in its session, before and after the read.
//!
//! Invariant: no task holds the cache's lock and a session's lock at once. It takes a session's
//! handle from the cache, uses the session, and then tells the cache.
//! Not here: reading.

use super::cache::{Cache, CacheLimits, Privilege};
use super::session::{Found, Naming, Session, Wanted, wanted};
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

type Shared = Arc<Mutex<Session>>;

/// What a request has to do with sessions.
enum Part {
    None,
    Opens(Naming, Privilege),
    Goes {
        id: i32,
        epoch: i32,
        session: Shared,
    },
}

/// A request that is being answered.
pub struct Asked {
    /// What to read, in order.
    pub wanted: Vec<Wanted>,
    /// Each read subscribes this queue first.
    pub ready: Arc<ReadyQueue>,
    part: Part,
}

impl Asked {
    /// Whether there is nothing to wait for. A session's idle partitions are not among `wanted`.
    pub fn has_no_partitions(&self) -> bool {
        self.wanted.is_empty() && !matches!(self.part, Part::Goes { .. })
    }

    /// Returns the tokens of the partitions that have changed, and adds those to `wanted`. The others keep their order.
    ///
    /// # Errors
    /// If another request of the session has come meanwhile.
    pub fn take_changed(&mut self) -> Result<BTreeSet<u64>, ErrorCode> {
        let Part::Goes { epoch, session, .. } = &self.part else {
            return Ok(self.ready.take());
        };
        let (wanted, changed) = session.lock().collect_ready(*epoch)?;
        self.wanted = wanted;
        Ok(changed)
    }

    /// The session that the request goes on with.
    pub fn session_id(&self) -> i32 {
        match self.part {
            Part::Goes { id, .. } => id,
            Part::None | Part::Opens(..) => NO_SESSION,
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
    cache: Mutex<Cache<Shared>>,
}

impl Sessions {
    pub fn new(limits: CacheLimits) -> Self {
        Self {
            cache: Mutex::new(Cache::new(limits)),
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
        naming: Naming,
        request: &FetchRequest,
        conditions: ReadConditions,
    ) -> Result<Asked, ErrorCode> {
        let (id, epoch) = (request.session_id, request.session_epoch);
        if epoch == FIRST_EPOCH || epoch == NO_EPOCH {
            if id != NO_SESSION {
                self.cache.lock().remove(id);
            }
            let opens = epoch == FIRST_EPOCH;
            return Ok(Asked {
                wanted: wanted(request, naming),
                ready: ReadyQueue::new(),
                part: if opens {
                    Part::Opens(naming, privilege(request))
                } else {
                    Part::None
                },
            });
        }
        self.go_on(now, naming, request, conditions)
    }

    fn go_on(
        &self,
        now: Instant,
        naming: Naming,
        request: &FetchRequest,
        conditions: ReadConditions,
    ) -> Result<Asked, ErrorCode> {
        let (id, epoch) = (request.session_id, request.session_epoch);
        let unknown = ErrorCode::FetchSessionIdNotFound;
        let session = self.cache.lock().get(id).cloned().ok_or(unknown)?;
        let (wanted, ready, size) = {
            let mut session = session.lock();
            let wanted = session.advance(epoch, naming, request, (conditions, now))?;
            (wanted, session.ready().clone(), session.len())
        };
        if size == 0 {
            self.cache.lock().remove(id);
            let part = Part::None;
            return Ok(Asked {
                wanted,
                ready,
                part,
            });
        }
        if !self.cache.lock().touch(id, now, size) {
            return Err(unknown);
        }
        let part = Part::Goes { id, epoch, session };
        Ok(Asked {
            wanted,
            ready,
            part,
        })
    }

    /// Returns the session's number, and those results that go into the answer.
    ///
    /// # Errors
    /// If another request of the session has come meanwhile.
    pub fn finish(
        &self,
        now: Instant,
        asked: Asked,
        found: Vec<Found>,
    ) -> Result<(i32, Vec<Found>), ErrorCode> {
        match asked.part {
            Part::None => Ok((NO_SESSION, found)),
            Part::Opens(_, _) if asked.wanted.is_empty() => Ok((NO_SESSION, found)),
            Part::Opens(naming, privilege) => {
                let session = Session::open(naming, &asked.wanted, &found);
                let (size, session) = (session.len(), Arc::new(Mutex::new(session)));
                let mut cache = self.cache.lock();
                let id = cache.insert(now, privilege, size, session, rand::random::<i32>);
                Ok((id.unwrap_or(NO_SESSION), found))
            }
            Part::Goes { id, epoch, session } => {
                let news = session.lock().answer(epoch, found)?;
                Ok((id, news))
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
