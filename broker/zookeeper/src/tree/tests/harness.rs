//! A shard with a manual clock and log, and clients that speak to it in frames.

use crate::tree::commit_queue::BatchToken;
use crate::tree::message::{ConnectionId, Input, Message};
use crate::tree::outbox::{Outbox, OutboxReader};
use crate::tree::state::TreeShard;
use crate::tree::{Client, Identity, Limits, Login, TreeSettings};
use bytes::{Bytes, BytesMut};
use logd_coordinator::{Content, Encoded, LogPosition, LogRecord, Shard, WriteClass, WriteError};
use logd_proto::zookeeper::*;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

pub const TIMEOUT_MS: i64 = 10_000;

pub struct Harness {
    pub shard: TreeShard,
    pub log: Vec<Encoded>,
    pub limits: Arc<Mutex<Limits>>,
    pub in_flight: Option<(BatchToken, Vec<Encoded>)>,
    clock: Arc<AtomicI64>,
    epoch: i32,
    connections: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Frame {
    Reply(ReplyHeader, Result<Reply, ErrorCode>),
    Event(EventType, String),
}

pub struct TestClient {
    pub id: ConnectionId,
    pub handshake: Option<ConnectResponse>,
    pub is_closed: bool,
    outbox: OutboxReader,
    opcodes: VecDeque<i32>,
}

impl Harness {
    pub fn new() -> Self {
        let (clock, limits) = (
            Arc::new(AtomicI64::new(1_000)),
            Arc::<Mutex<Limits>>::default(),
        );
        let (time, current) = (clock.clone(), limits.clone());
        let time = Arc::new(move || time.load(Ordering::Relaxed));
        let settings = TreeSettings {
            limits: Arc::new(move || *current.lock()),
            clock: time.clone(),
            wall_clock: time,
        };
        let mut shard = TreeShard::new(settings, Arc::default(), Default::default());
        shard.lead(1);
        Self {
            shard,
            log: Vec::new(),
            limits,
            in_flight: None,
            clock,
            epoch: 1,
            connections: 0,
        }
    }

    /// A shard that has replayed `records`.
    pub fn replay<'a>(&self, records: impl IntoIterator<Item = &'a Encoded>) -> TreeShard {
        let mut shard = TreeShard::new(
            self.shard.settings.clone(),
            Arc::default(),
            self.shard.unread.clone(),
        );
        for (key, value) in records.into_iter().cloned() {
            shard
                .replay(LogRecord {
                    key,
                    value,
                    ..LogRecord::default()
                })
                .unwrap();
        }
        shard
    }

    /// The log as compaction leaves it, without tombstones.
    pub fn compacted(&self) -> impl Iterator<Item = &Encoded> {
        let last: HashMap<_, _> = self
            .log
            .iter()
            .enumerate()
            .map(|(at, (key, _))| (key, at))
            .collect();
        let kept = self
            .log
            .iter()
            .enumerate()
            .filter(move |(at, (key, value))| last[key] == *at && value.is_some());
        kept.map(|(_, record)| record)
    }

    /// Another replica takes over. The append in flight is lost.
    pub fn fail_over(&mut self, generation: u64) {
        self.in_flight = None;
        self.shard.step_down();
        let successor = self.replay(self.compacted());
        assert_eq!(
            self.shard.store, successor.store,
            "a deposed leader is a valid standby"
        );
        self.shard = successor;
        self.shard.on_loaded(generation).unwrap();
        self.epoch += 1;
        self.shard.lead(self.epoch);
    }

    pub fn start_append(&mut self) {
        if self.in_flight.is_none()
            && let Some(write) = self.shard.take_writes().pop()
            && let Content::Plain(records) = write.content
        {
            self.in_flight = Some((write.token, records));
        }
    }

    /// Ends one append. Returns false if there was none.
    pub fn finish_append(&mut self, accepts: impl Fn(WriteClass) -> bool) -> bool {
        self.start_append();
        let Some((token, records)) = self.in_flight.take() else {
            return false;
        };
        let mut outcome = Err(WriteError::Unavailable);
        if accepts(token.class) {
            self.log.extend(records);
            outcome = Ok(LogPosition::default());
        }
        self.shard.on_written(token, outcome);
        true
    }

    pub fn fail_append(&mut self, error: WriteError) {
        self.start_append();
        let (token, _) = self.in_flight.take().unwrap();
        self.shard.on_written(token, Err(error));
    }

    pub fn commit(&mut self) {
        while self.finish_append(|_| true) {}
    }

    /// Fires the timers that become due, and commits nothing.
    pub fn pass(&mut self, ms: i64) {
        self.clock.fetch_add(ms, Ordering::Relaxed);
        while self.shard.until_deadline() <= 0 {
            self.shard.on_deadline();
        }
    }

    /// Passes `ms`, and then the grace period of the sessions that are overdue by then.
    pub fn expire_after(&mut self, ms: i64) {
        self.pass(ms);
        self.pass(crate::tree::sessions::EXPIRY_GRACE_MS);
    }

    pub fn open(&mut self, request: ConnectRequest, login: Login) -> TestClient {
        self.connections += 1;
        let (id, outbox) = (
            ConnectionId(self.connections),
            Outbox::new(self.shard.unread.clone()),
        );
        let client = TestClient {
            id,
            handshake: None,
            is_closed: false,
            outbox: outbox.reader(),
            opcodes: VecDeque::new(),
        };
        let (accepted, _waiting) = tokio::sync::oneshot::channel();
        let from = Box::new(Client {
            address: ([127, 0, 0, 1], 9).into(),
            broker: 1,
            login,
        });
        self.shard.handle(Message::Connect {
            id,
            request,
            client: from,
            outbox,
            accepted,
        });
        client
    }

    /// A connection whose handshake has been answered or refused.
    pub fn connect_as(&mut self, previous: Option<&TestClient>, login: Login) -> TestClient {
        let previous = previous
            .and_then(|client| client.handshake.clone())
            .unwrap_or_default();
        let (session_id, password) = (previous.session_id, previous.password);
        let request = ConnectRequest {
            timeout_ms: TIMEOUT_MS as i32,
            session_id,
            password,
            ..ConnectRequest::default()
        };
        let mut client = self.open(request, login);
        self.commit();
        self.receive(&mut client);
        client
    }

    pub fn connect(&mut self) -> TestClient {
        self.connect_as(None, Login::Done(Identity::unrestricted()))
    }

    pub fn resume(&mut self, previous: &TestClient) -> TestClient {
        self.connect_as(Some(previous), Login::Done(Identity::unrestricted()))
    }

    pub fn send(&mut self, client: &mut TestClient, request: Request) {
        let mut frame = BytesMut::new();
        request.encode(1, &mut frame);
        self.send_frame(client, request.opcode(), frame.split_off(4).freeze());
    }

    pub fn send_frame(&mut self, client: &mut TestClient, opcode: i32, frame: Bytes) {
        client.opcodes.push_back(opcode);
        let input = Input::Requests {
            frames: [frame].into(),
            _permit: None,
        };
        self.shard.handle(Message::Input(client.id, input));
    }

    pub fn log_in(&mut self, client: &mut TestClient, identity: Identity) -> Vec<Frame> {
        client.opcodes.push_back(opcode::AUTH);
        let login = Input::Login {
            xid: 7,
            identity: Some(Box::new(identity)),
            _permit: None,
        };
        self.shard.handle(Message::Input(client.id, login));
        self.commit();
        self.receive(client)
    }

    /// Takes what the client's socket would get now.
    pub fn receive(&mut self, client: &mut TestClient) -> Vec<Frame> {
        let (mut bytes, mut frames, mut wants_resume) = (BytesMut::new(), Vec::new(), false);
        loop {
            let taken = client.outbox.take();
            client.is_closed = taken.is_closed;
            wants_resume |= taken.wants_resume;
            if taken.bytes.is_empty() {
                break;
            }
            bytes.extend_from_slice(&taken.bytes);
        }
        if wants_resume {
            self.shard.handle(Message::Resume(client.id));
        }
        while let Some(frame) = split_frame(&mut bytes, usize::MAX).unwrap() {
            if client.handshake.is_none() {
                client.handshake = Some(ConnectResponse::decode(frame).unwrap());
                continue;
            }
            let (header, fields) = ReplyHeader::decode(frame).unwrap();
            frames.push(if header.xid == xid::NOTIFICATION {
                let event = WatchEvent::decode(fields).unwrap();
                Frame::Event(event.event_type, event.path)
            } else {
                let opcode = client.opcodes.pop_front().unwrap();
                Frame::Reply(
                    header,
                    match header.error {
                        ErrorCode::OK => Ok(Reply::decode(opcode, fields).unwrap()),
                        error => Err(error),
                    },
                )
            });
        }
        frames
    }

    /// A request whose reply is all that the client gets.
    pub fn call(&mut self, client: &mut TestClient, request: Request) -> Result<Reply, ErrorCode> {
        self.send(client, request);
        self.commit();
        match &self.receive(client)[..] {
            [Frame::Reply(_, result)] => result.clone(),
            other => panic!("expected one reply, got {other:?}"),
        }
    }

    pub fn errors(&mut self, client: &mut TestClient) -> Vec<ErrorCode> {
        self.receive(client).iter().map(Frame::error).collect()
    }

    pub fn has(&self, path: &str) -> bool {
        self.shard.store.node(path).is_some()
    }
}

impl Frame {
    pub fn error(&self) -> ErrorCode {
        match self {
            Self::Reply(header, _) => header.error,
            Self::Event(..) => panic!("expected a reply, got {self:?}"),
        }
    }
}

impl TestClient {
    pub fn session(&self) -> i64 {
        self.handshake.as_ref().unwrap().session_id
    }

    pub fn is_expired(&self) -> bool {
        self.is_closed && self.handshake.as_ref().is_some_and(|h| h.timeout_ms == 0)
    }
}

pub fn node(path: &str, mode: CreateMode) -> Create {
    Create {
        path: path.into(),
        data: None,
        acl: Acl::open(),
        mode,
        variant: CreateVariant::Plain,
    }
}

pub fn create(path: &str) -> Request {
    Request::Create(node(path, CreateMode::PERSISTENT))
}

pub fn ephemeral(path: &str) -> Request {
    Request::Create(node(path, CreateMode::EPHEMERAL))
}

pub fn delete(path: &str) -> Request {
    Request::Delete {
        path: path.into(),
        version: -1,
    }
}

pub fn set(path: &str, data: impl Into<Bytes>) -> Request {
    Request::SetData {
        path: path.into(),
        data: Some(data.into()),
        version: -1,
    }
}

pub fn get(path: &str, watch: bool) -> Request {
    Request::GetData {
        path: path.into(),
        watch,
    }
}

pub fn exists(path: &str, watch: bool) -> Request {
    Request::Exists {
        path: path.into(),
        watch,
    }
}

pub fn children(path: &str, watch: bool) -> Request {
    Request::GetChildren {
        path: path.into(),
        watch,
        with_stat: false,
    }
}

pub fn watch_recursively(path: &str) -> Request {
    Request::AddWatch {
        path: path.into(),
        mode: AddWatchMode::PERSISTENT_RECURSIVE,
    }
}

pub fn event(event_type: EventType, path: &str) -> Frame {
    Frame::Event(event_type, path.into())
}

pub fn user(name: &str) -> Identity {
    Identity {
        principal: format!("User:{name}"),
        ids: vec![Id::new("sasl", name)],
        ..Identity::unrestricted()
    }
}
