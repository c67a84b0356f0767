//! Share sessions: the partitions that one member fetches from this broker. A session ends with its connection.

use crate::error::ShareError;
use crate::fetched::FetchedPartitions;
use crate::partition::PartitionConsumer;
use crate::{Name, PartitionId};
use logd_base::metrics;
use logd_proto::ErrorCode;
use logd_replication::partition::ReadConditions;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::time::Instant;

pub const INITIAL_EPOCH: i32 = 0;
pub const FINAL_EPOCH: i32 = -1;

/// A session keeps partitions that do not exist here, because its client names each only once.
const PARTITIONS_MAX: usize = 10_000;

/// A connection has at most so many sessions, and at most half of the broker's. Clients use one.
const SESSIONS_PER_CONNECTION_MAX: usize = 16;

/// Dropping it releases the member's locks.
pub struct Session {
    pub(crate) group: Name,
    pub(crate) fetched: Mutex<FetchedPartitions>,
    /// Also of partitions that are no longer fetched, while the member has locks there.
    pub(crate) consumers: Mutex<BTreeMap<PartitionId, Arc<PartitionConsumer>>>,
}

/// The partitions that a fetch looks at first.
#[derive(Default)]
pub struct DuePartitions {
    pub ids: Vec<PartitionId>,
    /// The session and the request's number in it, if the session leaves out idle partitions.
    pub(crate) wide: Option<(Arc<Session>, u64)>,
}

impl From<PartitionId> for DuePartitions {
    fn from(id: PartitionId) -> Self {
        Self {
            ids: vec![id],
            wide: None,
        }
    }
}

impl Session {
    /// Returns the partitions to fetch now.
    ///
    /// # Errors
    /// If they would be too many.
    pub fn update(
        self: &Arc<Self>,
        added: impl Iterator<Item = PartitionId>,
        forgotten: impl Iterator<Item = PartitionId>,
        conditions: ReadConditions,
    ) -> Result<DuePartitions, ShareError> {
        let (mut fetched, mut has_forgotten) = (self.fetched.lock(), false);
        added.for_each(|id| fetched.add(id));
        for id in forgotten {
            fetched.forget(&id);
            has_forgotten = true;
        }
        if fetched.len() > PARTITIONS_MAX {
            fetched.clear();
            let why = format!("a share session can have at most {PARTITIONS_MAX} partitions");
            return Err(ShareError::new(ErrorCode::InvalidRequest, why));
        }
        let (request, is_scan) = fetched.begin_request(conditions, Instant::now().into_std());
        if is_scan || has_forgotten {
            let mut consumers = self.consumers.lock();
            consumers.retain(|id, consumer| fetched.token(id).is_some() || consumer.holds_locks());
        }
        Ok(DuePartitions {
            ids: fetched.due(),
            wide: fetched.is_wide().then(|| (self.clone(), request)),
        })
    }

    fn holds_locks(&self) -> bool {
        self.consumers.lock().values().any(|c| c.holds_locks())
    }
}

struct SessionEntry {
    connection: u64,
    next_epoch: i32,
    used_at: Instant,
    session: Arc<Session>,
}

/// By group and member.
#[derive(Default)]
pub struct SessionTable(Mutex<HashMap<(Name, Name), SessionEntry>>);

impl SessionTable {
    /// Opens, continues or closes a session, as its epoch says.
    ///
    /// # Errors
    /// If the session is unknown, the epoch is not its next, the connection has too many sessions, or the broker has `limit`.
    pub fn begin_request(
        &self,
        key: (Name, Name),
        epoch: i32,
        connection: u64,
        limit: usize,
    ) -> Result<Arc<Session>, ShareError> {
        let mut table = self.0.lock();
        let joins_connection = match table.get(&key) {
            Some(entry) => {
                entry.connection != connection && [INITIAL_EPOCH, entry.next_epoch].contains(&epoch)
            }
            None => epoch == INITIAL_EPOCH,
        };
        if joins_connection {
            let own_limit = (limit / 2).clamp(1, SESSIONS_PER_CONNECTION_MAX);
            evict_if_full(&mut table, connection, own_limit)?;
        }
        if epoch == INITIAL_EPOCH && !table.contains_key(&key) {
            if table.len() >= limit {
                let why = format!(
                    "this broker has {limit} share sessions (group.share.max.share.sessions)"
                );
                return Err(ShareError::new(ErrorCode::ShareSessionLimitReached, why));
            }
            let session = Arc::new(Session {
                group: key.0.clone(),
                fetched: Mutex::new(FetchedPartitions::new()),
                consumers: Mutex::default(),
            });
            let entry = SessionEntry {
                connection,
                next_epoch: epoch,
                used_at: Instant::now(),
                session,
            };
            table.insert(key.clone(), entry);
            metrics::share_sessions_changed(1);
        }
        let entry = table.get_mut(&key).ok_or(ErrorCode::ShareSessionNotFound)?;
        let session = entry.session.clone();
        match epoch {
            FINAL_EPOCH => {
                table.remove(&key);
                metrics::share_sessions_changed(-1);
                return Ok(session);
            }
            // As in Kafka, a member that starts a new session keeps its locks.
            INITIAL_EPOCH => {
                session.fetched.lock().clear();
                session
                    .consumers
                    .lock()
                    .retain(|_, consumer| consumer.holds_locks());
            }
            _ if epoch == entry.next_epoch => {}
            _ => return Err(ErrorCode::InvalidShareSessionEpoch.into()),
        }
        entry.used_at = Instant::now();
        (entry.connection, entry.next_epoch) = (connection, epoch.checked_add(1).unwrap_or(1));
        Ok(session)
    }

    pub fn connection_closed(&self, connection: u64) {
        let is_closed = |_: &_, entry: &mut SessionEntry| entry.connection == connection;
        let closed: Vec<_> = self.0.lock().extract_if(is_closed).collect();
        if !closed.is_empty() {
            metrics::share_sessions_changed(-(closed.len() as i64));
        }
    }
}

/// Closes the least recently used session of a connection that has `limit`, so that a client that changes its member ID can
/// continue. Sessions with locks stay, because releasing those would use up deliveries.
fn evict_if_full(
    table: &mut HashMap<(Name, Name), SessionEntry>,
    connection: u64,
    limit: usize,
) -> Result<(), ShareError> {
    let own = table.iter().filter(|(_, e)| e.connection == connection);
    if own.clone().count() < limit {
        return Ok(());
    }
    let idle = own.filter(|(_, entry)| !entry.session.holds_locks());
    let oldest = idle.min_by_key(|(_, entry)| entry.used_at);
    let Some(key) = oldest.map(|(key, _)| key.clone()) else {
        let why =
            format!("this connection has {limit} share sessions; use one connection per member");
        return Err(ShareError::new(ErrorCode::ShareSessionLimitReached, why));
    };
    table.remove(&key);
    metrics::share_sessions_changed(-1);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_connection_keeps_its_recent_sessions_wherever_they_were_opened() {
        for opened_on in [1, 2] {
            let table = SessionTable::default();
            let request = |member: usize, epoch, connection| {
                let key = ("g".into(), member.to_string().into());
                table.begin_request(key, epoch, connection, 40).is_ok()
            };
            for member in 0..50 {
                assert!(request(member, INITIAL_EPOCH, opened_on) && request(member, 1, 1));
                tokio::time::advance(Duration::from_millis(1)).await;
            }
            let open = (0..50).filter(|member| request(*member, 2, 1));
            assert!(open.eq(50 - SESSIONS_PER_CONNECTION_MAX..50));
            assert!(request(50, INITIAL_EPOCH, 3));
        }
    }
}
