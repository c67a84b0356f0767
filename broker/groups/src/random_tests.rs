//! Random requests, delays, failures and crashes, with the promises checked after every step.

use proptest::prelude::*;

use crate::membership::Membership;
use crate::tests::{GroupHarness, commit, old_client};
use crate::*;

/// Each client forgets its member id when the group refuses it.
const CLIENTS: usize = 4;

#[derive(Clone, Debug)]
enum Act {
    /// Half of the clients are static, half come back with an id.
    Join(usize),
    Sync(usize),
    Heartbeat(usize),
    Leave(usize),
    Commit(usize, bool),
    Pass(Millis),
    /// Completes the oldest pending write, with success or failure.
    Land(bool),
    Expire,
    Crash,
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let client = 0..CLIENTS;
    let act = prop_oneof![
        5 => client.clone().prop_map(Act::Join),
        5 => client.clone().prop_map(Act::Sync),
        2 => client.clone().prop_map(Act::Heartbeat),
        1 => client.clone().prop_map(Act::Leave),
        3 => (client, any::<bool>()).prop_map(|(client, simple)| Act::Commit(client, simple)),
        2 => (1..20_000i64).prop_map(Act::Pass),
        6 => prop::bool::weighted(0.9).prop_map(Act::Land),
        1 => Just(Act::Expire),
        1 => Just(Act::Crash),
    ];
    prop::collection::vec(act, 1..120)
}

/// One client's view.
#[derive(Default)]
struct ClientState {
    id: Name,
    generation: i32,
    leads: bool,
    members: Vec<Name>,
    join: Option<super::tests::ReplyReceiver<JoinReply>>,
    /// With the generation it names.
    sync: Option<(i32, super::tests::ReplyReceiver<SyncReply>)>,
    commit: Option<(i64, super::tests::ReplyReceiver<CommitReply>)>,
    leave: Option<super::tests::ReplyReceiver<LeaveReply>>,
}

struct Run {
    world: GroupHarness,
    clients: Vec<ClientState>,
    next_offset: i64,
    acknowledged: Option<i64>,
    highest_generation: i32,
}

impl Run {
    fn new() -> Run {
        let mut world = GroupHarness::new();
        world.writes_immediately = false;
        Run {
            world,
            clients: (0..CLIENTS).map(|_| ClientState::default()).collect(),
            next_offset: 0,
            acknowledged: None,
            highest_generation: 0,
        }
    }

    fn act(&mut self, act: Act) {
        match act {
            Act::Join(client) => self.join(client),
            Act::Sync(client) => self.sync(client),
            Act::Heartbeat(client) => {
                let ClientState { id, generation, .. } = &self.clients[client];
                let (id, generation) = (id.clone(), *generation);
                let _ = self.world.heartbeat(&id, generation);
            }
            Act::Leave(client) => {
                let id = self.clients[client].id.clone();
                self.clients[client].leave = Some(self.world.leave(&id));
            }
            Act::Commit(client, simple) => self.commit(client, simple),
            Act::Pass(span) => self.world.advance_time(span),
            Act::Land(success) => self.complete_write(success),
            Act::Expire => self.world.step(Event::Expire),
            Act::Crash => self.crash(),
        }
        self.collect();
        self.check();
    }

    fn join(&mut self, client: usize) {
        let is_static = client.is_multiple_of(2);
        let state = &mut self.clients[client];
        // A static client restarts now and then, and then has no id.
        let restarts = is_static && state.generation % 3 == 1;
        let join = ClassicJoinRequest {
            member_id: if restarts {
                "".into()
            } else {
                state.id.clone()
            },
            instance_id: is_static.then(|| format!("static{client}").into()),
            supports_member_id_required: client == 1,
            supports_skip_assignment: client == 2,
            ..old_client(&format!("c{client}"))
        };
        self.clients[client].join = Some(self.world.join(join));
    }

    fn sync(&mut self, client: usize) {
        let state = &self.clients[client];
        let (id, generation) = (state.id.clone(), state.generation);
        let assignments: Vec<(Name, String)> = state
            .members
            .iter()
            .filter(|_| state.leads)
            .map(|member| (member.clone(), format!("{generation}")))
            .collect();
        let assignments: Vec<(&str, &str)> = assignments
            .iter()
            .map(|(id, share)| (&**id, share.as_str()))
            .collect();
        self.clients[client].sync =
            Some((generation, self.world.sync(&id, generation, &assignments)));
    }

    fn commit(&mut self, client: usize, simple: bool) {
        self.next_offset += 1;
        let offset = self.next_offset;
        let state = &self.clients[client];
        let event = if simple {
            commit("", -1, "t", offset)
        } else {
            commit(&state.id, state.generation, "t", offset)
        };
        let response = self.world.submit(|ticket| Event::Commit(ticket, event));
        self.clients[client].commit = Some((offset, response));
    }

    fn complete_write(&mut self, success: bool) {
        if self.world.pending_writes.is_empty() {
            return;
        }
        if success {
            let token = self.world.write_next();
            self.world.step(Event::Persisted(token));
        } else {
            self.world.fail_write(WriteError::Unavailable);
        }
    }

    /// Some of the open writes had reached the log.
    fn crash(&mut self) {
        if !self.world.pending_writes.is_empty() && self.next_offset % 2 == 0 {
            self.world.write_next();
        }
        self.world.crash();
    }

    fn collect(&mut self) {
        for state in &mut self.clients {
            match state.join.as_mut().map(|response| response.try_recv()) {
                Some(Ok(JoinReply::Joined(joined))) => {
                    assert!(
                        joined.generation <= self.world.group.membership.generation(),
                        "a generation is in force before anybody is told of it"
                    );
                    state.leads = joined.leader == joined.member_id;
                    state.generation = joined.generation;
                    state.id = joined.member_id;
                    state.members = joined
                        .members
                        .into_iter()
                        .map(|member| member.member_id)
                        .collect();
                    state.join = None;
                }
                Some(Ok(JoinReply::MemberIdRequired(id))) => {
                    state.id = id;
                    state.join = None;
                }
                Some(Ok(JoinReply::Refused(refusal))) => {
                    if matches!(
                        refusal,
                        GroupError::UnknownMember | GroupError::FencedInstance
                    ) {
                        state.id = "".into();
                    }
                    state.join = None;
                }
                _ => {}
            }
            let response = state
                .sync
                .as_mut()
                .map(|(named, sync)| (*named, sync.try_recv()));
            if let Some((named, Ok(response))) = response {
                if let Ok(synced) = response
                    && !synced.assignment.is_empty()
                {
                    let share = String::from_utf8(synced.assignment.to_vec()).unwrap();
                    assert_eq!(share, named.to_string(), "a share of the generation named");
                }
                state.sync = None;
            }
            let commit = state.commit.take();
            state.commit = match commit {
                Some((offset, mut response)) => match response.try_recv() {
                    Ok(Ok(_)) => {
                        self.acknowledged = self.acknowledged.max(Some(offset));
                        None
                    }
                    Ok(Err(_)) => None,
                    Err(tokio::sync::oneshot::error::TryRecvError::Empty) => {
                        Some((offset, response))
                    }
                    Err(tokio::sync::oneshot::error::TryRecvError::Closed) => None,
                },
                None => None,
            };
        }
    }

    fn check(&mut self) {
        let group = &self.world.group;
        let generation = group.membership.generation();
        assert!(
            generation >= self.highest_generation || generation == 0,
            "generations only rise, also over crashes, until the group is forgotten"
        );
        self.highest_generation = generation;
        if let Membership::Classic(classic) = &group.membership
            && !classic.is_writing()
            && let Some(timeout) = classic.metadata.earliest_timeout()
        {
            assert!(
                classic.next_deadline().is_some_and(|due| due <= timeout),
                "no tick is late"
            );
        }
        let remembered = group.persisted();
        if group.membership.state_name() == "Stable" {
            let record = remembered.group.as_ref().unwrap();
            let leader = record.leader.as_ref().unwrap();
            assert!(
                record
                    .members
                    .iter()
                    .any(|member| member.member_id == *leader)
            );
        }
        let committed = remembered.offsets.first().and_then(|row| row.2.as_ref());
        let committed = committed.map(|offset| offset.offset);
        assert!(
            committed >= self.acknowledged,
            "an acknowledged offset is there: {committed:?} {:?}",
            self.acknowledged
        );
        if self.world.pending_writes.is_empty()
            && group.membership.state_name() != "PreparingRebalance"
        {
            self.same_after_reload();
        }
    }

    fn same_after_reload(&self) {
        let reloaded = self.world.reloaded().persisted();
        assert_eq!(reloaded, self.world.group.persisted());
    }

    /// Checks that every request gets a response once the writes complete and time passes.
    fn drain(&mut self) {
        for _ in 0..200 {
            while !self.world.pending_writes.is_empty() {
                self.complete_write(true);
            }
            self.world.advance_time(10_000);
        }
        self.collect();
        for state in &mut self.clients {
            assert!(state.commit.is_none(), "a commit is answered");
            for empty in [
                state.join.as_mut().map(super::tests::is_pending),
                state
                    .sync
                    .as_mut()
                    .map(|(_, sync)| super::tests::is_pending(sync)),
                state.leave.as_mut().map(super::tests::is_pending),
            ] {
                assert_ne!(empty, Some(true), "no request waits for ever");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn promises_hold_whatever_happens(acts in acts()) {
        let mut run = Run::new();
        for act in acts {
            run.act(act);
        }
        run.drain();
    }
}
