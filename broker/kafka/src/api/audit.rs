//! How the changes of Kafka requests reach the audit log. The authorizer logs denials, for every API.

use super::RequestContext;
use logd_base::access::shortened;
use logd_proto::api::served::{Request, Response};
use logd_proto::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, DeleteGroupsRequest,
    DeleteGroupsResponse, DeleteRecordsRequest, DeleteRecordsResponse, OffsetDeleteRequest,
    OffsetDeleteResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use std::fmt;

/// An entry names this many items, and counts the rest.
const NAMED_MAX: usize = 20;

/// Returns `None` if nothing changed.
type DescribeChange = fn(&Request, &Response) -> Option<String>;

pub(super) enum AuditPolicy {
    /// The API reads, carries client traffic, or neither deletes nor grants anything.
    Unaudited,
    /// The handler calls [`RequestContext::audit_change`] for each change that it has made.
    InHandler,
    /// One entry lists the items that the response reports as successful.
    FromResponse(DescribeChange),
}

impl AuditPolicy {
    /// Copies the request if its entry is written after the response.
    pub fn retain(
        &self,
        context: &RequestContext,
        request: &Request,
    ) -> Option<Box<AuditedRequest>> {
        let Self::FromResponse(describe) = *self else {
            return None;
        };
        Some(Box::new(AuditedRequest {
            context: context.clone(),
            request: request.clone(),
            describe,
        }))
    }
}

/// Holds the request itself, because an item's text can take hundreds of times the item's memory.
pub(super) struct AuditedRequest {
    context: RequestContext,
    request: Request,
    describe: DescribeChange,
}

impl AuditedRequest {
    pub fn record(&self, response: &Response) {
        if let Some(change) = (self.describe)(&self.request, response) {
            self.context.audit_change(&change);
        }
    }
}

/// The successful items of a request. Responses list their results in the request's order.
#[derive(Default)]
struct ChangeList {
    named: Vec<String>,
    more: usize,
}

impl ChangeList {
    fn push(&mut self, error_code: i16, name: &str, detail: fmt::Arguments<'_>) {
        match error_code {
            0 if self.named.len() < NAMED_MAX => {
                self.named.push(format!("{:?}{detail}", shortened(name)))
            }
            0 => self.more += 1,
            _ => {}
        }
    }

    fn finish(self, action: &str) -> Option<String> {
        match (self.named.join(", "), self.more) {
            (named, _) if named.is_empty() => None,
            (named, 0) => Some(format!("{action} {named}")),
            (named, more) => Some(format!("{action} {named} and {more} more")),
        }
    }
}

pub(super) fn deleted_records(
    request: &DeleteRecordsRequest,
    response: &DeleteRecordsResponse,
) -> Option<String> {
    let mut results = response.topics.iter().flat_map(|t| &t.partitions);
    let mut changes = ChangeList::default();
    for topic in &request.topics {
        for (partition, result) in topic.partitions.iter().zip(&mut results) {
            let (code, name, index) = (result.error_code, &topic.name, partition.partition_index);
            match partition.offset {
                -1 => changes.push(code, name, format_args!("-{index}")),
                offset => changes.push(code, name, format_args!("-{index} before offset {offset}")),
            }
        }
    }
    changes.finish("deleted records of")
}

pub(super) fn deleted_groups(
    request: &DeleteGroupsRequest,
    response: &DeleteGroupsResponse,
) -> Option<String> {
    let mut changes = ChangeList::default();
    for (group, result) in request.groups_names.iter().zip(&response.results) {
        changes.push(result.error_code, group, format_args!(""));
    }
    changes.finish("deleted the groups")
}

pub(super) fn deleted_offsets(
    request: &OffsetDeleteRequest,
    response: &OffsetDeleteResponse,
) -> Option<String> {
    let mut results = response.topics.iter().flat_map(|t| &t.partitions);
    let mut changes = ChangeList::default();
    for topic in &request.topics {
        for (partition, result) in topic.partitions.iter().zip(&mut results) {
            let index = partition.partition_index;
            changes.push(result.error_code, &topic.name, format_args!("-{index}"));
        }
    }
    let group = shortened(&request.group_id);
    changes.finish(&format!("deleted the offsets of group {group:?} for"))
}

pub(super) fn ended_transactions(
    request: &WriteTxnMarkersRequest,
    response: &WriteTxnMarkersResponse,
) -> Option<String> {
    let topics = response.markers.iter().flat_map(|m| &m.topics);
    let mut results = topics.flat_map(|t| &t.partitions);
    let mut changes = ChangeList::default();
    for marker in &request.markers {
        let outcome = match marker.transaction_result {
            true => "committed",
            false => "aborted",
        };
        for topic in &marker.topics {
            for (index, result) in topic.partition_indexes.iter().zip(&mut results) {
                let detail = format_args!("-{index} (producer {}, {outcome})", marker.producer_id);
                changes.push(result.error_code, &topic.name, detail);
            }
        }
    }
    changes.finish("ended transactions in")
}

pub(super) fn reassignments(
    request: &AlterPartitionReassignmentsRequest,
    response: &AlterPartitionReassignmentsResponse,
) -> Option<String> {
    let mut results = response.responses.iter().flat_map(|t| &t.partitions);
    let mut changes = ChangeList::default();
    for topic in &request.topics {
        for (partition, result) in topic.partitions.iter().zip(&mut results) {
            let (code, name, index) = (result.error_code, &topic.name, partition.partition_index);
            match &partition.replicas {
                Some(to) => changes.push(code, name, format_args!("-{index} to {to:?}")),
                None => changes.push(code, name, format_args!("-{index} back")),
            }
        }
    }
    changes.finish("moved")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends a default element, which in a response means success.
    fn add<T: Default>(list: &mut Vec<T>) -> &mut T {
        list.push(T::default());
        list.last_mut().unwrap()
    }

    #[test]
    fn an_entry_names_only_the_first_successful_items() {
        let entry = |codes: &[i16]| {
            let mut request = DeleteGroupsRequest::default();
            let mut response = DeleteGroupsResponse::default();
            for (n, code) in codes.iter().enumerate() {
                request.groups_names.push(format!("g{n}").as_str().into());
                add(&mut response.results).error_code = *code;
            }
            deleted_groups(&request, &response)
        };
        assert_eq!(entry(&[30, 30]), None);
        assert_eq!(entry(&[30, 0, 69]).unwrap(), r#"deleted the groups "g1""#);
        let all = entry(&[0; NAMED_MAX + 3]).unwrap();
        assert!(all.ends_with(r#""g19" and 3 more"#), "{all}");
    }

    #[test]
    fn results_are_matched_across_topics() {
        let mut request = DeleteRecordsRequest::default();
        let mut response = DeleteRecordsResponse::default();
        for (name, offset, code) in [("a", -1, 0), ("b", 5, 29), ("c", 7, 0)] {
            let topic = add(&mut request.topics);
            topic.name = name.into();
            add(&mut topic.partitions).offset = offset;
            add(&mut add(&mut response.topics).partitions).error_code = code;
        }
        let expected = r#"deleted records of "a"-0, "c"-0 before offset 7"#;
        assert_eq!(deleted_records(&request, &response).unwrap(), expected);
    }

    #[test]
    fn names_are_escaped() {
        let mut request = OffsetDeleteRequest::default();
        let mut response = OffsetDeleteResponse::default();
        add(&mut add(&mut request.topics).partitions).partition_index = 3;
        (request.group_id, request.topics[0].name) = ("billing\n".into(), "a\n".into());
        add(&mut add(&mut response.topics).partitions);
        let expected = r#"deleted the offsets of group "billing\n" for "a\n"-3"#;
        assert_eq!(deleted_offsets(&request, &response).unwrap(), expected);
    }

    #[test]
    fn a_marker_names_its_producer_and_outcome() {
        let mut request = WriteTxnMarkersRequest::default();
        let mut response = WriteTxnMarkersResponse::default();
        add(&mut request.markers).producer_id = 7;
        let topic = add(&mut request.markers[0].topics);
        (topic.name, topic.partition_indexes) = ("a".into(), vec![0]);
        add(&mut add(&mut add(&mut response.markers).topics).partitions);
        let expected = r#"ended transactions in "a"-0 (producer 7, aborted)"#;
        assert_eq!(ended_transactions(&request, &response).unwrap(), expected);
    }

    #[test]
    fn a_reassignment_names_its_target() {
        let mut request = AlterPartitionReassignmentsRequest::default();
        let mut response = AlterPartitionReassignmentsResponse::default();
        add(&mut request.topics).name = "a".into();
        for replicas in [Some(vec![1, 2]), None] {
            add(&mut request.topics[0].partitions).replicas = replicas;
            add(&mut add(&mut response.responses).partitions);
        }
        let expected = r#"moved "a"-0 to [1, 2], "a"-0 back"#;
        assert_eq!(reassignments(&request, &response).unwrap(), expected);
    }
}
