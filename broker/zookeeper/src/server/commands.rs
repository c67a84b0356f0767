//! The four-letter commands, in the formats of ZooKeeper 3.9. Pure.
//!
//! As in ZooKeeper, connections and traffic are those of the broker that was asked. The lists of watches and sessions
//! cover the cluster. Fields that logd does not have are left out, unless parsers require them.

use crate::tree::{ConnectionReport, Limits, Report, ReportKind, TreeStats};
use logd_proto::zookeeper::opcode;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};

/// Clients choose features by the leading numbers.
const VERSION: &str = concat!("3.9.6-logd-", env!("CARGO_PKG_VERSION"));

/// Parsers of `srvr` require a date in this format. Builds are reproducible, so they record none.
const BUILD_DATE: &str = "01/01/1970 00:00 GMT";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    Ruok,
    Envi,
    Conf,
    Tree(TreeCommand),
}

/// A command that only the leader of the tree can answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TreeCommand {
    Isro,
    Srvr,
    Stat,
    Mntr,
    Cons,
    Wchs,
    Wchc,
    Wchp,
    Dump,
}

impl Command {
    pub fn parse(word: &str) -> Option<Self> {
        Some(Self::Tree(match word {
            "ruok" => return Some(Self::Ruok),
            "envi" => return Some(Self::Envi),
            "conf" => return Some(Self::Conf),
            "isro" => TreeCommand::Isro,
            "srvr" => TreeCommand::Srvr,
            "stat" => TreeCommand::Stat,
            "mntr" => TreeCommand::Mntr,
            "cons" => TreeCommand::Cons,
            "wchs" => TreeCommand::Wchs,
            "wchc" => TreeCommand::Wchc,
            "wchp" => TreeCommand::Wchp,
            "dump" => TreeCommand::Dump,
            _ => return None,
        }))
    }

    /// Health checks need no permission.
    pub fn is_public(self) -> bool {
        matches!(
            self,
            Self::Ruok | Self::Tree(TreeCommand::Isro | TreeCommand::Srvr)
        )
    }
}

impl TreeCommand {
    pub fn report_kind(self) -> ReportKind {
        match self {
            // These need no permission, so they must be cheap.
            Self::Isro | Self::Srvr => ReportKind::Empty,
            Self::Stat | Self::Mntr | Self::Cons => ReportKind::Connections,
            Self::Wchs | Self::Wchc | Self::Wchp => ReportKind::Watches,
            Self::Dump => ReportKind::Sessions,
        }
    }

    /// The response while the tree has no leader.
    pub fn unavailable(self) -> &'static str {
        match self {
            Self::Isro => "null",
            _ => "This ZooKeeper instance is not currently serving requests\n",
        }
    }
}

/// A command for the leader, with the figures of the broker that was asked. A format between brokers.
#[derive(Clone, prost::Message)]
pub(super) struct Query {
    #[prost(string, tag = "1")]
    pub word: String,
    #[prost(int32, tag = "2")]
    pub broker: i32,
    /// `standalone`, `leader` or `follower`.
    #[prost(string, tag = "3")]
    pub mode: String,
    #[prost(uint64, tag = "4")]
    pub connections: u64,
    #[prost(uint64, tag = "5")]
    pub received: u64,
    #[prost(uint64, tag = "6")]
    pub sent: u64,
    #[prost(uint64, tag = "7")]
    pub min_latency_ms: u64,
    #[prost(double, tag = "8")]
    pub mean_latency_ms: f64,
    #[prost(uint64, tag = "9")]
    pub max_latency_ms: u64,
    #[prost(uint64, tag = "10")]
    pub uptime_ms: u64,
    #[prost(uint64, optional, tag = "11")]
    pub open_files: Option<u64>,
    #[prost(uint64, optional, tag = "12")]
    pub open_files_max: Option<u64>,
    /// Only if the broker that was asked is the `leader`, so it is never sent.
    #[prost(message, optional, tag = "13")]
    pub quorum: Option<Quorum>,
}

/// The cluster as ZooKeeper's leader would count it. A broker without a replica of the tree is like an observer.
#[derive(Clone, Copy, prost::Message)]
pub(super) struct Quorum {
    /// The other live brokers.
    #[prost(uint64, tag = "1")]
    pub learners: u64,
    /// The other in-sync replicas.
    #[prost(uint64, tag = "2")]
    pub synced_followers: u64,
    #[prost(uint64, tag = "3")]
    pub synced_observers: u64,
    #[prost(uint64, tag = "4")]
    pub voters: u64,
}

impl Query {
    pub fn command(&self) -> Option<TreeCommand> {
        match Command::parse(&self.word)? {
            Command::Tree(command) => Some(command),
            _ => None,
        }
    }
}

pub(super) fn envi() -> String {
    format!("Environment:\nzookeeper.version={VERSION}\n")
}

pub(super) fn conf(
    port: u16,
    has_tls: bool,
    connections_per_address: usize,
    limits: &Limits,
    broker: i32,
) -> String {
    let secure_port = if has_tls { i32::from(port) } else { -1 };
    let (min, max) = (limits.min_session_timeout_ms, limits.max_session_timeout_ms);
    format!(
        "clientPort={port}\nsecureClientPort={secure_port}\nmaxClientCnxns={connections_per_address}\n\
         minSessionTimeout={min}\nmaxSessionTimeout={max}\nserverId={broker}\n"
    )
}

pub(super) fn render(
    command: TreeCommand,
    query: &Query,
    stats: &TreeStats,
    report: &Report,
) -> String {
    Response {
        command,
        query,
        stats,
        report,
    }
    .to_string()
}

struct Response<'a> {
    command: TreeCommand,
    query: &'a Query,
    stats: &'a TreeStats,
    report: &'a Report,
}

impl fmt::Display for Response<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let watches = || self.report.watches.iter();
        match self.command {
            TreeCommand::Isro => return f.write_str("rw"),
            TreeCommand::Mntr => return self.monitor(f),
            TreeCommand::Srvr | TreeCommand::Stat => return self.summary(f),
            TreeCommand::Cons => self.clients(f)?,
            TreeCommand::Dump => self.dump(f)?,
            TreeCommand::Wchs => {
                let sessions: BTreeSet<_> = watches().map(|w| w.session_id).collect();
                let paths: BTreeSet<_> = watches().map(|w| &w.path).collect();
                writeln!(
                    f,
                    "{} connections watching {} paths",
                    sessions.len(),
                    paths.len()
                )?;
                writeln!(f, "Total watches:{}", self.stats.watches)?;
            }
            TreeCommand::Wchc => grouped(
                f,
                watches().map(|w| (SessionId(w.session_id), Path(&w.path))),
            )?,
            TreeCommand::Wchp => grouped(
                f,
                watches().map(|w| (Path(&w.path), SessionId(w.session_id))),
            )?,
        }
        if self.report.truncated {
            writeln!(f, "The list is truncated.")?;
        }
        Ok(())
    }
}

impl Response<'_> {
    fn connections(&self) -> impl Iterator<Item = &ConnectionReport> {
        self.report
            .connections
            .iter()
            .filter(|c| c.broker == self.query.broker)
    }

    fn clients(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for c in self.connections() {
            write!(
                f,
                " /{}[1](queued={},recved={},sent={}",
                c.address, c.queued, c.received, c.sent
            )?;
            if self.command == TreeCommand::Cons {
                let a = &c.activity;
                let (session, operation) = (SessionId(c.session_id), operation_name(a.last_opcode));
                write!(
                    f,
                    ",sid={session},lop={operation},est={},to={}",
                    c.established, c.timeout_ms
                )?;
                write!(
                    f,
                    ",lcxid={:#x},lzxid={:#x},lresp={}",
                    a.last_xid, a.last_zxid, a.last_response
                )?;
                write!(f, ",llat={},minlat={}", a.last_latency_ms, a.min_latency_ms)?;
                write!(
                    f,
                    ",avglat={},maxlat={}",
                    a.mean_latency_ms(),
                    a.max_latency_ms
                )?;
            }
            writeln!(f, ")")?;
        }
        writeln!(f)
    }

    fn summary(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let q = self.query;
        writeln!(f, "Zookeeper version: {VERSION}, built on {BUILD_DATE}")?;
        if self.command == TreeCommand::Stat {
            writeln!(f, "Clients:")?;
            self.clients(f)?;
        }
        writeln!(
            f,
            "Latency min/avg/max: {}/{:.4}/{}",
            q.min_latency_ms, q.mean_latency_ms, q.max_latency_ms
        )?;
        writeln!(f, "Received: {}", q.received)?;
        writeln!(f, "Sent: {}", q.sent)?;
        writeln!(f, "Connections: {}", q.connections)?;
        writeln!(f, "Outstanding: {}", self.stats.outstanding_requests)?;
        writeln!(f, "Zxid: {:#x}", self.stats.zxid)?;
        writeln!(f, "Mode: {}", q.mode)?;
        writeln!(f, "Node count: {}", self.stats.nodes)
    }

    fn monitor(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (q, stats) = (self.query, self.stats);
        writeln!(f, "zk_version\t{VERSION}")?;
        writeln!(f, "zk_server_state\t{}", q.mode)?;
        writeln!(f, "zk_avg_latency\t{:.4}", q.mean_latency_ms)?;
        let figures = [
            ("min_latency", q.min_latency_ms),
            ("max_latency", q.max_latency_ms),
            ("packets_received", q.received),
            ("packets_sent", q.sent),
            ("num_alive_connections", q.connections),
            ("outstanding_requests", self.stats.outstanding_requests),
            ("znode_count", stats.nodes),
            ("watch_count", self.connections().map(|c| c.watches).sum()),
            ("ephemerals_count", stats.ephemerals),
            ("approximate_data_size", stats.data_bytes),
            ("global_sessions", stats.sessions),
            ("uptime", q.uptime_ms),
        ];
        let optional = [
            q.open_files.map(|n| ("open_file_descriptor_count", n)),
            q.open_files_max.map(|n| ("max_file_descriptor_count", n)),
        ];
        let quorum = q.quorum.iter().flat_map(|quorum| {
            [
                ("learners", quorum.learners),
                // The name before ZooKeeper 3.6. Solr compares it with the number of servers that say `follower`.
                ("followers", quorum.learners),
                ("synced_followers", quorum.synced_followers),
                ("synced_observers", quorum.synced_observers),
                ("quorum_size", quorum.voters),
                // `sync` never waits.
                ("pending_syncs", 0),
            ]
        });
        let optional = optional.into_iter().flatten().chain(quorum);
        for (name, value) in figures.into_iter().chain(optional) {
            writeln!(f, "zk_{name}\t{value}")?;
        }
        match q.mode.as_str() {
            "leader" => writeln!(f, "zk_peer_state\tleading - broadcast"),
            "follower" => writeln!(f, "zk_peer_state\tfollowing - broadcast"),
            _ => Ok(()),
        }
    }

    fn dump(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sessions = &self.report.sessions;
        writeln!(
            f,
            "SessionTracker dump:\nGlobal Sessions({}):",
            sessions.len()
        )?;
        for session in sessions {
            writeln!(
                f,
                "{}\t{}ms",
                SessionId(session.session_id),
                session.timeout_ms
            )?;
        }
        let owners = sessions.iter().filter(|s| !s.ephemerals.is_empty());
        writeln!(
            f,
            "ephemeral nodes dump:\nSessions with Ephemerals ({}):",
            owners.clone().count()
        )?;
        for owner in owners {
            writeln!(f, "{}:", SessionId(owner.session_id))?;
            for path in &owner.ephemerals {
                writeln!(f, "\t{}", Path(path))?;
            }
        }
        Ok(())
    }
}

/// ZooKeeper's abbreviation of a connection's last operation.
fn operation_name(opcode: Option<i32>) -> &'static str {
    match opcode {
        None => "SESS",
        Some(opcode::PING) => "PING",
        Some(opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL) => {
            "CREA"
        }
        Some(opcode::DELETE) => "DELE",
        Some(opcode::EXISTS) => "EXIS",
        Some(opcode::GET_DATA) => "GETD",
        Some(opcode::SET_DATA) => "SETD",
        Some(opcode::GET_ACL) => "GETA",
        Some(opcode::SET_ACL) => "SETA",
        Some(opcode::GET_CHILDREN | opcode::GET_CHILDREN2) => "GETC",
        Some(opcode::SYNC) => "SYNC",
        Some(opcode::MULTI) => "MULT",
        Some(opcode::SET_WATCHES | opcode::SET_WATCHES2) => "SETW",
        Some(_) => "NA",
    }
}

/// Each key on a line, and its values indented below it.
fn grouped<K: Ord + fmt::Display, V: Ord + fmt::Display>(
    f: &mut fmt::Formatter<'_>,
    pairs: impl Iterator<Item = (K, V)>,
) -> fmt::Result {
    let mut groups = BTreeMap::<K, BTreeSet<V>>::new();
    for (key, value) in pairs {
        groups.entry(key).or_default().insert(value);
    }
    for (key, values) in groups {
        writeln!(f, "{key}")?;
        for value in values {
            writeln!(f, "\t{value}")?;
        }
    }
    writeln!(f)
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SessionId(i64);

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

/// Escapes control characters, since a watched path need not be valid.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Path<'a>(&'a str);

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|c| match c.is_control() {
            true => write!(f, "{}", c.escape_default()),
            false => f.write_char(c),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::WatchReport;

    #[test]
    fn watches_are_grouped_escaped_and_marked_if_truncated() {
        let watches = [("/a", 0x1f), ("/a", 0x1f), ("/a", 0x20), ("/b\n", 0x1f)];
        let watches = watches.map(|(path, session_id)| WatchReport {
            path: path.into(),
            session_id,
        });
        let mut report = Report {
            watches: watches.into(),
            ..Report::default()
        };
        let text = |command, report: &Report| {
            render(command, &Query::default(), &TreeStats::default(), report)
        };
        assert_eq!(
            text(TreeCommand::Wchc, &report),
            "0x1f\n\t/a\n\t/b\\n\n0x20\n\t/a\n\n"
        );
        assert_eq!(
            text(TreeCommand::Wchp, &report),
            "/a\n\t0x1f\n\t0x20\n/b\\n\n\t0x1f\n\n"
        );
        report.truncated = true;
        assert!(text(TreeCommand::Wchp, &report).ends_with("The list is truncated.\n"));
    }
}
