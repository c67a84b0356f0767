//! The path of a request: executed in order, held until what it shows is committed, then released.

use super::commit_queue::{BatchToken, Command, Delivery, Response, Step};
use super::message::{ConnectionId, Input, REQUEST_OVERHEAD};
use super::node::Zxid;
use super::reads::{Outcome, Reader, WatchAction, may_notify, reply_size};
use super::state::{ConnectionState, Timer, TreeShard};
use super::store::Change;
use super::transaction::{Author, Event, Transaction, TransactionBuilder, has_expired};
use bytes::{Bytes, BytesMut};
use logd_coordinator::{Millis, WriteClass, WriteError};
use logd_proto::zookeeper::{ErrorCode, Reply, ReplyHeader, Request, WatchEvent, opcode};

/// A connection's requests pause while this much of its output waits for a commit, or for the socket.
const OUTPUT_BYTES_MAX: usize = 1 << 20;

/// Notifications cannot pause. A client that falls this far behind is disconnected.
pub(super) const NOTIFICATION_BYTES_MAX: usize = 16 << 20;

/// The pause before the shard repeats a command of its own that the partition refused.
const RETRY_BACKOFF_MS: Millis = 100;

impl Delivery {
    pub(super) fn reply(connection: ConnectionId, xid: i32, outcome: impl Into<Outcome>) -> Self {
        let response = Response::Reply {
            xid,
            outcome: outcome.into(),
        };
        Self {
            connection,
            response,
            closes: false,
        }
    }

    pub(super) fn auth(connection: ConnectionId, xid: i32, is_accepted: bool) -> Self {
        Self {
            connection,
            response: Response::Auth { xid, is_accepted },
            closes: !is_accepted,
        }
    }

    pub(super) fn then_close(self) -> Self {
        Self {
            closes: true,
            ..self
        }
    }
}

impl TreeShard {
    /// Executes a connection's inputs until its output is full.
    pub(super) fn run_inputs(&mut self, id: ConnectionId) {
        let mut output_max = OUTPUT_BYTES_MAX;
        while let is_overloaded = self.is_overloaded()
            && let Some(connection) = self.leader.connections.get_mut(&id)
            && !connection.is_closing
            && connection.queued_cost < output_max
            && let Some(input) = connection.inputs.front_mut()
            && !connection.outbox.pause_at(output_max)
        {
            let Input::Requests { frames, .. } = input else {
                if let Some(Input::Login { xid, identity, .. }) = connection.inputs.pop_front() {
                    self.log_in(id, xid, identity.map(|identity| *identity));
                }
                continue;
            };
            let header = frames.front().and_then(|frame| Request::peek_header(frame));
            let opcode = header.map(|(_, opcode)| opcode);
            if is_overloaded && opcode != Some(opcode::PING) {
                return self.throttle(id);
            }
            let frame = frames.pop_front();
            if frames.is_empty() {
                connection.inputs.pop_front();
            }
            let Some(frame) = frame else { continue };
            connection.received += 1;
            // These can visit many nodes for a small reply, so other connections get their turn.
            if let Some(opcode::GET_ALL_CHILDREN_NUMBER | opcode::GET_EPHEMERALS) = opcode {
                output_max = 1;
            }
            self.execute(id, frame, true);
        }
    }

    fn execute(&mut self, id: ConnectionId, frame: Bytes, accepts_user_data: bool) {
        let Some(connection) = self.leader.connections.get_mut(&id) else {
            return;
        };
        let Some((xid, opcode)) = Request::peek_header(&frame) else {
            return self.disconnect(id);
        };
        let reply = |result: Result<Reply, ErrorCode>| Delivery::reply(id, xid, result);
        let Ok((_, request)) = Request::decode(frame.clone()) else {
            return self.respond(reply(Err(ErrorCode::MARSHALLING_ERROR)));
        };
        if let Request::Auth {
            scheme,
            credentials,
        } = &request
        {
            let is_accepted = connection.credentials.add(scheme, credentials);
            return self.respond(Delivery::auth(id, xid, is_accepted));
        }
        connection.activity.on_request(xid, opcode, self.now);
        let session = connection.session;
        let credentials = &connection.credentials;
        match (&connection.state, opcode) {
            (_, opcode::PING) => return self.respond(reply(Ok(Reply::Empty))),
            (_, opcode::SASL) => {
                // Clients read a token, here a null one, even beside an error.
                let outcome = Outcome {
                    reply: Reply::Number(-1),
                    ..Outcome::from(Err(ErrorCode::AUTH_FAILED))
                };
                return self.respond(Delivery::reply(id, xid, outcome).then_close());
            }
            (ConnectionState::Attached { .. }, _) => {}
            (ConnectionState::AwaitingLogin { .. }, _) => {
                let result = match opcode {
                    opcode::CLOSE_SESSION => Ok(Reply::Empty),
                    _ => Err(ErrorCode::SESSION_CLOSED_REQUIRE_AUTH),
                };
                return self.respond(reply(result).then_close());
            }
        }
        let (transaction, outcome, is_settled) = match request {
            Request::CloseSession => {
                return self.end_session(session, Some(reply(Ok(Reply::Empty))));
            }
            Request::Create(_)
            | Request::Delete { .. }
            | Request::SetData { .. }
            | Request::SetAcl { .. }
            | Request::Multi(_) => {
                let memory_max = accepts_user_data.then_some(bytes(self.limits.max_tree_bytes));
                let author = Author {
                    session,
                    credentials,
                    memory_max,
                };
                let mut builder = TransactionBuilder::new(
                    &mut self.store,
                    self.queue.next_zxid(),
                    self.wall_time,
                );
                let result = builder.execute(&request, author);
                self.unpublished.writes_total += u64::from(accepts_user_data);
                self.unpublished.refused_writes_total += u64::from(exceeds_quota(&result));
                (builder.finish(), Outcome::from(result), false)
            }
            _ => {
                let is_settled = match &request {
                    Request::Exists { path, .. }
                    | Request::GetData { path, .. }
                    | Request::GetChildren { path, .. }
                    | Request::GetAcl { path } => self.queue.is_settled(path, &self.store),
                    _ => false,
                };
                self.unpublished.reads_total += u64::from(accepts_user_data);
                let reader = Reader {
                    store: &self.store,
                    session,
                    credentials,
                };
                (None, reader.execute(request), is_settled)
            }
        };
        let step = Step {
            cost: REQUEST_OVERHEAD
                + frame.len()
                + reply_size(&outcome.reply)
                + transaction.as_ref().map_or(0, |t| t.size),
            command: Command::Request(frame),
            transaction,
            delivery: Some(Delivery::reply(id, xid, outcome)),
        };
        self.submit(step, is_settled);
    }

    /// Delivers a response that shows no stored state, behind the connection's earlier ones.
    pub(super) fn respond(&mut self, delivery: Delivery) {
        let step = Step {
            command: Command::None,
            transaction: None,
            delivery: Some(delivery),
            cost: REQUEST_OVERHEAD,
        };
        self.submit(step, true);
    }

    /// Executes a command other than a request. `delivery` waits for all transactions up to its own.
    pub(super) fn run_command(&mut self, command: Command, delivery: Option<Delivery>) {
        let is_expired = matches!(&command, Command::Expire(path) if has_expired(&self.store, path, self.wall_time));
        let mut builder =
            TransactionBuilder::new(&mut self.store, self.queue.next_zxid(), self.wall_time);
        match &command {
            Command::PutSession(id, session) => {
                builder.put(Change::Session(*id, Some(session.clone())))
            }
            Command::EndSession(id) => builder.end_session(*id),
            Command::Expire(path) if is_expired => builder.remove(path.clone()),
            Command::SetGeneration(generation) => builder.put(Change::Generation(*generation)),
            Command::Expire(_) | Command::Request(_) | Command::None => {}
        }
        let transaction = builder.finish();
        if transaction.is_some() || delivery.is_some() {
            self.submit(
                Step {
                    command,
                    transaction,
                    delivery,
                    cost: REQUEST_OVERHEAD,
                },
                false,
            );
        }
    }

    /// Releases a step at once if nothing can precede it; otherwise queues it.
    fn submit(&mut self, step: Step, is_settled: bool) {
        let delivery = step.delivery.as_ref();
        let connection = delivery.and_then(|d| self.leader.connections.get_mut(&d.connection));
        let is_first = connection.as_ref().is_none_or(|c| c.queued_steps == 0);
        if step.transaction.is_none() && is_first && (is_settled || self.queue.is_empty()) {
            if let Some(delivery) = step.delivery {
                self.deliver(delivery);
            }
            return;
        }
        if let Some(connection) = connection {
            connection.queued_steps += 1;
            connection.queued_cost += step.cost;
            connection.is_closing |= delivery.is_some_and(|delivery| delivery.closes);
        }
        self.queue.push(step);
    }

    /// Accounts for a step that has left the queue.
    fn dequeued(&mut self, step: &Step) {
        let Some(id) = step.delivery.as_ref().map(|delivery| delivery.connection) else {
            return;
        };
        if let Some(connection) = self.leader.connections.get_mut(&id) {
            connection.queued_steps -= 1;
            connection.queued_cost -= step.cost;
            if !connection.inputs.is_empty() && self.leader.runnable.last() != Some(&id) {
                self.leader.runnable.push(id);
            }
        }
    }

    fn run_paused(&mut self) {
        // First, or the connections that just made room would fill it again.
        self.run_throttled();
        for id in std::mem::take(&mut self.leader.runnable) {
            self.run_inputs(id);
        }
    }

    /// Releases the steps that waited for the transactions up to `zxid`.
    pub(super) fn commit(&mut self, zxid: Zxid) {
        while let Some(step) = self.queue.pop_committed(zxid) {
            self.dequeued(&step);
            if let Some(Transaction { zxid, events, .. }) = &step.transaction {
                events.iter().for_each(|event| self.trigger(event, *zxid));
            }
            if let Some(delivery) = step.delivery {
                self.deliver(delivery);
            }
        }
        self.run_paused();
    }

    /// The partition refused a batch. Every queued step may depend on it, so all are rolled back.
    ///
    /// If there is no room for its user data, they run again with creates and sets failing, which lets
    /// deletes and sessions continue on a full disk. Otherwise no write is possible now: clients are
    /// disconnected and retry, and so does the shard. No client retries the quota error.
    pub(super) fn refuse(&mut self, batch: BatchToken, error: WriteError) {
        let lacks_room = batch.class == WriteClass::UserData && error != WriteError::Overloaded;
        let steps = self.queue.roll_back(&mut self.store);
        steps.iter().for_each(|step| self.dequeued(step));
        for Step {
            command, delivery, ..
        } in steps
        {
            let id = delivery.as_ref().map(|delivery| delivery.connection);
            match (lacks_room, command, id) {
                (true, Command::Request(frame), Some(id)) => self.execute(id, frame, false),
                (true, command, _) => self.run_command(command, delivery),
                (false, command, _) => {
                    id.into_iter().for_each(|id| self.disconnect(id));
                    // Another connection may have resumed the new session meanwhile.
                    if let Command::PutSession(session, _) = command
                        && self.store.session(session).is_none()
                    {
                        self.revoke_lease(session);
                    }
                    if matches!(command, Command::EndSession(_) | Command::SetGeneration(_)) {
                        self.leader.retries.push(command);
                        self.leader
                            .timers
                            .wake(&Timer::Retry, self.now + RETRY_BACKOFF_MS);
                    }
                }
            }
        }
        self.run_paused();
    }

    fn trigger(&mut self, event: &Event, zxid: Zxid) {
        let Event {
            event_type,
            path,
            acl,
        } = event;
        let mut frame = BytesMut::new();
        for id in self.leader.watches.trigger(*event_type, path) {
            let credentials = self.leader.connections.get(&id).map(|c| &c.credentials);
            if credentials.is_some_and(|c| may_notify(c, *event_type, path, Some(acl))) {
                if frame.is_empty() {
                    WatchEvent {
                        event_type: *event_type,
                        path: path.to_string(),
                    }
                    .encode(zxid, &mut frame);
                }
                self.notify(id, &frame);
            }
        }
    }

    fn notify(&mut self, id: ConnectionId, frame: &[u8]) {
        let Some(connection) = self.leader.connections.get_mut(&id) else {
            return;
        };
        connection.sent += 1;
        self.unpublished.notifications_total += 1;
        if connection.outbox.notify(frame) > NOTIFICATION_BYTES_MAX {
            self.abort_slow_client(id);
        }
        self.enforce_output_limit();
    }

    fn deliver(&mut self, delivery: Delivery) {
        let Delivery {
            connection: id,
            mut response,
            closes,
        } = delivery;
        if let Response::Reply { outcome, .. } = &mut response
            && !matches!(outcome.watch, WatchAction::None)
            && self.leader.connections.contains_key(&id)
            && let Err(error) = self.apply_watch_action(id, std::mem::take(&mut outcome.watch))
        {
            *outcome = Err(error).into();
        }
        let Some(connection) = self.leader.connections.get_mut(&id) else {
            return;
        };
        connection.sent += 1;
        match response {
            Response::Handshake(response) => connection.outbox.write(|out| response.encode(out)),
            Response::Auth { xid, is_accepted } => {
                let error = if is_accepted {
                    ErrorCode::OK
                } else {
                    ErrorCode::AUTH_FAILED
                };
                let header = ReplyHeader {
                    xid,
                    zxid: 0,
                    error,
                };
                connection
                    .outbox
                    .write(|out| header.encode(&Reply::Empty, out));
            }
            Response::Reply { xid, outcome } => {
                let zxid = self.queue.committed();
                connection
                    .activity
                    .on_reply(xid, zxid, self.now, self.wall_time);
                let header = ReplyHeader {
                    xid,
                    zxid,
                    error: outcome.error,
                };
                connection
                    .outbox
                    .write(|out| header.encode(&outcome.reply, out));
            }
        }
        if closes {
            self.disconnect(id);
        }
    }

    fn apply_watch_action(
        &mut self,
        id: ConnectionId,
        action: WatchAction,
    ) -> Result<(), ErrorCode> {
        let (watches, memory_max) = (&mut self.leader.watches, bytes(self.limits.max_watch_bytes));
        let found = |is_found: bool| is_found.then_some(()).ok_or(ErrorCode::NO_WATCHER);
        match action {
            WatchAction::None => Ok(()),
            WatchAction::Add(path, kind) => watches
                .add(id, &path, kind, memory_max)
                .map_err(|_| ErrorCode::QUOTA_EXCEEDED),
            WatchAction::Check(path, kinds) => found(watches.contains(id, &path, kinds)),
            WatchAction::Remove(path, kinds) => found(watches.remove(id, path.into(), kinds)),
            WatchAction::Restore(missed, restored) => {
                if restored
                    .iter()
                    .any(|(path, kind)| watches.add(id, path, *kind, memory_max).is_err())
                {
                    // Clients ignore an error of `setWatches`, and would wait for lost watches.
                    tracing::warn!(
                        "disconnected a ZooKeeper client whose watches exceed zookeeper.max_watch_bytes"
                    );
                    self.disconnect(id);
                }
                for event in missed {
                    let mut frame = BytesMut::new();
                    event.encode(-1, &mut frame);
                    self.notify(id, &frame);
                }
                Ok(())
            }
        }
    }
}

fn bytes(limit: u64) -> usize {
    usize::try_from(limit).unwrap_or(usize::MAX)
}

fn exceeds_quota(result: &Result<Reply, ErrorCode>) -> bool {
    match result {
        Ok(Reply::Multi(results)) => results.contains(&Err(ErrorCode::QUOTA_EXCEEDED)),
        other => *other == Err(ErrorCode::QUOTA_EXCEEDED),
    }
}
