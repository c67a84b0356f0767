//! Every API that this build serves. These enums are non-exhaustive: adding an API is one row below.

use super::*;
use crate::StrBytes;
use crate::frame::request_header;
use crate::wire::Reader;

released_apis_and!(#[non_exhaustive] [and legacy] ApiVersions to 5, TxnOffsetCommit to 6, DeleteGroups to 3, {
    AlterReplicaLogDirs = 34, serves 1..=2, flexible from 2,
        AlterReplicaLogDirsRequest => AlterReplicaLogDirsResponse;
    ConsumerGroupHeartbeat = 68, serves 0..=1, flexible from 0,
        ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse;
    ConsumerGroupDescribe = 69, serves 0..=1, flexible from 0,
        ConsumerGroupDescribeRequest => ConsumerGroupDescribeResponse;
    ShareGroupHeartbeat = 76, serves 1..=1, flexible from 1,
        ShareGroupHeartbeatRequest => ShareGroupHeartbeatResponse;
    ShareGroupDescribe = 77, serves 1..=1, flexible from 1,
        ShareGroupDescribeRequest => ShareGroupDescribeResponse;
    ShareFetch = 78, serves 1..=2, flexible from 1,
        ShareFetchRequest => ShareFetchResponse;
    ShareAcknowledge = 79, serves 1..=2, flexible from 1,
        ShareAcknowledgeRequest => ShareAcknowledgeResponse;
    DescribeShareGroupOffsets = 90, serves 0..=1, flexible from 0,
        DescribeShareGroupOffsetsRequest => DescribeShareGroupOffsetsResponse;
    AlterShareGroupOffsets = 91, serves 0..=0, flexible from 0,
        AlterShareGroupOffsetsRequest => AlterShareGroupOffsetsResponse;
    DeleteShareGroupOffsets = 92, serves 0..=0, flexible from 0,
        DeleteShareGroupOffsetsRequest => DeleteShareGroupOffsetsResponse;
});

request_header!();
