//! Requests that delete, end or move something and have no other place where that is noted, for the audit log.
//!
//! Not here: authorization and the audit line (`permission`).

use logd_base::access::shortened;
use logd_proto::api::served::{Request, Response};
use std::fmt;

/// A line names so many things, and says how many more there are.
const NAMED_MAX: usize = 20;

/// A request, kept as it came until it is answered: the text of a part may take hundreds of times as much memory as the part.
#[derive(Debug)]
pub(super) struct Order(Request);

/// What is refused or done by itself.
enum Part<'a> {
    /// Records before an offset, or all.
    Records(&'a str, i32, i64),
    Group(&'a str),
    Offset(&'a str, i32),
    /// Of a producer; and whether it is committed.
    Transaction(&'a str, i32, i64, bool),
    /// To these replicas, or back.
    Move(&'a str, i32, Option<&'a [i32]>),
}

impl fmt::Display for Part<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Records(name, ..) | Self::Group(name) | Self::Offset(name, _) => name,
            Self::Transaction(name, ..) | Self::Move(name, ..) => name,
        };
        write!(f, "{:?}", shortened(name))?;
        match self {
            Self::Group(_) => Ok(()),
            Self::Records(_, index, -1) | Self::Offset(_, index) => write!(f, "-{index}"),
            Self::Records(_, index, offset) => write!(f, "-{index} before offset {offset}"),
            Self::Transaction(_, index, producer, true) => {
                write!(f, "-{index} (producer {producer}, committed)")
            }
            Self::Transaction(_, index, producer, false) => {
                write!(f, "-{index} (producer {producer}, aborted)")
            }
            Self::Move(_, index, Some(to)) => write!(f, "-{index} to {to:?}"),
            Self::Move(_, index, None) => write!(f, "-{index} back"),
        }
    }
}

impl Order {
    /// `None` for whatever is not noted here.
    pub fn of(request: &Request) -> Option<Self> {
        let is_noted = matches!(
            request,
            Request::DeleteRecords(_)
                | Request::DeleteGroups(_)
                | Request::OffsetDelete(_)
                | Request::WriteTxnMarkers(_)
                | Request::AlterPartitionReassignments(_)
        );
        is_noted.then(|| Self(request.clone()))
    }

    fn what(&self) -> String {
        match &self.0 {
            Request::DeleteRecords(_) => "deleted records of".into(),
            Request::DeleteGroups(_) => "deleted the groups".into(),
            Request::OffsetDelete(r) => {
                let group = shortened(&r.group_id);
                format!("deleted the offsets of group {group:?} for")
            }
            Request::WriteTxnMarkers(_) => "ended transactions in".into(),
            _ => "moved".into(),
        }
    }

    fn parts(&self) -> Box<dyn Iterator<Item = Part<'_>> + '_> {
        match &self.0 {
            Request::DeleteRecords(r) => Box::new(r.topics.iter().flat_map(|t| {
                let each = t.partitions.iter();
                each.map(|p| Part::Records(&t.name, p.partition_index, p.offset))
            })),
            Request::DeleteGroups(r) => Box::new(r.groups_names.iter().map(|g| Part::Group(g))),
            Request::OffsetDelete(r) => Box::new(r.topics.iter().flat_map(|t| {
                let each = t.partitions.iter();
                each.map(|p| Part::Offset(&t.name, p.partition_index))
            })),
            Request::WriteTxnMarkers(r) => Box::new(r.markers.iter().flat_map(|m| {
                let (producer, commits) = (m.producer_id, m.transaction_result);
                m.topics.iter().flat_map(move |t| {
                    let each = t.partition_indexes.iter();
                    each.map(move |index| Part::Transaction(&t.name, *index, producer, commits))
                })
            })),
            Request::AlterPartitionReassignments(r) => Box::new(r.topics.iter().flat_map(|t| {
                let each = t.partitions.iter();
                each.map(|p| Part::Move(&t.name, p.partition_index, p.replicas.as_deref()))
            })),
            _ => Box::new(std::iter::empty()),
        }
    }

    /// What was done of it, by the answer. Answers have the parts in the order of the request.
    pub fn done(&self, response: &Response) -> Option<String> {
        let codes: Vec<i16> = match response {
            Response::DeleteRecords(r) => {
                let all = r.topics.iter().flat_map(|t| &t.partitions);
                all.map(|p| p.error_code).collect()
            }
            Response::DeleteGroups(r) => r.results.iter().map(|g| g.error_code).collect(),
            Response::OffsetDelete(r) => {
                let all = r.topics.iter().flat_map(|t| &t.partitions);
                all.map(|p| p.error_code).collect()
            }
            Response::WriteTxnMarkers(r) => {
                let all = r.markers.iter().flat_map(|m| &m.topics);
                let all = all.flat_map(|t| &t.partitions);
                all.map(|p| p.error_code).collect()
            }
            Response::AlterPartitionReassignments(r) => {
                let all = r.responses.iter().flat_map(|t| &t.partitions);
                all.map(|p| p.error_code).collect()
            }
            _ => Vec::new(),
        };
        let done = self.parts().zip(codes).filter(|(_, code)| *code == 0);
        let mut done = done.map(|(part, _)| part);
        let named: Vec<String> = done
            .by_ref()
            .take(NAMED_MAX)
            .map(|p| p.to_string())
            .collect();
        let (what, more) = (self.what(), done.count());
        match (named.join(", "), more) {
            (named, _) if named.is_empty() => None,
            (named, 0) => Some(format!("{what} {named}")),
            (named, more) => Some(format!("{what} {named} and {more} more")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::message;
    use logd_proto::messages::*;

    fn parts(order: &Order) -> Vec<String> {
        order.parts().map(|part| part.to_string()).collect()
    }

    #[test]
    fn what_was_refused_is_not_said_to_be_done() {
        let names = (0..NAMED_MAX + 3).map(|n| format!("group {n}").as_str().into());
        let request = message!(DeleteGroupsRequest {
            groups_names: names.collect()
        });
        let order = Order::of(&Request::DeleteGroups(request)).unwrap();
        let answer = |codes: &[i16]| {
            let results = codes.iter().map(|code| {
                message!(delete_groups_response::DeletableGroupResult { error_code: *code })
            });
            Response::DeleteGroups(message!(DeleteGroupsResponse {
                results: results.collect()
            }))
        };
        assert_eq!(order.done(&answer(&[30, 30])), None);
        let one = order.done(&answer(&[30, 0, 69]));
        assert_eq!(one.as_deref(), Some("deleted the groups \"group 1\""));
        let all = order.done(&answer(&[0; NAMED_MAX + 3])).unwrap();
        assert!(all.ends_with("\"group 19\" and 3 more"), "{all}");
    }

    /// Bytes of memory that this process holds.
    fn held() -> usize {
        let sizes = std::fs::read_to_string("/proc/self/statm").expect("Linux tells");
        let pages = sizes.split(' ').nth(1).expect("those in memory");
        4096 * pages.parse::<usize>().expect("a number")
    }

    #[test]
    fn a_request_with_many_parts_takes_little_memory_until_it_is_answered() {
        // Control characters are shown with several letters each.
        let topic = message!(write_txn_markers_request::WritableTxnMarkerTopic {
            name: "\u{1}".repeat(249).as_str().into(),
            partition_indexes: (0..200_000).collect()
        });
        let marker = message!(write_txn_markers_request::WritableTxnMarker {
            topics: vec![topic]
        });
        let request = Request::WriteTxnMarkers(message!(WriteTxnMarkersRequest {
            markers: vec![marker]
        }));
        let before = held();
        let _order = Order::of(&request).expect("it is noted");
        assert!(held() < before + (50 << 20));
    }

    #[test]
    fn a_line_says_where_and_what() {
        let request = message!(OffsetDeleteRequest {
            group_id: "billing\n".into(),
            topics: vec![message!(offset_delete_request::OffsetDeleteRequestTopic {
                name: "orders".into(),
                partitions: vec![message!(
                    offset_delete_request::OffsetDeleteRequestPartition { partition_index: 3 }
                )]
            })]
        });
        let order = Order::of(&Request::OffsetDelete(request)).unwrap();
        assert_eq!(
            order.what(),
            r#"deleted the offsets of group "billing\n" for"#
        );
        assert_eq!(parts(&order), ["\"orders\"-3"]);
        let request = message!(WriteTxnMarkersRequest {
            markers: vec![message!(write_txn_markers_request::WritableTxnMarker {
                producer_id: 7,
                topics: vec![message!(
                    write_txn_markers_request::WritableTxnMarkerTopic {
                        name: "orders".into(),
                        partition_indexes: vec![0]
                    }
                )]
            })]
        });
        let order = Order::of(&Request::WriteTxnMarkers(request)).unwrap();
        assert_eq!(parts(&order), ["\"orders\"-0 (producer 7, aborted)"]);
        let moved = |replicas| {
            let partition =
                message!(alter_partition_reassignments_request::ReassignablePartition { replicas });
            let topic = message!(alter_partition_reassignments_request::ReassignableTopic {
                name: "orders".into(),
                partitions: vec![partition]
            });
            let request = message!(AlterPartitionReassignmentsRequest {
                topics: vec![topic]
            });
            Order::of(&Request::AlterPartitionReassignments(request)).unwrap()
        };
        let there = moved(Some(vec![1, 2]));
        assert_eq!(parts(&there), ["\"orders\"-0 to [1, 2]"]);
        assert_eq!(parts(&moved(None)), ["\"orders\"-0 back"]);
    }
}
