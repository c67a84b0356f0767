//! Groups the workloads of one cluster size into stages, which run one after another with all their rounds.

use super::workload::{Traffic, Workload};
use std::collections::BTreeMap;

/// The workloads that create topics for each trial come first. Those that keep their topics share them within a stage,
/// so each number of topics and partitions has a stage of its own. Streams precede other operations: they warm
/// a JVM more, and the internal topics of groups and transactions would add to their cost. Workloads whose rate
/// depends on another's result come last.
pub fn of<'a>(workloads: &[&'a Workload]) -> Vec<Vec<&'a Workload>> {
    let mut stages = BTreeMap::<_, Vec<_>>::new();
    for &workload in workloads {
        let shape = (workload.partitions(), workload.topics);
        let key = workload.keeps_topics().then_some(shape);
        stages
            .entry((workload.rate_of.is_some(), key))
            .or_default()
            .push(workload);
    }
    let mut stages: Vec<_> = stages.into_values().collect();
    stages.sort_by_key(|stage| {
        let is_operation = |w: &&Workload| matches!(w.traffic, Traffic::Operations(_));
        (stage[0].rate_of.is_some(), stage.iter().any(is_operation))
    });
    stages
}

#[cfg(test)]
mod tests {
    use crate::compare::workload;

    #[test]
    fn only_workloads_with_the_same_topics_share_them() {
        let names = [
            "metadata",
            "commits",
            "single-record",
            "fan-out",
            "beside-bulk",
            "keyed-stream",
        ];
        let workloads = names.map(|name| workload::load(name).unwrap().remove(0));
        let stages = super::of(&workloads.each_ref());
        let stages: Vec<Vec<_>> = stages
            .iter()
            .map(|stage| stage.iter().map(|w| w.name.as_str()).collect())
            .collect();
        let expected: [&[&str]; 4] = [
            &["single-record", "beside-bulk"],
            &["keyed-stream"],
            &["commits", "fan-out"],
            &["metadata"],
        ];
        assert_eq!(stages, expected);
    }
}
