//! Detects partitions that are added to a topic while it is consumed without a group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use logd_client_core::Admin;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::source::TopicPartition;

const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Refreshes metadata in a background task, so that a slow broker does not delay records. Dropping it stops the task.
pub struct PartitionWatcher {
    added: mpsc::Receiver<Vec<TopicPartition>>,
    _task: JoinSet<()>,
}

impl PartitionWatcher {
    /// Watches the topics of `known` for other partitions.
    pub fn start(admin: Admin, known: &[TopicPartition]) -> PartitionWatcher {
        let mut topics: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
        for (topic, partition) in known {
            topics.entry(topic.clone()).or_default().insert(*partition);
        }
        let (sender, added) = mpsc::channel(1);
        let mut task = JoinSet::new();
        task.spawn(watch(admin, topics, sender));
        PartitionWatcher { added, _task: task }
    }

    /// Partitions found since the last call. Does not wait.
    pub fn take_added(&mut self) -> Vec<TopicPartition> {
        self.added.try_recv().unwrap_or_default()
    }
}

async fn watch(
    admin: Admin,
    mut topics: BTreeMap<String, BTreeSet<i32>>,
    sender: mpsc::Sender<Vec<TopicPartition>>,
) {
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        for (topic, known) in &mut topics {
            // The consumer reports outages and deleted topics itself.
            let Ok(info) = admin.describe_topic(topic).await else {
                continue;
            };
            let online = info.partitions.iter().filter(|at| at.leader.is_some());
            let added = online.filter(|at| known.insert(at.index));
            let added: Vec<TopicPartition> = added.map(|at| (topic.clone(), at.index)).collect();
            if !added.is_empty() && sender.send(added).await.is_err() {
                return;
            }
        }
    }
}
