//! The plan of `logctl group seek`, and its output.

use std::collections::BTreeMap;

use logctl_common::output::{Printable, Table, or_dash};
use logd_client_core::error::RefusedOffset;
use logd_client_tools::inspect::reset::{PartitionReset, ResetStatus};
use serde::Serialize;

use super::offsets_file::Offsets;

/// The planned offset change of every selected partition.
#[derive(Debug, Serialize)]
pub struct SeekPlan {
    pub group: String,
    pub partitions: Vec<PartitionReset>,
}

impl SeekPlan {
    /// Whether no partition can be moved.
    pub fn is_empty(&self) -> bool {
        self.partitions.iter().all(|row| row.new_offset.is_none())
    }

    /// The offsets that the group would have after the seek.
    pub fn offsets(self) -> Offsets {
        let rows = self.partitions.into_iter();
        rows.filter_map(|row| Some(((row.topic, row.partition), row.new_offset?)))
            .collect()
    }

    /// Marks each planned row as moved, or as failed if the broker refused it.
    pub fn record_results(&mut self, refused: &[RefusedOffset]) {
        let refused = refused.iter();
        let refused = refused.map(|at| ((at.topic.as_str(), at.partition), at.code));
        let refused: BTreeMap<_, _> = refused.collect();
        let rows = self.partitions.iter_mut();
        for row in rows.filter(|row| row.status == ResetStatus::Planned) {
            row.status = match refused.get(&(row.topic.as_str(), row.partition)) {
                None => ResetStatus::Moved,
                Some(code) => {
                    row.new_offset = None;
                    row.note = Some(format!("not moved: {}", code.name()));
                    ResetStatus::Failed
                }
            };
        }
    }
}

impl Printable for SeekPlan {
    fn table(&self) -> String {
        let headers = [
            "TOPIC",
            ">PARTITION",
            ">COMMITTED",
            ">NEW",
            ">SKIPPED",
            ">REPEATED",
            "NOTE",
        ];
        let mut table = Table::new(&headers);
        for row in &self.partitions {
            table.row([
                row.topic.clone(),
                row.partition.to_string(),
                or_dash(row.committed_offset),
                or_dash(row.new_offset),
                or_dash(row.skipped),
                or_dash(row.repeated),
                or_dash(row.note.as_ref()),
            ]);
        }
        table.render()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logctl_common::output::json;
    use logd_client_tools::inspect::reset::{OffsetRange, ResetTarget};

    const LOG: Option<OffsetRange> = Some(OffsetRange {
        start: 100,
        end: 200,
    });

    fn row(committed: Option<i64>, target: ResetTarget) -> PartitionReset {
        PartitionReset::new(("t".to_owned(), 0), committed, LOG, target)
    }

    /// Returns the new offset, and the numbers of skipped and repeated records.
    fn outcome(committed: i64, target: ResetTarget) -> (i64, i64, i64) {
        let row = row(Some(committed), target);
        assert_eq!(row.status, ResetStatus::Planned);
        (
            row.new_offset.unwrap(),
            row.skipped.unwrap(),
            row.repeated.unwrap(),
        )
    }

    #[test]
    fn skipped_and_repeated_records_are_counted() {
        assert_eq!(outcome(150, ResetTarget::Start), (100, 0, 50));
        assert_eq!(outcome(150, ResetTarget::End), (200, 50, 0));
        assert_eq!(outcome(150, ResetTarget::Offset(150)), (150, 0, 0));
        assert_eq!(outcome(150, ResetTarget::Shift(10)), (160, 10, 0));
        assert_eq!(outcome(150, ResetTarget::Shift(-10)), (140, 0, 10));
        assert_eq!(
            outcome(150, ResetTarget::Timestamp(Some(120))),
            (120, 0, 30)
        );
        // Records that expired unread do not count as skipped.
        assert_eq!(outcome(20, ResetTarget::End), (200, 100, 0));
    }

    #[test]
    fn offsets_are_clamped_to_the_log_with_a_note() {
        for (target, offset, expected_note) in [
            (ResetTarget::Offset(7), 100, "begins at 100, 7 is"),
            (ResetTarget::Offset(900), 200, "ends at 200, 900 is"),
            (ResetTarget::Shift(-60), 100, "begins at 100, 90 is"),
            (ResetTarget::Shift(i64::MAX), 200, "ends at 200"),
            (ResetTarget::Timestamp(None), 200, "all records are older"),
        ] {
            let row = row(Some(150), target);
            assert_eq!(row.new_offset, Some(offset), "{row:?}");
            assert!(
                row.note.as_ref().unwrap().contains(expected_note),
                "{row:?}"
            );
        }
        // The record arrived after the end offset was fetched.
        assert_eq!(outcome(150, ResetTarget::Timestamp(Some(201))).0, 200);
    }

    #[test]
    fn an_empty_partition_has_no_older_records() {
        let empty = Some(OffsetRange { start: 7, end: 7 });
        let row = PartitionReset::new(
            ("t".to_owned(), 0),
            None,
            empty,
            ResetTarget::Timestamp(None),
        );
        assert_eq!(row.new_offset, Some(7));
        assert_eq!(row.note.as_deref(), Some("the partition is empty"));
    }

    #[test]
    fn without_a_commit_there_is_nothing_to_count_from() {
        let start = row(None, ResetTarget::Start);
        assert_eq!((start.new_offset, start.repeated), (Some(100), None));
        let by = row(None, ResetTarget::Shift(1));
        assert_eq!((by.status, by.new_offset), (ResetStatus::LeftOut, None));
        let gone = PartitionReset::new(("t".to_owned(), 0), Some(3), None, ResetTarget::End);
        assert_eq!(gone.note.as_deref(), Some("left out: does not exist"));
    }

    #[test]
    fn a_plan_is_a_table_and_json() {
        let partitions = vec![
            row(Some(150), ResetTarget::Shift(-60)),
            row(None, ResetTarget::Shift(1)),
        ];
        let plan = SeekPlan {
            group: "g".into(),
            partitions,
        };
        let table = "\
TOPIC  PARTITION  COMMITTED  NEW  SKIPPED  REPEATED  NOTE
t              0        150  100        0        50  the log begins at 100, 90 is not there
t              0          -    -        -         -  left out: nothing is committed from which to count
";
        assert_eq!(plan.table(), table);
        let value: serde_json::Value = serde_json::from_str(&json(&plan).unwrap()).unwrap();
        assert_eq!(value["partitions"][0]["status"], "planned");
        assert_eq!(value["partitions"][1]["status"], "left_out");
    }

    #[test]
    fn what_a_broker_refused_is_not_shown_as_moved() {
        let other = PartitionReset::new(("t".to_owned(), 1), Some(150), LOG, ResetTarget::End);
        let partitions = vec![
            row(Some(150), ResetTarget::End),
            other,
            row(None, ResetTarget::Shift(1)),
        ];
        let mut plan = SeekPlan {
            group: "g".into(),
            partitions,
        };
        let refused = RefusedOffset {
            topic: "t".into(),
            partition: 1,
            code: logd_client_core::ErrorCode::UnknownTopicOrPartition,
        };
        plan.record_results(&[refused]);
        let status: Vec<ResetStatus> = plan.partitions.iter().map(|row| row.status).collect();
        assert_eq!(
            status,
            [
                ResetStatus::Moved,
                ResetStatus::Failed,
                ResetStatus::LeftOut
            ]
        );
        assert_eq!(plan.partitions[1].new_offset, None);
        assert!(!plan.is_empty());
    }
}
