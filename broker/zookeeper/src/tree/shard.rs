//! The tree's side of the coordinator runtime's contract: replay, leadership, messages and timers.

use super::commit_queue::{BatchToken, Command};
use super::message::Message;
use super::outbox::UnreadBytes;
use super::records::{self, Record};
use super::report::TreeStats;
use super::settings::TreeSettings;
use super::state::{LeaderState, Timer, TreeShard};
use logd_coordinator::{LogPosition, LogRecord, Millis, Shard, ShardFactory, Write, WriteError};
use parking_lot::Mutex;
use std::sync::Arc;

/// How many timers fire, and how many containers and TTL nodes are checked, between two messages.
const TIMER_BURST: usize = 1000;

impl TreeShard {
    /// Runs one of the runtime's calls with the current limits and time.
    fn turn(&mut self, work: impl FnOnce(&mut Self)) {
        let check_interval_ms = self.limits.container_check_interval_ms;
        self.limits = (self.settings.limits)();
        self.now = (self.settings.clock)();
        self.wall_time = (self.settings.wall_clock)();
        if self.limits.container_check_interval_ms < check_interval_ms {
            self.schedule_expiry();
        }
        work(self);
        self.publish_stats();
    }

    /// A leadership's zxids have its epoch in their upper half. If the lower half overflows they run
    /// on into the next epoch's range, and that leader continues behind the stored head.
    pub(super) fn lead(&mut self, epoch: i32) {
        self.turn(|shard| {
            shard.queue.advance_to(i64::from(epoch) << 32);
            shard.start_sessions();
            shard.schedule_expiry();
        });
    }

    /// Returns to the committed state. The caller drops what the leadership held.
    pub(super) fn step_down(&mut self) -> LeaderState {
        self.queue.roll_back(&mut self.store);
        let mut ended = std::mem::take(&mut self.leader);
        // Without the lease their output is never sent.
        ended
            .connections
            .drain()
            .for_each(|(_, connection)| connection.outbox.abort());
        self.publish_stats();
        ended
    }

    fn schedule_expiry(&mut self) {
        let due = self
            .now
            .saturating_add(self.limits.container_check_interval_ms.max(1));
        self.leader.timers.wake(&Timer::ExpireNodes, due);
    }

    fn expire_nodes(&mut self) {
        let first = std::mem::take(&mut self.leader.expiry_cursor);
        let mut candidates = self.store.expiring_from(&first);
        let checked: Vec<Arc<str>> = candidates
            .by_ref()
            .take(TIMER_BURST)
            .map(Arc::from)
            .collect();
        let next = candidates.next().map(str::to_owned);
        drop(candidates);
        for path in checked {
            self.run_command(Command::Expire(path), None);
        }
        match next {
            Some(next) => {
                self.leader.expiry_cursor = next;
                self.leader.timers.wake(&Timer::ExpireNodes, self.now + 1);
            }
            None => self.schedule_expiry(),
        }
    }

    fn on_timer(&mut self, timer: Timer) {
        match timer {
            Timer::Session(session) => self.on_session_timer(session),
            Timer::Login(connection) => self.on_login_timeout(connection),
            Timer::ExpireNodes => self.expire_nodes(),
            Timer::FreeWatches => self.free_watches(),
            Timer::Overload => self.on_overload_timer(),
            Timer::EndRecovery => self.end_recovery(),
            Timer::Retry => {
                for command in std::mem::take(&mut self.leader.retries) {
                    self.run_command(command, None);
                }
            }
        }
    }
}

impl Shard for TreeShard {
    type Message = Message;
    type Token = BatchToken;

    fn replay(&mut self, record: LogRecord) -> Result<(), String> {
        match records::decode(&record.key, record.value, &self.store)? {
            Record::Change(change) => drop(self.store.apply(change)),
            Record::Head(zxid) => {
                self.queue.advance_to(zxid);
                self.publish_stats();
            }
        }
        Ok(())
    }

    fn on_loaded(&mut self, generation: u64) -> Result<(), String> {
        self.generation = generation;
        self.store.verify()
    }

    fn handle(&mut self, message: Message) {
        self.turn(|shard| match message {
            Message::Connect {
                id,
                request,
                client,
                outbox,
                accepted,
            } => {
                if accepted.send(()).is_ok() {
                    shard.connect(id, request, *client, outbox);
                }
            }
            Message::Input(id, input) => {
                // On arrival, since the connection may be paused through no fault of its client.
                shard.on_activity(id);
                if let Some(connection) = shard.leader.connections.get_mut(&id) {
                    connection.inputs.push_back(input);
                    shard.run_inputs(id);
                }
            }
            Message::Resume(id) => {
                shard.on_activity(id);
                shard.run_inputs(id);
            }
            Message::EndSession(id) => match shard.session_of(id) {
                Some(session) => shard.expire_session(session),
                None => shard.disconnect(id),
            },
            Message::Disconnect(id) => shard.disconnect(id),
            Message::Report(kind, responder) => drop(responder.send(shard.report(kind))),
        });
    }

    fn take_writes(&mut self) -> Vec<Write<BatchToken>> {
        self.queue.next_write().into_iter().collect()
    }

    fn on_written(&mut self, batch: BatchToken, outcome: Result<LogPosition, WriteError>) {
        self.turn(|shard| match outcome {
            Ok(_) => shard.commit(batch.zxid),
            Err(error) => shard.refuse(batch, error),
        });
    }

    fn until_deadline(&self) -> Millis {
        self.leader
            .timers
            .next()
            .saturating_sub((self.settings.clock)())
    }

    fn on_deadline(&mut self) {
        self.turn(|shard| {
            for _ in 0..TIMER_BURST {
                match shard.leader.timers.due(shard.now) {
                    Some(timer) => shard.on_timer(timer),
                    None => break,
                }
            }
        });
    }
}

/// Lives as long as this broker's replica.
pub(super) struct TreeFactory {
    pub settings: TreeSettings,
    pub stats: Arc<Mutex<TreeStats>>,
    pub unread: UnreadBytes,
}

impl ShardFactory for TreeFactory {
    type Shard = TreeShard;

    fn create(&self) -> TreeShard {
        TreeShard::new(
            self.settings.clone(),
            self.stats.clone(),
            self.unread.clone(),
        )
    }

    fn activate(&mut self, shard: &mut TreeShard, epoch: i32) {
        shard.lead(epoch);
    }

    fn deactivate(&mut self, shard: &mut TreeShard) {
        let ended = shard.step_down();
        // Freeing a million watches would hold up the other tasks of this thread.
        drop(tokio::task::spawn_blocking(move || drop(ended)));
    }
}

/// A broker without a replica has no nodes to report.
impl Drop for TreeFactory {
    fn drop(&mut self) {
        let mut stats = self.stats.lock();
        *stats = stats.totals();
    }
}
