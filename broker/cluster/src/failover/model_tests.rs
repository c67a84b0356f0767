//! Exhaustive searches of the [`super::model`]. Each kind of fault has its own: together they have too many states.

use super::model::{Budget, NO_LOSS, NO_STALE_READ, Rule, TwoReplicas};
use stateright::{Checker, HasDiscoveries, Model};

/// Each search, and the rules whose removal it must detect.
fn searches() -> Vec<(&'static str, Budget, &'static [Rule])> {
    let one = Budget {
        writes: 1,
        elections: 1,
        fences: 1,
        ..Budget::default()
    };
    let two = Budget { fences: 2, ..one };
    let mut searches: Vec<(_, _, &[Rule])> = vec![
        (
            "move",
            Budget {
                membership_changes: 1,
                ..two
            },
            &[Rule::Fence, Rule::Lease],
        ),
        (
            "old disk",
            Budget {
                disk_copies: 1,
                restarts: 1,
                ..one
            },
            &[Rule::Pairing, Rule::StartCounter],
        ),
        (
            "old disk after the end",
            Budget {
                disk_copies: 1,
                membership_changes: 1,
                ..one
            },
            &[Rule::SurvivorFloor],
        ),
        (
            "truncated log",
            Budget {
                truncations: 1,
                ..two
            },
            &[Rule::LastEntry],
        ),
        (
            "lost metadata",
            Budget {
                metadata_losses: 1,
                ..two
            },
            &[Rule::Lineage],
        ),
        (
            "refusal",
            Budget {
                setting_changes: 2,
                ..two
            },
            &[],
        ),
    ];
    // Millions of states, for a release build.
    if std::env::var_os("LOGD_SIM_DEEP").is_some() {
        let deep = Budget { restarts: 1, ..two };
        searches.extend([
            (
                "moves and a restart",
                Budget {
                    membership_changes: 2,
                    ..deep
                },
                &[][..],
            ),
            (
                "old disk and two failovers",
                Budget {
                    disk_copies: 1,
                    membership_changes: 1,
                    ..two
                },
                &[],
            ),
            (
                "old disk and a restart",
                Budget {
                    disk_copies: 1,
                    membership_changes: 1,
                    restarts: 1,
                    ..one
                },
                &[],
            ),
            (
                "lost metadata and a restart",
                Budget {
                    metadata_losses: 1,
                    membership_changes: 1,
                    ..deep
                },
                &[],
            ),
        ]);
    }
    searches
}

#[test]
fn no_interleaving_loses_an_acknowledged_record_or_serves_a_stale_read() {
    for (name, budget, _) in searches() {
        let without = None;
        let checker = TwoReplicas { budget, without }.checker();
        let checker = checker
            .finish_when(HasDiscoveries::AnyFailures)
            .spawn_bfs()
            .join();
        println!("{name}: {} states", checker.unique_state_count());
        checker.assert_properties();
    }
}

#[test]
fn each_rule_is_needed() {
    for (_, budget, rules) in searches() {
        for rule in rules {
            let without = Some(*rule);
            let checker = TwoReplicas { budget, without }.checker();
            let checker = checker
                .finish_when(HasDiscoveries::AnyFailures)
                .spawn_bfs()
                .join();
            let path = checker
                .discovery(NO_LOSS)
                .or_else(|| checker.discovery(NO_STALE_READ));
            let events = path.map(stateright::Path::into_actions);
            println!("without {rule:?}: {events:?}");
            assert!(events.is_some(), "nothing fails without {rule:?}");
        }
    }
}
