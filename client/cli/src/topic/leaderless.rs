//! Warns of new partitions that have no leader.
//!
//! A request to create partitions also succeeds if its wait for leaders timed out, because its retry finds that they exist.

use std::time::Duration;

use logctl_common::context::Context;
use logctl_common::output::count;
use logd_client_core::{Admin, PartitionInfo};

/// The broker that describes the topic may hear of a leader later than the one that created it.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The partitions exist, so a failed check is no failure: the user may lack the permission to describe them.
pub(super) async fn warn(context: &Context, admin: &Admin, name: &str, first_added: i32) {
    let mut warning = None;
    let check = async {
        while let Ok(topic) = admin.describe_topic(name).await {
            warning = offline_warning(name, &topic.partitions, first_added);
            if warning.is_none() {
                return;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    let timed_out = tokio::time::timeout(CHECK_TIMEOUT, check).await.is_err();
    if let Some(warning) = warning.filter(|_| timed_out) {
        context.out.warn(&warning);
    }
}

fn offline_warning(name: &str, partitions: &[PartitionInfo], first_added: i32) -> Option<String> {
    let added = partitions.iter().filter(|p| p.index >= first_added);
    let offline = added.filter(|p| p.leader.is_none()).count();
    (offline > 0).then(|| {
        format!(
            "{} cannot take writes until a leader is elected; see `logctl topic describe {name}`",
            count(offline as u64, "new partition")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_added_partitions_without_a_leader_cause_a_warning() {
        let partitions =
            [(0, None), (1, None), (2, Some(1))].map(|(index, leader)| PartitionInfo {
                index,
                leader,
                leader_epoch: 0,
                replicas: vec![1, 2],
                isr: Vec::new(),
            });
        let warning = offline_warning("t", &partitions, 1).unwrap();
        assert!(warning.starts_with("1 new partition cannot"), "{warning}");
        assert_eq!(offline_warning("t", &partitions, 2), None);
    }
}
