//! The network between brokers: its messages, their delays, and its partitions.
//!
//! It is harsher than TCP: the requests of a stream are lost singly and overtake each other, as they do across
//! reconnections. Only the appends of one group keep their order. A large entry's payload overtakes them only during
//! packet loss.

use super::process::ProcessState;
use super::requests::Response;
use super::rng::Rng;
use futures_util::future::BoxFuture;
use logd::peers::IncomingStream;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::peer::group_message::Kind;
use parking_lot::Mutex;
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

pub const BROKERS_MAX: usize = 8;
/// Linux's shortest retransmission timeout.
pub const RETRANSMISSION_MS: u64 = 200;

type UnaryHandler = Box<dyn FnOnce(Arc<ProcessState>) -> BoxFuture<'static, Answer> + Send>;
/// Dropping it leaves the caller to its own timeout.
pub type OnAnswer = Box<dyn FnOnce(Result<Answer, NetError>) + Send>;
/// Alters a request or a response on its way to a broker.
type Rewrite = Box<dyn Fn(usize, &mut Body)>;

pub enum Message {
    Unary(&'static str, UnaryHandler),
    Stream(Arc<Mutex<Stream>>, Body),
}

pub struct Stream {
    pub receiver: IncomingStream,
    /// When its queued records will have been transmitted, in microseconds.
    pub busy_until_us: u64,
}

pub enum Answer {
    Unary(Box<dyn Any + Send>),
    Stream(Option<Body>),
}

#[derive(Debug, Clone, Copy)]
pub enum NetError {
    Lost,
    /// The process is gone, and its machine says so.
    Reset,
}

#[derive(Debug, Clone, Copy)]
pub struct Target {
    pub broker: usize,
    /// The process that accepted the connection, once one has.
    pub pid: Option<u64>,
}

/// What a broker's tasks hand to the world.
pub enum OutgoingMessage {
    Call {
        to: Target,
        message: Option<Message>,
        on_answer: OnAnswer,
    },
    Answer {
        call: u64,
        answer: Answer,
    },
    /// To a client.
    Response {
        op: u64,
        response: Response,
    },
}

#[derive(Clone, Default)]
pub struct Outbox(Arc<Mutex<Vec<OutgoingMessage>>>);

impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Outbox")
    }
}

impl Outbox {
    pub fn put(&self, outgoing: OutgoingMessage) {
        self.0.lock().push(outgoing);
    }

    pub fn take(&self) -> Vec<OutgoingMessage> {
        std::mem::take(&mut *self.0.lock())
    }
}

#[derive(Debug, Clone, Copy)]
pub struct LinkQuality {
    pub lost_per_mille: u64,
    /// One in twenty messages takes up to this long.
    pub slow_ms: u64,
}

pub const GOOD_LINKS: LinkQuality = LinkQuality {
    lost_per_mille: 0,
    slow_ms: 30,
};

/// A request that awaits its answer.
pub struct Call {
    pub from: Target,
    pub to: Target,
    /// Packet loss only delays heartbeats and unary calls.
    pub is_retransmitted: bool,
    pub on_answer: OnAnswer,
}

pub struct Net {
    rng: Rng,
    pub quality: LinkQuality,
    /// The one-way delay between any two brokers. Like the bandwidth, it outlasts the faults.
    pub link_delay_ms: u64,
    /// The bandwidth of each stream. Only records and snapshot files use it.
    pub bytes_per_second: u64,
    /// A lower bandwidth from one broker to another.
    pub slow_links: BTreeMap<(usize, usize), u64>,
    /// The bytes of records and snapshot files that were sent to each broker.
    pub bytes_sent_to: [u64; BROKERS_MAX],
    /// `cut[a][b]`: nothing gets from a to b.
    pub cut: [[bool; BROKERS_MAX]; BROKERS_MAX],
    /// `cannot_call[a][b]`: a's calls to b are lost, while it still answers b's.
    pub cannot_call: [[bool; BROKERS_MAX]; BROKERS_MAX],
    /// The extra time that each broker's appends take. Heartbeats and votes are on time.
    pub append_delay_ms: [u64; BROKERS_MAX],
    /// This broker's calls of this gRPC method take a minute to arrive.
    pub delayed_calls: Option<(usize, &'static str)>,
    /// How often brokers have tried to connect.
    pub connections: u64,
    pub rewrite: Option<Rewrite>,
    pub calls: BTreeMap<u64, Call>,
    /// When the last append arrives, by sender, receiver, topic and partition.
    last_appends: BTreeMap<(usize, usize, u8, u32), u64>,
}

impl Net {
    pub fn new(rng: Rng) -> Self {
        Self {
            rng,
            quality: GOOD_LINKS,
            link_delay_ms: 0,
            bytes_per_second: u64::MAX,
            slow_links: BTreeMap::new(),
            bytes_sent_to: Default::default(),
            cut: Default::default(),
            cannot_call: Default::default(),
            append_delay_ms: Default::default(),
            delayed_calls: None,
            connections: 0,
            rewrite: None,
            calls: BTreeMap::new(),
            last_appends: BTreeMap::new(),
        }
    }

    /// The delay on a link that is not cut; `None` if the message is lost.
    pub fn delay(&mut self, is_retransmitted: bool) -> Option<u64> {
        let is_lost = self.rng.chance(self.quality.lost_per_mille);
        let longest = if self.rng.chance(50) {
            self.quality.slow_ms
        } else {
            3
        };
        let delay = self.rng.range(1..longest + 1) + RETRANSMISSION_MS * u64::from(is_lost);
        (is_retransmitted || !is_lost).then_some(delay)
    }

    pub fn request_delay(&mut self, now: u64, call: &Call, message: &Message) -> Option<u64> {
        let (from, to) = (call.from.broker, call.to.broker);
        self.connections += u64::from(matches!(message, Message::Unary("connect", _)));
        if self.cut[from][to] || self.cannot_call[from][to] {
            return None;
        }
        let delay = self.delay(call.is_retransmitted)?
            + self.link_delay_ms
            + self.transmit(now, from, to, message);
        match message {
            Message::Stream(_, Body::Group(append)) if append.in_order => {
                let last = self
                    .last_appends
                    .entry((from, to, append.topic_id[0], append.partition))
                    .or_default();
                *last = (now + delay + self.append_delay_ms[from]).max(*last);
                Some(*last - now)
            }
            // Real brokers send it on the bulk stream, as they do the previous large entry's append. If it overtook that append,
            // the follower would discard the previous payload, and a throttled copy would spend its rate on repetitions.
            Message::Stream(_, Body::Group(piece))
                if matches!(piece.kind, Some(Kind::EntryPiece(_)))
                    && self.quality.lost_per_mille == 0 =>
            {
                let group = (from, to, piece.topic_id[0], piece.partition);
                let last_append = self.last_appends.get(&group).copied().unwrap_or(0);
                Some(delay.max(last_append.saturating_sub(now)))
            }
            Message::Unary(path, _)
                if self.delayed_calls == path.rsplit('/').next().map(|method| (from, method)) =>
            {
                Some(60_000)
            }
            _ => Some(delay),
        }
    }

    /// Queues a message on its stream, and returns the time until its last byte is sent.
    fn transmit(&mut self, now: u64, from: usize, to: usize, message: &Message) -> u64 {
        let Message::Stream(stream, Body::Group(message)) = message else {
            return 0;
        };
        let bytes = match &message.kind {
            Some(Kind::Append(append)) => append
                .entries
                .iter()
                .map(|e| e.head.len() + e.body.len())
                .sum(),
            Some(Kind::Piece(piece)) => piece.bytes.len(),
            Some(Kind::EntryPiece(piece)) => piece.bytes.len(),
            _ => 0,
        } as u64;
        self.bytes_sent_to[to] += bytes;
        let rate = self
            .slow_links
            .get(&(from, to))
            .unwrap_or(&self.bytes_per_second);
        let mut stream = stream.lock();
        stream.busy_until_us = stream.busy_until_us.max(now * 1_000) + bytes * 1_000_000 / rate;
        stream.busy_until_us / 1_000 - now
    }

    pub fn heal(&mut self) {
        self.quality = GOOD_LINKS;
        self.cut = Default::default();
        self.cannot_call = Default::default();
        self.append_delay_ms = Default::default();
    }

    pub fn is_isolated(&self, broker: usize) -> bool {
        (0..BROKERS_MAX)
            .all(|other| other == broker || self.cut[broker][other] && self.cut[other][broker])
    }
}

/// One line for the trace.
pub fn describe_body(body: &Body) -> String {
    match body {
        Body::Group(message) => {
            let kind = message.kind.as_ref().map(describe_kind).unwrap_or_default();
            match message.topic_id.first() {
                Some(topic) => format!("{topic:02x}/{}: {kind}", message.partition),
                None => kind,
            }
        }
        Body::Leaders(claims) => format!("{} claims", claims.leaders.len()),
        other => format!("{other:?}"),
    }
}

fn describe_kind(kind: &Kind) -> String {
    let vote = |v: &Option<logd_proto::rpc::peer::Vote>| {
        v.map_or_else(String::new, |v| {
            let sure = if v.committed { "!" } else { "?" };
            format!("t{}/{}{sure}", v.term, v.voted_for)
        })
    };
    let id = |i: &Option<logd_proto::rpc::peer::LogId>| {
        i.map_or_else(|| "-".to_owned(), |i| format!("{}.{}", i.term, i.index))
    };
    match kind {
        Kind::Append(r) => {
            let last = r.entries.last().map_or(0, |e| e.index);
            let (v, p, c) = (vote(&r.vote), id(&r.previous), id(&r.committed));
            format!(
                "append {v} after {p} +{} to {last} commit {c}",
                r.entries.len()
            )
        }
        Kind::Appended(r) => format!("appended {:?}", r.outcome),
        Kind::Vote(r) => {
            let ask = if r.pre_vote { "pre-vote" } else { "vote" };
            format!("{ask} {} last {}", vote(&r.vote), id(&r.last))
        }
        Kind::Voted(r) => format!("voted {} {}", r.granted, vote(&r.vote)),
        Kind::Snapshot(r) => {
            let (v, l) = (vote(&r.vote), id(&r.last));
            format!("snapshot {v} at {l}, {} bytes", r.state.len())
        }
        Kind::SnapshotTaken(r) => format!("snapshot taken {}", vote(&r.vote)),
        Kind::Transfer(_) => "transfer".into(),
        Kind::Transferred(r) => format!("transferred {:?}", r.refused),
        Kind::Offer(r) => format!("offer at {}, {} bytes", id(&r.last), r.files.len()),
        Kind::Piece(r) => format!("piece of {}: {:?} +{}", id(&r.last), r.at, r.bytes.len()),
        Kind::Wanted(r) => format!("wanted {:?}", r.next),
        Kind::EntryPiece(r) => {
            let (e, n) = (id(&r.entry), r.bytes.len());
            format!("payload of {e}: {} +{n} of {}", r.position, r.length)
        }
        Kind::EntryArrived(r) => format!("arrived {}", r.bytes),
        Kind::Refused(why) => format!("refused: {why}"),
    }
}
