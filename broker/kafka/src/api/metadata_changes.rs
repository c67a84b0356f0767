//! The requests that Kafka forwards to its controller, which validates them against all earlier changes.

use logd_base::access::Kind::{self, Cluster, Group, Topic};
use logd_base::access::Operation;
use logd_proto::api::served::ApiKey;

/// Whether the broker catches up with the controller before it handles a request. A client that may make no such change
/// causes no traffic between brokers. This grants nothing: the handler authorizes each resource afterwards.
pub(super) fn needs_catch_up(api: ApiKey, permits: impl Fn(Operation, Kind) -> bool) -> bool {
    let (operation, kinds): (_, &[Kind]) = match api {
        ApiKey::CreateTopics => (Operation::Create, &[Cluster, Topic]),
        ApiKey::DeleteTopics => (Operation::Delete, &[Cluster, Topic]),
        ApiKey::CreatePartitions => (Operation::Alter, &[Topic]),
        ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs => {
            (Operation::AlterConfigs, &[Cluster, Topic, Group])
        }
        ApiKey::AlterClientQuotas => (Operation::AlterConfigs, &[Cluster]),
        ApiKey::AlterPartitionReassignments
        | ApiKey::ElectLeaders
        | ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::AlterUserScramCredentials
        | ApiKey::UnregisterBroker
        | ApiKey::UpdateFeatures => (Operation::Alter, &[Cluster]),
        _ => return false,
    };
    kinds.iter().any(|kind| permits(operation, *kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_reaches_the_controller_only_with_changes_that_it_may_make() {
        let apis = |granted: (Operation, Kind)| {
            let permits = |operation, kind| (operation, kind) == granted;
            let all = ApiKey::ALL.iter().copied();
            Vec::from_iter(all.filter(|api| needs_catch_up(*api, permits)))
        };
        assert_eq!(apis((Operation::Write, Topic)), []);
        assert_eq!(apis((Operation::Describe, Cluster)), []);
        assert_eq!(apis((Operation::Create, Topic)), [ApiKey::CreateTopics]);
        assert_eq!(apis((Operation::Alter, Topic)), [ApiKey::CreatePartitions]);
        assert!(apis((Operation::AlterConfigs, Group)).contains(&ApiKey::IncrementalAlterConfigs));
    }
}
