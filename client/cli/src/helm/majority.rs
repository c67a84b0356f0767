//! Whether the metadata and every partition keep their majority without one broker. Pure.

use std::collections::BTreeSet;

use logd_proto::rpc::admin as api;

/// The brokers and partitions, as the admin API reports them.
#[derive(Clone, Debug)]
pub struct RaftGroups {
    pub brokers: Vec<api::Broker>,
    pub partitions: Vec<api::Partition>,
}

impl RaftGroups {
    /// Why `leaving` must not stop while only the brokers in `staying` can be relied on.
    ///
    /// A group that has already lost its majority is an obstacle too: the loss may be only one broker's view.
    pub fn obstacle(&self, leaving: i32, staying: &BTreeSet<i32>) -> Option<String> {
        let has_role = |roles: &[&str]| -> Vec<i32> {
            let brokers = self.brokers.iter();
            let found = brokers.filter(|broker| roles.contains(&broker.metadata_role.as_str()));
            found.map(|broker| broker.node_id).collect()
        };
        if has_role(&["leader"]).is_empty() {
            return Some("the cluster has no controller".to_owned());
        }
        let voters = has_role(&["leader", "voter"]);
        if let Some(missing) = shortfall(&voters, voters.len(), leaving, |id| staying.contains(&id))
        {
            return Some(self.needs("the metadata", &missing));
        }
        self.partitions.iter().find_map(|partition| {
            let missing = partition_shortfall(partition, leaving, staying)?;
            let name = format!("partition {}/{}", partition.topic, partition.partition);
            Some(self.needs(&name, &missing))
        })
    }

    /// The state once a broker has returned and caught up.
    pub fn with_caught_up(mut self, node: i32) -> Self {
        for partition in &mut self.partitions {
            partition.in_sync.push(node);
        }
        self
    }

    fn needs(&self, group: &str, missing: &[i32]) -> String {
        let named = missing.iter().filter_map(|id| {
            let broker = self.brokers.iter().find(|broker| broker.node_id == *id)?;
            Some(format!("broker {id} ({})", broker.rpc_address))
        });
        let named: Vec<_> = named.collect();
        let whom = match named.is_empty() {
            true => "another replica".to_owned(),
            false => named.join(" and "),
        };
        format!("{group} would lack a majority until {whom} can take over")
    }
}

fn partition_shortfall(
    partition: &api::Partition,
    leaving: i32,
    staying: &BTreeSet<i32>,
) -> Option<Vec<i32>> {
    let (target, before) = (&partition.target, &partition.before);
    // No leader has reported its members yet.
    if partition.voters.is_empty() {
        return shortfall(target, target.len(), leaving, |id| staying.contains(&id));
    }
    let counts = |id| staying.contains(&id) && partition.in_sync.contains(&id);
    // After a failover with two replicas, the survivor is the only voter, and still needs its partner.
    let assigned = match before.len() {
        0 => target.len(),
        previous => previous.min(target.len()),
    };
    let voters = &partition.voters;
    let all = shortfall(voters, voters.len().max(assigned), leaving, counts);
    // While the members change, the old and the new ones each need a majority.
    all.or_else(|| {
        [before, target].into_iter().find_map(|side| {
            let side: Vec<_> = side
                .iter()
                .copied()
                .filter(|id| voters.contains(id))
                .collect();
            shortfall(&side, side.len(), leaving, counts)
        })
    })
}

/// Returns the other members that do not count towards the majority, if too few do. A group of one
/// or two cannot spare a member, so it needs all the others.
fn shortfall(
    members: &[i32],
    size: usize,
    leaving: i32,
    counts: impl Fn(i32) -> bool,
) -> Option<Vec<i32>> {
    let others = members.iter().copied().filter(|id| *id != leaving);
    let (counted, missing): (Vec<_>, Vec<_>) = others.partition(|id| counts(*id));
    let needed = (size / 2 + 1).min(size.saturating_sub(1));
    (members.contains(&leaving) && counted.len() < needed).then_some(missing)
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Broker N runs in the pod N - 1. The first five vote on the metadata.
    pub fn groups(brokers: i32, partitions: &[api::Partition]) -> RaftGroups {
        let broker = |node_id: i32| api::Broker {
            node_id,
            alive: true,
            rpc_address: format!("logd-{}.logd-brokers:9645", node_id - 1),
            metadata_role: match node_id {
                2 => "leader",
                ..=5 => "voter",
                _ => "learner",
            }
            .into(),
            ..Default::default()
        };
        RaftGroups {
            brokers: (1..=brokers).map(broker).collect(),
            partitions: partitions.to_vec(),
        }
    }

    pub fn partition(target: &[i32], voters: &[i32], in_sync: &[i32]) -> api::Partition {
        api::Partition {
            topic: "orders".into(),
            target: target.to_vec(),
            voters: voters.to_vec(),
            in_sync: in_sync.to_vec(),
            ..Default::default()
        }
    }

    #[test]
    fn a_broker_stays_while_one_of_its_partitions_needs_it() {
        let (three, five, six) = (&[1, 2, 3], &[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5, 6]);
        let moving = |before: &[i32], partition| api::Partition {
            before: before.to_vec(),
            ..partition
        };
        for (case, partition, down, stays) in [
            ("healthy", partition(three, three, three), 0, false),
            ("a replica is down", partition(three, three, three), 3, true),
            (
                "another broker is down",
                partition(three, three, three),
                4,
                false,
            ),
            ("a replica lags", partition(three, three, &[1, 2]), 0, true),
            ("it lags itself", partition(three, three, &[2, 3]), 0, false),
            (
                "it has no replica",
                partition(&[2, 3, 4], &[2, 3, 4], &[2]),
                3,
                false,
            ),
            ("five replicas", partition(five, five, five), 3, false),
            (
                "a volume is rebuilt",
                partition(three, &[1, 2, -1], &[1, 2]),
                0,
                true,
            ),
            ("never led", partition(three, &[], &[]), 3, true),
            ("one replica", partition(&[1], &[1], &[1]), 3, false),
            (
                "two replicas",
                partition(&[1, 2], &[1, 2], &[1, 2]),
                0,
                false,
            ),
            (
                "after their failover",
                partition(&[1, 2], &[1], &[1]),
                0,
                true,
            ),
            (
                "more replicas",
                moving(&[1], partition(three, &[1], &[1])),
                0,
                false,
            ),
            (
                "joint voters",
                moving(three, partition(&[4, 5, 6], six, six)),
                3,
                true,
            ),
        ] {
            let staying = (1..=6).filter(|id| *id != down).collect();
            let obstacle = groups(6, &[partition]).obstacle(1, &staying);
            assert_eq!(obstacle.is_some(), stays, "{case}: {obstacle:?}");
        }
    }

    #[test]
    fn the_metadata_needs_its_majority_too() {
        let mut groups = groups(3, &[]);
        assert_eq!(groups.obstacle(3, &[1, 2].into()), None);
        assert_eq!(
            groups.obstacle(3, &[2].into()).unwrap(),
            "the metadata would lack a majority until broker 1 (logd-0.logd-brokers:9645) can take over"
        );
        groups.brokers[1].metadata_role.clear();
        assert!(groups.obstacle(3, &[1, 2].into()).is_some());
    }
}
