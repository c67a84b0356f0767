//! Builds the shard's statistics and reports.

use super::report::{ConnectionReport, Report, ReportKind, SessionReport, TreeStats, WatchReport};
use super::state::TreeShard;

/// The size of a report, counting each entry as its text and this overhead.
const REPORT_BYTES_MAX: usize = 1 << 20;
const ENTRY_OVERHEAD: usize = 32;

struct Budget {
    used: usize,
}

impl Budget {
    fn admits(&mut self, text: &str) -> bool {
        self.used += ENTRY_OVERHEAD + text.len();
        self.used <= REPORT_BYTES_MAX
    }
}

impl TreeShard {
    pub(super) fn publish_stats(&mut self) {
        let (new, usage) = (std::mem::take(&mut self.unpublished), self.store.usage());
        let mut stats = self.published.lock();
        *stats = TreeStats {
            zxid: self.queue.committed(),
            nodes: self.store.node_count() as u64,
            ephemerals: usage.ephemerals as u64,
            sessions: self.store.sessions().len() as u64,
            tree_bytes: usage.memory as u64,
            data_bytes: usage.data as u64,
            connections: self.leader.connections.len() as u64,
            watches: self.leader.watches.iter().len() as u64,
            watch_bytes: self.leader.watches.memory() as u64,
            outstanding_requests: self.queue.len() as u64,
            reads_total: stats.reads_total + new.reads_total,
            writes_total: stats.writes_total + new.writes_total,
            refused_writes_total: stats.refused_writes_total + new.refused_writes_total,
            notifications_total: stats.notifications_total + new.notifications_total,
            expired_sessions_total: stats.expired_sessions_total + new.expired_sessions_total,
            slow_clients_total: stats.slow_clients_total + new.slow_clients_total,
        };
    }

    pub(super) fn report(&self, kind: ReportKind) -> Report {
        let (mut report, mut budget) = (Report::default(), Budget { used: 0 });
        match kind {
            ReportKind::Empty => {}
            ReportKind::Connections => report.connections = self.list_connections(&mut budget),
            ReportKind::Watches => report.watches = self.list_watches(&mut budget),
            ReportKind::Sessions => report.sessions = self.list_sessions(&mut budget),
        }
        report.truncated = budget.used > REPORT_BYTES_MAX;
        report
    }

    fn list_connections(&self, budget: &mut Budget) -> Vec<ConnectionReport> {
        let reports = self
            .leader
            .connections
            .iter()
            .map(|(id, connection)| ConnectionReport {
                address: connection.address,
                broker: connection.broker,
                principal: connection
                    .is_attached()
                    .then(|| connection.credentials.identity.principal.clone()),
                session_id: connection.session,
                timeout_ms: connection.timeout_ms,
                established: connection.established,
                received: connection.received,
                sent: connection.sent,
                queued: connection.queued_steps as u64,
                watches: self.leader.watches.count_of(*id) as u64,
                activity: connection.activity,
            });
        let admitted =
            reports.take_while(|report| budget.admits(report.principal.as_deref().unwrap_or("")));
        let mut reports: Vec<_> = admitted.collect();
        reports.sort_unstable_by_key(|report| (report.established, report.address));
        reports
    }

    fn list_watches(&self, budget: &mut Budget) -> Vec<WatchReport> {
        let admitted = self
            .leader
            .watches
            .iter()
            .take_while(|(path, _)| budget.admits(path));
        let report = |(path, id): (&str, _)| {
            let session_id = self.leader.connections.get(&id)?.session;
            Some(WatchReport {
                path: path.to_owned(),
                session_id,
            })
        };
        admitted.filter_map(report).collect()
    }

    fn list_sessions(&self, budget: &mut Budget) -> Vec<SessionReport> {
        let mut reports = Vec::new();
        for (id, session) in self.store.sessions() {
            if !budget.admits("") {
                break;
            }
            let paths = self
                .store
                .ephemeral_paths(*id)
                .take_while(|path| budget.admits(path));
            reports.push(SessionReport {
                session_id: *id,
                timeout_ms: session.timeout_ms,
                expires_in_ms: self
                    .leader
                    .sessions
                    .get(id)
                    .map_or(0, |lease| lease.deadline - self.now),
                ephemerals: paths.map(str::to_owned).collect(),
            });
        }
        reports.sort_unstable_by_key(|report| report.session_id);
        reports
    }
}
