//! Partitions that have moved, and brokers that are told to have them by metadata from before that.
//!
//! One broker is away when they move, with its older copy, at whose end lies what nobody ever acknowledged. They go to
//! another one alone, and in some runs on to the third, which had let them go. Whoever lets its replicas go is killed
//! before it has noted that, or after it. Then the two come back that have not the newest copy: they are a majority of what
//! the group was, and what was acknowledged since is on neither.

use crate::broker::Inbound;
use crate::coverage::run_until_covered;
use crate::dice::Dice;
use crate::faults::Fault;
use crate::lies::Lie;
use crate::world::World;
use crate::{FOUNDERS, PARTITIONS};

/// What is left of a replica that was let go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Left {
    /// All of it: its broker was killed before it noted anything.
    Everything,
    ANote,
    /// As builds leave it that note nothing.
    Nothing,
}

struct Day {
    seed: u64,
    world: World,
    /// Has the newest copy.
    newest: usize,
    /// Has let its replicas go.
    left: usize,
    away: usize,
}

impl Day {
    fn pass(&mut self, ms: u64) {
        for _ in 0..ms {
            let stepped = self.world.step();
            stepped.expect("nothing is promised, nothing is broken");
        }
    }

    fn switch_off(&mut self, broker: usize) {
        self.world.brokers[broker].switch_off();
        self.world.break_calls(broker, true);
    }

    fn restart(&mut self, broker: usize) {
        self.world.restart(broker).expect("its disk opens");
    }

    /// Whoever leads is asked until these have all partitions, and nobody else.
    fn move_to(&mut self, brokers: &[usize]) {
        let wanted: Vec<u64> = brokers.iter().map(|b| FOUNDERS[*b]).collect();
        for _ in 0..300 {
            if (0..PARTITIONS).all(|partition| self.is_with(partition, &wanted)) {
                return;
            }
            let up = self.world.brokers.iter_mut().filter(|b| b.up.is_some());
            up.for_each(|b| b.inbox.push_back(Inbound::Move(wanted.clone())));
            self.pass(200);
        }
        let seen = |b: &crate::broker::Broker| {
            let all = (0..PARTITIONS).flat_map(|p| b.partition(p));
            all.map(|r| (r.leadership(), r.outlook(), r.raft().members()))
                .collect::<Vec<_>>()
        };
        let seen: Vec<_> = self.world.brokers.iter().map(seen).collect();
        panic!(
            "seed {}: they do not come to {brokers:?}: {seen:?}",
            self.seed
        );
    }

    fn is_with(&self, partition: u32, wanted: &[u64]) -> bool {
        let replicas = self
            .world
            .brokers
            .iter()
            .flat_map(|b| b.partition(partition));
        let mut leaders = replicas.filter(|r| r.leadership().serving);
        leaders.any(|r| {
            let now = r.raft().members();
            let all = now.voters.len() == wanted.len() && now.learners.is_empty();
            all && !now.changing && wanted.iter().all(|disk| now.voters.contains(disk))
        })
    }

    /// The newest copy is the only one that is a member: the other one goes.
    fn let_go(&mut self, left: Left) {
        for partition in 0..PARTITIONS {
            let newest = self.world.brokers[self.newest].partition(partition);
            let settled_at = newest.expect("it is open").raft().members().settled_at();
            match left {
                Left::Everything => {}
                Left::ANote => self
                    .world
                    .let_go(self.left, partition, Some(settled_at - 1)),
                Left::Nothing => self.world.let_go(self.left, partition, None),
            }
        }
        self.switch_off(self.left);
    }

    fn leads(&self, broker: usize, partition: u32) -> bool {
        let replica = self.world.brokers[broker].partition(partition);
        replica.is_some_and(|r| r.leadership().serving)
    }

    fn older_copy_leads(&self) -> bool {
        let older = [self.left, self.away];
        older
            .iter()
            .any(|b| (0..PARTITIONS).any(|p| self.leads(*b, p)))
    }

    fn newest_leads_all(&self) -> bool {
        (0..PARTITIONS).all(|p| self.leads(self.newest, p))
    }

    fn ends(&self, broker: usize) -> Vec<i64> {
        let log = |partition| self.world.brokers[broker].log(partition);
        let ends = (0..PARTITIONS).map(|p| log(p).expect("it has a log").bounds().end_offset);
        ends.collect()
    }

    fn end(mut self) {
        self.world.brokers.iter_mut().for_each(|b| b.switch_off());
    }
}

/// The day up to where only the older copies are there again; where the newest copy ends.
fn of_older_metadata(seed: u64, last_left: Option<Left>) -> (Day, Vec<i64>) {
    logd::raft::seed_randomness(seed);
    let mut dice = Dice::new(seed);
    let newest = dice.index(FOUNDERS.len());
    let left = (newest + 1 + dice.index(2)) % FOUNDERS.len();
    let mut day = Day {
        seed,
        world: World::new(seed, Lie::None, false),
        newest,
        left,
        away: FOUNDERS.len() - newest - left,
    };
    day.world.fair_weather = true;
    day.world.begin().expect("three brokers");
    day.pass(5_000);
    // Clients are busy, and what goes wrong is what is ordered here.
    day.world.fair_weather = false;
    day.pass(3_000);
    day.world.strike(Fault::Isolate { broker: day.away });
    let until_off = dice.range(100..3_000);
    day.pass(until_off);
    day.switch_off(day.away);
    day.pass(5_000);
    day.world.unwatched = true;
    day.world
        .brokers
        .iter_mut()
        .for_each(|b| b.has_moved = true);

    let mut any = || dice.pick(&[Left::Everything, Left::ANote]);
    day.move_to(&[day.newest]);
    let moves_on = last_left.is_none() && any() == Left::ANote;
    if moves_on {
        day.let_go(any());
        day.restart(day.left);
        day.move_to(&[day.left]);
        (day.newest, day.left) = (day.left, day.newest);
    }
    let acknowledged = day.ends(day.newest);
    day.let_go(last_left.unwrap_or_else(any));
    day.switch_off(day.newest);
    day.restart(day.away);
    day.restart(day.left);
    (day, acknowledged)
}

#[test]
fn an_older_copy_is_not_elected_by_those_that_have_left() {
    run_until_covered(1, &|seed| {
        let (mut day, acknowledged) = of_older_metadata(seed, None);
        for _ in 0..15_000 {
            day.pass(1);
            assert!(!day.older_copy_leads(), "seed {seed}");
        }
        let outdated = u64::from(day.ends(day.away) != acknowledged);
        day.restart(day.newest);
        let leads = (0..5_000).any(|_| {
            day.pass(1);
            day.newest_leads_all()
        });
        assert!(leads, "seed {seed}: the newest copy goes on");
        assert_eq!(day.ends(day.newest), acknowledged, "seed {seed}");
        day.move_to(&[0, 1, 2]);
        day.pass(2_000);
        for broker in 0..FOUNDERS.len() {
            assert_eq!(day.ends(broker), acknowledged, "seed {seed}: {broker}");
        }
        day.end();
        Ok(vec![("outdated copies", outdated)])
    });
}

/// That the test above can fail.
#[test]
fn those_that_forget_that_they_left_elect_an_older_copy() {
    let (mut day, _) = of_older_metadata(1, Some(Left::Nothing));
    let elected = (0..15_000).any(|_| {
        day.pass(1);
        day.older_copy_leads()
    });
    assert!(elected);
    day.end();
}
