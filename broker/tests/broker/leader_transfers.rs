//! Leadership transfers that an operator requests.

use crate::common::members::Member;

/// A broker learns of a new leader a moment after the election. Until then it must not act on the previous one, or it
/// would answer that the previous leader "already leads".
#[tokio::test(flavor = "multi_thread")]
async fn transfers_in_quick_succession_all_take_effect_through_any_broker() {
    let members = Member::found(4).await;
    // Through a replica that is never the target, a target, and a broker without a replica.
    for (topic, member) in [("a", &members[0]), ("b", &members[1]), ("c", &members[3])] {
        member.create(topic, &[&[1, 2, 3]]).await;
        let mut to = member.describe(topic).await[0].leader;
        for _ in 0..10 {
            to = if to == 2 { 3 } else { 2 };
            member.transfer_leader(topic, to).await;
        }
    }
}
