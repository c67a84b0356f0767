//! Why a replica cannot be placed, and what an operator can do about it.

use super::space::DISK_FILL_MAX;
use logd_base::text::bytes;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementObstacle {
    #[error(
        "{} of replicas do not fit on {} without filling more than {percent:.0} % of a disk; add a broker (in the same \
         rack, if racks are set), enlarge the disks or shorten retention",
        bytes(*.missing_bytes),
        name_brokers(.brokers),
        percent = DISK_FILL_MAX * 100.0
    )]
    NoSpace {
        brokers: Vec<i32>,
        missing_bytes: u64,
    },
    #[error(
        "the replicas belong on a broker that is down, draining or not responding; start, resume or decommission {}",
        name_brokers(.0)
    )]
    BrokersUnavailable(Vec<i32>),
    #[error(
        "every remaining broker has a replica already; add a broker, or lower the replication factor"
    )]
    TooFewBrokers,
    #[error(
        "there is no leader to copy from; start the replicas' brokers, use `logctl partition recover`, or delete the topic"
    )]
    Leaderless,
    #[error("no in-sync replica has reported its size; check `logctl cluster health`")]
    SizeUnknown,
}

fn name_brokers(nodes: &[i32]) -> String {
    let ids: Vec<String> = nodes.iter().map(i32::to_string).collect();
    let ending = if ids.len() == 1 { "" } else { "s" };
    format!("broker{ending} {}", ids.join(", "))
}

impl PlacementObstacle {
    /// Adds another partition's obstacle to this one; false if it is of another kind.
    pub fn merge(&mut self, other: &Self) -> bool {
        let (known, more) = match (self, other) {
            (
                Self::NoSpace {
                    brokers,
                    missing_bytes,
                },
                Self::NoSpace {
                    brokers: more,
                    missing_bytes: more_bytes,
                },
            ) => {
                *missing_bytes += more_bytes;
                (brokers, more)
            }
            (Self::BrokersUnavailable(brokers), Self::BrokersUnavailable(more)) => (brokers, more),
            (this, other) => return this == other,
        };
        known.extend(more);
        known.sort_unstable();
        known.dedup();
        true
    }
}
