//! Holds of the feature level.

use super::cluster::{ScriptedCluster, setting};
use crate::harness::broker::NEXT_BUILD;
use crate::harness::observer::LEVEL_HOLD;
use crate::harness::seeds::seeds;
use logd::cluster::BUILD;

const LINK_DELAY_MS: u64 = 50;

fn controller(cluster: &ScriptedCluster) -> usize {
    let leads = |broker: &usize| {
        let member = cluster.broker(*broker).member();
        member.is_some_and(|member| member.cluster.metadata.is_controller())
    };
    (0..3).find(leads).expect("a controller")
}

#[test]
fn the_feature_level_does_not_rise_behind_a_hold_that_is_still_in_the_log() {
    let held = BUILD.number();
    let mut cluster = ScriptedCluster::at_level(seeds(1).start, 3, false, Some(held));
    cluster.advance(2_000);
    cluster.world.net.link_delay_ms = LINK_DELAY_MS;
    let controller = controller(&cluster);
    // A commit takes a round trip, so the release is applied while the hold is on its way to the followers.
    let answers = [NEXT_BUILD.number(), held].map(|level| {
        let change = setting(LEVEL_HOLD, level.into());
        let answer = cluster.broker(controller).spawn(|member| async move {
            let configs = &member.cluster.configs;
            configs.alter_brokers(None, change, false).await
        });
        cluster.advance(LINK_DELAY_MS);
        answer
    });
    for mut answer in answers {
        cluster.wait("a change of the hold", 10_000, |_| !answer.is_empty());
        cluster.check(matches!(answer.try_recv(), Ok(Ok(()))), "a change failed");
    }
    cluster.advance(2_000);
    let level = |cluster: &ScriptedCluster| cluster.world.metadata().features.number();
    assert_eq!(level(&cluster), held);

    cluster.alter_brokers(LEVEL_HOLD, 0);
    cluster.wait("the level to rise", 2_000, |c| {
        level(c) == NEXT_BUILD.number()
    });
}
