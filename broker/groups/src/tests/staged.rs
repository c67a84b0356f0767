//! Offsets that are committed in transactions.

use super::*;
use proptest::prelude::*;

#[test]
fn they_count_when_the_transaction_is_committed_and_never_if_it_is_aborted() {
    let mut world = World::new();
    now(world.commit("", -1, 5)).unwrap();
    for (commits, after) in [(false, 5), (true, 9)] {
        assert_eq!(now(world.stage(7, 9)), Ok(vec![Ok(())]));
        assert_eq!(world.committed("t"), Some(5));
        assert_eq!(world.fetched("t").unstable.len(), 1);
        world.end_transaction(7, commits);
        assert_eq!(world.committed("t"), Some(after));
        assert!(world.fetched("t").unstable.is_empty());
    }
}

#[test]
fn trap_39_what_was_committed_behind_them_stays() {
    let mut world = World::new();
    now(world.stage(7, 9)).unwrap();
    now(world.commit("", -1, 12)).unwrap();
    world.end_transaction(7, true);
    assert_eq!(world.committed("t"), Some(12));
    now(world.stage(7, 20)).unwrap();
    now(world.stage(8, 30)).unwrap();
    world.end_transaction(8, true);
    world.end_transaction(7, true);
    assert_eq!(world.committed("t"), Some(30));
}

#[test]
fn trap_55_a_member_that_was_replaced_stages_nothing() {
    let mut world = World::new();
    let generation = world.stable_pair();
    let mut staged = |id: &str, generation| {
        let commit = commit(id, generation, "t", 9);
        now(world.ask(|ticket| Event::Stage(ticket, commit, (7, 0))))
    };
    assert_eq!(staged("a-1", generation), Ok(vec![Ok(())]));
    assert_eq!(
        staged("", -1),
        Ok(vec![Ok(())]),
        "old producers say nothing"
    );
    let old = staged("a-1", generation - 1);
    assert_eq!(old, Err(Refusal::IllegalGeneration));
    assert_eq!(staged("x", generation), Err(Refusal::UnknownMember));
}

#[test]
fn trap_40_they_count_also_if_the_transaction_ends_while_the_group_rebalances() {
    let mut world = World::new();
    world.stable_pair();
    now(world.stage(7, 9)).unwrap();
    let mut newcomer = world.join(old_client("c"));
    assert!(waits(&mut newcomer), "the others have to come again");
    world.end_transaction(7, true);
    assert_eq!(world.committed("t"), Some(9));
    assert!(world.fetched("t").unstable.is_empty());
}

#[test]
fn a_group_with_nothing_else_is_kept_while_they_are_open() {
    let mut world = World::new();
    now(world.stage(7, 9)).unwrap();
    assert!(!world.group.is_vacant());
    world.now += 30 * 24 * 3_600_000;
    world.step(Event::Expire);
    world.end_transaction(7, true);
    assert_eq!(world.committed("t"), Some(9));
}

proptest! {
    /// Replaying the log gives the same offsets as the coordinator that wrote it has.
    #[test]
    fn trap_39_another_coordinator_gives_the_same_answer(
        acts in prop::collection::vec((0..5_u8, 0..3_i64, 0..100_i64), 1..40),
    ) {
        let mut world = World::new();
        for (act, producer, offset) in acts {
            match act {
                0 => drop(world.commit("", -1, offset)),
                1 | 2 => drop(world.stage(producer, offset)),
                3 => world.end_transaction(producer, offset % 2 == 0),
                _ => {
                    let place = vec![("t".into(), 0)];
                    drop(world.ask(|ticket| Event::DeleteOffsets(ticket, place)));
                }
            }
        }
        let before = world.fetched("t");
        world.crash();
        prop_assert_eq!(world.fetched("t"), before);
    }
}
