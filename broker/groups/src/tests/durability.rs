//! Durability: replies wait for the log, and a crash undoes nothing that a client was told.

use super::*;

#[test]
fn a_generation_is_written_before_anybody_joins_it() {
    let mut world = GroupHarness::new();
    world.writes_immediately = false;
    let mut a = world.join(old_client("a"));
    assert!(is_pending(&mut a));
    world.write_all();
    assert_eq!(joined(&mut a).generation, 1);
}

#[test]
fn an_assignment_is_written_before_anybody_gets_it() {
    let mut world = GroupHarness::with_one_member();
    world.writes_immediately = false;
    let mut sync = world.sync("a-1", 1, &[("a-1", "p0")]);
    assert!(is_pending(&mut sync));
    assert_eq!(world.group.membership.state_name(), "CompletingRebalance");
    world.write_all();
    assert_eq!(assignment_text(sync), "p0");
}

#[test]
fn an_assignment_that_cannot_be_written_is_worked_out_again() {
    let mut world = GroupHarness::with_one_member();
    world.writes_immediately = false;
    let sync = world.sync("a-1", 1, &[("a-1", "p0")]);
    world.fail_write(WriteError::Unavailable);
    assert_eq!(received(sync), Err(GroupError::NotAvailable));
    assert_eq!(world.group.membership.state_name(), "PreparingRebalance");
    world.writes_immediately = true;
    let mut a = world.rejoin("a-1");
    assert_eq!(joined(&mut a).generation, 2);
}

#[test]
fn a_generation_that_cannot_be_written_makes_its_members_retry() {
    let mut world = GroupHarness::new();
    world.writes_immediately = false;
    let a = world.join(old_client("a"));
    world.fail_write(WriteError::Unavailable);
    assert_eq!(refused(a), GroupError::NotAvailable);
    world.writes_immediately = true;
    let mut a = world.rejoin("a-1");
    assert_eq!(
        joined(&mut a).generation,
        1,
        "nobody was told of the first attempt"
    );
}

#[test]
fn events_wait_while_a_change_is_written_and_then_see_its_result() {
    let mut world = GroupHarness::with_one_member();
    world.writes_immediately = false;
    world.sync("a-1", 1, &[("a-1", "p0")]);
    let mut again = world.sync("a-1", 1, &[]);
    let mut late = world.join(old_client("b"));
    assert!(is_pending(&mut again) && is_pending(&mut late));
    assert_eq!(
        world.heartbeat("a-1", 1),
        Ok(()),
        "signs of life do not wait"
    );
    world.write_all();
    assert_eq!(assignment_text(again), "p0");
    assert_eq!(world.group.membership.state_name(), "PreparingRebalance");
}

#[test]
fn a_stable_group_survives_a_crash_and_nobody_notices() {
    let mut world = GroupHarness::new();
    let generation = world.stable_pair();
    received(world.commit("a-1", generation, 17)).unwrap();
    let before = world.group.persisted();
    world.crash();
    assert_eq!(world.group.persisted(), before);
    assert_eq!(world.heartbeat("a-1", generation), Ok(()));
    assert_eq!(assignment_text(world.sync("b-2", generation, &[])), "p1");
    assert_eq!(world.committed("t"), Some(17));
    world.advance_time(10_000);
    assert_eq!(
        world.group.membership.state_name(),
        "Empty",
        "sessions start anew, and end"
    );
}

#[test]
fn a_crash_between_join_and_sync_keeps_the_generation() {
    let mut world = GroupHarness::with_one_member();
    world.crash();
    assert_eq!(world.group.membership.state_name(), "CompletingRebalance");
    assert_eq!(
        assignment_text(world.sync("a-1", 1, &[("a-1", "p0")])),
        "p0"
    );
}

#[test]
fn a_group_with_empty_assignments_is_stable_after_a_crash() {
    let mut world = GroupHarness::new();
    joined(&mut world.join(old_client("a")));
    assert_eq!(assignment_text(world.sync("a-1", 1, &[])), "");
    world.crash();
    assert_eq!(world.group.membership.state_name(), "Stable");
    assert_eq!(received(world.commit("a-1", 1, 17)), Ok(vec![Ok(())]));
    for _ in 0..20 {
        world.advance_time(5_000);
        assert_eq!(
            world.heartbeat("a-1", 1),
            Ok(()),
            "nobody waits for its sync"
        );
    }
}

#[test]
fn the_last_members_leave_is_answered_after_its_write() {
    let mut world = GroupHarness::with_one_member();
    world.writes_immediately = false;
    let mut leave = world.leave("a-1");
    assert!(is_pending(&mut leave));
    world.fail_write(WriteError::Unavailable);
    assert_eq!(received(leave), Err(GroupError::NotAvailable));
    world.writes_immediately = true;
    world.advance_time(1_000);
    assert_eq!(
        world.group.membership.state_name(),
        "Empty",
        "it is tried again"
    );
    world.crash();
    assert_eq!(
        (
            world.group.membership.state_name(),
            world.group.membership.generation()
        ),
        ("Empty", 2)
    );
}
