//! Offsets that are committed in transactions.

use super::*;
use proptest::prelude::*;

#[test]
fn offsets_take_effect_only_if_the_transaction_commits() {
    let mut world = GroupHarness::new();
    received(world.commit("", -1, 5)).unwrap();
    for (commits, after) in [(false, 5), (true, 9)] {
        assert_eq!(received(world.commit_transactional(7, 9)), Ok(vec![Ok(())]));
        assert_eq!(world.committed("t"), Some(5));
        assert_eq!(world.fetched("t").unstable.len(), 1);
        world.end_transaction(7, commits);
        assert_eq!(world.committed("t"), Some(after));
        assert!(world.fetched("t").unstable.is_empty());
    }
}

#[test]
fn a_transaction_does_not_replace_a_later_commit() {
    let mut world = GroupHarness::new();
    received(world.commit_transactional(7, 9)).unwrap();
    received(world.commit("", -1, 12)).unwrap();
    world.end_transaction(7, true);
    assert_eq!(world.committed("t"), Some(12));
    received(world.commit_transactional(7, 20)).unwrap();
    received(world.commit_transactional(8, 30)).unwrap();
    world.end_transaction(8, true);
    world.end_transaction(7, true);
    assert_eq!(world.committed("t"), Some(30));
}

#[test]
fn a_replaced_member_cannot_commit_in_a_transaction() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    let mut staged = |id: &str, generation| {
        let commit = commit(id, generation, "t", 9);
        received(world.submit(|ticket| Event::TransactionalCommit(ticket, commit, (7, 0))))
    };
    assert_eq!(staged("a-1", generation), Ok(vec![Ok(())]));
    assert_eq!(
        staged("", -1),
        Ok(vec![Ok(())]),
        "old producers say nothing"
    );
    let old = staged("a-1", generation - 1);
    assert_eq!(old, Err(GroupError::IllegalGeneration));
    assert_eq!(staged("x", generation), Err(GroupError::UnknownMember));
}

#[test]
fn offsets_take_effect_if_the_transaction_commits_during_a_rebalance() {
    let mut world = GroupHarness::new();
    world.stable_pair();
    received(world.commit_transactional(7, 9)).unwrap();
    let mut new_member = world.join(old_client("c"));
    assert!(is_pending(&mut new_member), "the others have to come again");
    world.end_transaction(7, true);
    assert_eq!(world.committed("t"), Some(9));
    assert!(world.fetched("t").unstable.is_empty());
}

#[test]
fn a_group_with_only_transactional_offsets_does_not_expire() {
    let mut world = GroupHarness::new();
    received(world.commit_transactional(7, 9)).unwrap();
    assert!(!world.group.is_vacant());
    world.now += 30 * 24 * 3_600_000;
    world.step(Event::Expire);
    world.end_transaction(7, true);
    assert_eq!(world.committed("t"), Some(9));
}

proptest! {
    /// Replaying the log gives the same offsets as the coordinator that wrote it has.
    #[test]
    fn a_replay_gives_the_same_offsets(
        acts in prop::collection::vec((0..5_u8, 0..3_i64, 0..100_i64), 1..40),
    ) {
        let mut world = GroupHarness::new();
        for (act, producer, offset) in acts {
            match act {
                0 => drop(world.commit("", -1, offset)),
                1 | 2 => drop(world.commit_transactional(producer, offset)),
                3 => world.end_transaction(producer, offset % 2 == 0),
                _ => {
                    let place = vec![("t".into(), 0)];
                    drop(world.submit(|ticket| Event::DeleteOffsets(ticket, place)));
                }
            }
        }
        let before = world.fetched("t");
        world.crash();
        prop_assert_eq!(world.fetched("t"), before);
    }
}
