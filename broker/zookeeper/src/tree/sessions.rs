//! Sessions: the handshake, password logins, renewal, expiry, and what follows a forced recovery.

use super::acl::Credentials;
use super::client::{Client, Identity, Login};
use super::commit_queue::{Command, Delivery, Response};
use super::message::ConnectionId;
use super::node::{Session, SessionId};
use super::outbox::Outbox;
use super::state::{Connection, ConnectionState, SessionLease, Timer, TreeShard};
use bytes::Bytes;
use logd_coordinator::Millis;
use logd_proto::zookeeper::{ConnectRequest, ConnectResponse, PASSWORD_BYTES};
use ring::digest::{SHA256, digest};

/// Users without a grant get a session only below this part of `max_sessions`. The rest is reserved for the others.
const UNGRANTED_SESSIONS_DIVISOR: usize = 5;

/// The time from the handshake to the password, unless the session timeout is shorter.
const LOGIN_TIMEOUT_MS: Millis = 10_000;

/// Added to an overdue session once. If the broker stalled, its client's pings are about to be read.
pub(super) const EXPIRY_GRACE_MS: Millis = 100;

fn hash(password: &[u8]) -> Vec<u8> {
    digest(&SHA256, password).as_ref().to_vec()
}

impl TreeShard {
    /// Gives every session its full timeout: the previous leader may have renewed it a moment ago.
    pub(super) fn start_sessions(&mut self) {
        let timeouts: Vec<_> = self
            .store
            .sessions()
            .map(|(id, s)| (*id, s.timeout_ms))
            .collect();
        if self.store.generation() == self.generation {
            return timeouts
                .into_iter()
                .for_each(|(id, timeout_ms)| self.grant_lease(id, timeout_ms, None));
        }
        // A lock node may be lost while its holder still runs, and the zxids cannot show that.
        let longest = timeouts.iter().map(|(_, timeout_ms)| *timeout_ms);
        let wait_ms = longest.fold(self.limits.max_session_timeout_ms, i32::max);
        tracing::warn!(
            wait_ms,
            "the ZooKeeper tree was recovered by force: all sessions expire, and new ones wait for the longest session timeout"
        );
        self.leader.is_recovering = true;
        self.leader
            .timers
            .wake(&Timer::EndRecovery, self.now + Millis::from(wait_ms));
    }

    /// Stores the generation last, so that a new leader repeats an incomplete recovery.
    pub(super) fn end_recovery(&mut self) {
        self.leader.is_recovering = false;
        let sessions: Vec<SessionId> = self.store.sessions().map(|(id, _)| *id).collect();
        for session in sessions {
            self.expire_session(session);
        }
        self.run_command(Command::SetGeneration(self.generation), None);
    }

    /// Dropping `outbox` unused closes the connection, and the client tries again.
    pub(super) fn connect(
        &mut self,
        id: ConnectionId,
        request: ConnectRequest,
        client: Client,
        outbox: Outbox,
    ) {
        if request.last_zxid_seen > self.queue.committed() {
            tracing::info!(
                client = %client.address,
                zxid = request.last_zxid_seen,
                "refused a ZooKeeper client that has seen a later zxid, probably of another cluster; restart it"
            );
            return;
        }
        let (identity, may_log_in) = match client.login {
            Login::Required => (None, true),
            Login::Optional(identity) => (Some(identity), true),
            Login::Done(identity) => (Some(identity), false),
        };
        let mut response = ConnectResponse {
            timeout_ms: 0,
            session_id: request.session_id,
            password: request.password,
            read_only: request.read_only.map(|_| false),
        };
        let new_session = match request.session_id {
            0 if self.leader.is_recovering || !self.admits_session(None) => return,
            0 => Some(self.draw_session(request.timeout_ms, &mut response)),
            _ => None,
        };
        // An anonymous client that is refused a session can still get one by logging in.
        let identity = identity.filter(|i| new_session.is_none() || self.admits_session(Some(i)));
        if identity.is_none() && !may_log_in {
            return;
        }
        let stored = self.store.session(response.session_id);
        let stored = stored.filter(|session| session.password_hash == hash(&response.password));
        let is_ending =
            stored.is_some() && !self.leader.sessions.contains_key(&response.session_id);
        if is_ending && !self.leader.is_recovering {
            // Its end was refused and may never commit, so the client must not be told of it.
            return;
        }
        let is_owner = |session: &Session| {
            identity
                .as_ref()
                .is_some_and(|i| i.principal == session.principal)
        };
        let resumed = stored.filter(|session| !is_ending && (may_log_in || is_owner(session)));
        let attaches = new_session.is_some() || resumed.is_some_and(is_owner);
        let timeout_ms = resumed
            .or(new_session.as_ref())
            .map(|session| session.timeout_ms);

        response.timeout_ms = timeout_ms.unwrap_or(0);
        let connection = Connection {
            // A refused client must not renew the session that it named.
            session: timeout_ms.map_or(0, |_| response.session_id),
            timeout_ms: response.timeout_ms,
            state: ConnectionState::AwaitingLogin { new_session },
            credentials: Credentials::new(Identity::unauthenticated(), client.address.ip()),
            is_closing: false,
            is_throttled: false,
            inputs: Default::default(),
            outbox,
            queued_steps: 0,
            queued_cost: 0,
            address: client.address,
            broker: client.broker,
            established: self.wall_time,
            received: 1,
            sent: 0,
            activity: Default::default(),
        };
        self.leader.connections.insert(id, connection);
        let handshake = |response| Delivery {
            connection: id,
            response: Response::Handshake(response),
            closes: false,
        };
        match (timeout_ms, identity.filter(|_| attaches)) {
            (None, _) => {
                let expired = ConnectResponse {
                    session_id: 0,
                    password: Bytes::from_static(&[0; PASSWORD_BYTES]),
                    ..response
                };
                self.run_command(Command::None, Some(handshake(expired).then_close()));
            }
            (Some(_), Some(identity)) => self.attach(identity, may_log_in, handshake(response)),
            (Some(timeout_ms), None) => {
                let deadline = self.now + LOGIN_TIMEOUT_MS.min(timeout_ms.into());
                self.leader.timers.wake(&Timer::Login(id), deadline);
                self.on_activity(id);
                self.respond(handshake(response));
            }
        }
    }

    /// Whether there is room for a new session of `identity`, or for one of any user.
    fn admits_session(&self, identity: Option<&Identity>) -> bool {
        let (sessions, max) = (self.store.sessions().len(), self.limits.max_sessions);
        // Every grant reveals the root.
        let has_grant = |identity: &Identity| identity.authorizer.can_see("/");
        sessions < max / UNGRANTED_SESSIONS_DIVISOR
            || sessions < max && identity.is_none_or(has_grant)
    }

    /// A session without a principal yet. Its id and password go into `response`.
    fn draw_session(&self, requested_timeout_ms: i32, response: &mut ConnectResponse) -> Session {
        while response.session_id == 0 || self.store.session(response.session_id).is_some() {
            // Positive: clients take some negative owners for containers and TTL nodes.
            response.session_id = rand::random_range(1..SessionId::MAX);
        }
        response.password = Bytes::copy_from_slice(&rand::random::<[u8; PASSWORD_BYTES]>());
        let limits = &self.limits;
        Session {
            timeout_ms: requested_timeout_ms
                .max(limits.min_session_timeout_ms)
                .min(limits.max_session_timeout_ms),
            principal: String::new(),
            password_hash: hash(&response.password),
        }
    }

    /// Makes the connection of `delivery` its session's only one, and stores the session if it is
    /// new or gets another principal. The caller has checked that `identity` may do so.
    fn attach(&mut self, identity: Identity, may_log_in: bool, delivery: Delivery) {
        let id = delivery.connection;
        let Some(connection) = self.leader.connections.get_mut(&id) else {
            return;
        };
        let (session_id, timeout_ms) = (connection.session, connection.timeout_ms);
        let principal = identity.principal.clone();
        connection.credentials.identity = identity;
        let state = ConnectionState::Attached { may_log_in };
        let changed = match std::mem::replace(&mut connection.state, state) {
            ConnectionState::AwaitingLogin { new_session } => new_session,
            ConnectionState::Attached { .. } => self.store.session(session_id).cloned(),
        };
        let previous = self
            .leader
            .sessions
            .get(&session_id)
            .and_then(|lease| lease.connection);
        if let Some(previous) = previous.filter(|previous| *previous != id) {
            self.disconnect(previous);
        }
        self.grant_lease(session_id, timeout_ms, Some(id));
        match changed {
            Some(session) => self.run_command(
                Command::PutSession(
                    session_id,
                    Session {
                        principal,
                        ..session
                    },
                ),
                Some(delivery),
            ),
            None => self.respond(delivery),
        }
    }

    /// `identity` is `None` if the password was wrong.
    pub(super) fn log_in(&mut self, id: ConnectionId, xid: i32, identity: Option<Identity>) {
        let [accepted, refused] =
            [true, false].map(|is_accepted| Delivery::auth(id, xid, is_accepted));
        let (Some(connection), Some(identity)) = (self.leader.connections.get(&id), identity)
        else {
            return self.respond(refused);
        };
        let stored = self.store.session(connection.session);
        let stored = stored.filter(|_| self.leader.sessions.contains_key(&connection.session));
        let is_owner = stored.is_some_and(|session| session.principal == identity.principal);
        match &connection.state {
            ConnectionState::AwaitingLogin {
                new_session: Some(_),
            } => match self.admits_session(Some(&identity)) {
                true => self.attach(identity, false, accepted),
                false => self.disconnect(id),
            },
            // The next handshake reports the expiry.
            _ if stored.is_none() => self.disconnect(id),
            ConnectionState::AwaitingLogin { .. } if is_owner => {
                self.attach(identity, false, accepted)
            }
            ConnectionState::Attached { may_log_in: true } => {
                self.attach(identity, false, accepted)
            }
            ConnectionState::Attached { .. } if is_owner => self.respond(accepted),
            _ => self.respond(refused),
        }
    }

    pub(super) fn on_login_timeout(&mut self, id: ConnectionId) {
        if self
            .leader
            .connections
            .get(&id)
            .is_some_and(|c| !c.is_attached())
        {
            self.disconnect(id);
        }
    }

    fn grant_lease(
        &mut self,
        session: SessionId,
        timeout_ms: i32,
        connection: Option<ConnectionId>,
    ) {
        let deadline = self.now + Millis::from(timeout_ms);
        self.leader.sessions.insert(
            session,
            SessionLease {
                deadline,
                is_overdue: false,
                login_deadline: deadline + LOGIN_TIMEOUT_MS,
                connection,
            },
        );
        self.leader.timers.wake(&Timer::Session(session), deadline);
    }

    /// The session that a connection has attached to.
    pub(super) fn session_of(&self, id: ConnectionId) -> Option<SessionId> {
        let session = self.leader.connections.get(&id)?.session;
        (self.leader.sessions.get(&session)?.connection == Some(id)).then_some(session)
    }

    /// Returns false if the session has ended, or this connection cannot renew it.
    ///
    /// A client that has yet to log in takes any answer for a renewal, so it renews too. But only for a
    /// while: one whose user is gone must not keep its locks by reconnecting.
    fn renew_session(&mut self, id: ConnectionId) -> bool {
        let Some(connection) = self.leader.connections.get(&id) else {
            return false;
        };
        let Some(lease) = self.leader.sessions.get_mut(&connection.session) else {
            return false;
        };
        let deadline = self.now + Millis::from(connection.timeout_ms);
        if lease.connection == Some(id) {
            lease.login_deadline = deadline + LOGIN_TIMEOUT_MS;
        } else if self.now > lease.login_deadline {
            return false;
        }
        (lease.deadline, lease.is_overdue) = (deadline, false);
        true
    }

    /// Renews a session for its client's activity. Closes a connection that resumes it in vain, since
    /// any answer would suggest that the session lives.
    pub(super) fn on_activity(&mut self, id: ConnectionId) {
        let state = self.leader.connections.get(&id).map(|c| &c.state);
        let is_resuming = matches!(
            state,
            Some(ConnectionState::AwaitingLogin { new_session: None })
        );
        if !self.renew_session(id) && is_resuming {
            self.disconnect(id);
        }
    }

    pub(super) fn on_session_timer(&mut self, session: SessionId) {
        let Some(lease) = self.leader.sessions.get_mut(&session) else {
            return;
        };
        if lease.deadline <= self.now {
            if std::mem::replace(&mut lease.is_overdue, true) {
                return self.expire_session(session);
            }
            lease.deadline = self.now + EXPIRY_GRACE_MS;
        }
        self.leader
            .timers
            .wake(&Timer::Session(session), lease.deadline);
    }

    pub(super) fn expire_session(&mut self, session: SessionId) {
        tracing::debug!(
            session = format_args!("{session:#x}"),
            "a ZooKeeper session expired"
        );
        self.unpublished.expired_sessions_total += 1;
        self.revoke_lease(session);
        self.end_session(session, None);
    }

    /// Closes the session's connection at once: a queued ping's reply would promise more time.
    pub(super) fn revoke_lease(&mut self, session: SessionId) {
        let lease = self.leader.sessions.remove(&session);
        if let Some(connection) = lease.and_then(|lease| lease.connection) {
            self.disconnect(connection);
        }
    }

    /// Deletes a session and its ephemeral nodes in one transaction.
    pub(super) fn end_session(&mut self, session: SessionId, reply: Option<Delivery>) {
        self.leader.sessions.remove(&session);
        self.run_command(
            Command::EndSession(session),
            reply.map(Delivery::then_close),
        );
    }
}
