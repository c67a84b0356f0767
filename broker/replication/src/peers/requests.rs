//! Every request that a broker sends to a peer, with its response and the way that it travels.
//!
//! Most are messages on a link's request streams. Proposals and queries are unary gRPC calls on the link's third
//! connection, so that their size delays neither a heartbeat nor an append. Operators call the same gRPC methods.

use bytes::Bytes;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::{admin, backup, mirror, peer};
use prost::Message;

/// A request for [`Peers::call`](super::Peers::call).
pub trait PeerRequest {
    type Response;

    fn encode(self) -> EncodedRequest<Self::Response>;
}

/// A request, and the function that decodes its response. That returns `None` for a response of another type.
#[derive(Debug)]
pub enum EncodedRequest<Response> {
    Message(Body, fn(Body) -> Option<Response>),
    /// The path of a gRPC method, and its argument.
    Method(&'static str, Bytes, fn(Bytes) -> Option<Response>),
}

/// For the coordinator runtime, whose codecs give its messages their types.
impl PeerRequest for Body {
    type Response = Self;

    fn encode(self) -> EncodedRequest<Self> {
        EncodedRequest::Message(self, Some)
    }
}

/// Each message has the name of its variant in [`Body`].
macro_rules! messages {
    ($($request:ident $(=> $response:ident)?,)+) => {$(messages!(@one $request $($response)?);)+};
    (@one $request:ident) => {
        impl PeerRequest for peer::$request {
            type Response = ();

            fn encode(self) -> EncodedRequest<()> {
                EncodedRequest::Message(Body::$request(self), |_| Some(()))
            }
        }
    };
    (@one $request:ident $response:ident) => {
        impl PeerRequest for peer::$request {
            type Response = peer::$response;

            fn encode(self) -> EncodedRequest<Self::Response> {
                EncodedRequest::Message(Body::$request(self), |body| match body {
                    Body::$response(response) => Some(response),
                    _ => None,
                })
            }
        }
    };
}

messages! {
    Acknowledged,
    AskQuorum => Quorum,
    ClaimsRequest => Leaders,
    CommitIndexRequest,
    EchoRequest,
    Gossip,
    HandOver => HandedOver,
    Leaders,
    LeadershipLost,
    MetadataFetchRequest => MetadataFetchResponse,
    PartitionLoadRequest => PartitionLoadResponse,
    PreVoteRequest => PreVoteResponse,
    ReplicaStatusRequest => ReplicaStatusResponse,
    TransferProbe => TransferProbeResponse,
}

/// Has a broker upload what it leads. The method shares its argument's type with `Status`.
#[derive(Debug, Clone)]
pub struct BackupUpload(pub backup::StatusRequest);

/// Has a broker connect to a link's source. The method shares its argument's type with `Create`.
#[derive(Debug, Clone)]
pub struct MirrorProbe(pub mirror::LinkSpec);

macro_rules! methods {
    ($($service:literal { $($method:ident($request:ty $(, $field:tt)?) -> $response:ty;)+ })+) => {$($(
        impl PeerRequest for $request {
            type Response = $response;

            fn encode(self) -> EncodedRequest<$response> {
                let path = concat!("/", $service, "/", stringify!($method));
                let argument = self$(.$field)?.encode_to_vec().into();
                EncodedRequest::Method(path, argument, |bytes| Message::decode(bytes).ok())
            }
        }
    )+)+};
}

methods! {
    "logd.rpc.v1.Broker" {
        Propose(peer::ProposeRequest) -> peer::ProposeResponse;
    }
    "logd.admin.v1.Admin" {
        CountShareRecords(admin::CountShareRecordsRequest) -> admin::CountShareRecordsResponse;
        DescribeBalancer(admin::DescribeBalancerRequest) -> admin::DescribeBalancerResponse;
        DescribeBroker(admin::DescribeBrokerRequest) -> admin::DescribeBrokerResponse;
        DescribeReplica(admin::DescribeReplicaRequest) -> admin::Replica;
        DescribeSecurity(admin::DescribeSecurityRequest) -> admin::DescribeSecurityResponse;
        ListBlockedTasks(admin::ListBlockedTasksRequest) -> admin::ListBlockedTasksResponse;
        ListCopies(admin::ListCopiesRequest) -> admin::ListCopiesResponse;
        ListFailovers(admin::ListFailoversRequest) -> admin::ListFailoversResponse;
        ListLogOffsets(admin::ListLogOffsetsRequest) -> admin::ListLogOffsetsResponse;
        ListPartitions(admin::ListPartitionsRequest) -> admin::ListPartitionsResponse;
        ListPlacementProblems(admin::ListPlacementProblemsRequest) -> admin::ListPlacementProblemsResponse;
        ListRecordTimestamps(admin::ListRecordTimestampsRequest) -> admin::ListRecordTimestampsResponse;
    }
    "logd.backup.v1.Backup" {
        CheckBucket(backup::CheckBucketRequest) -> backup::CheckBucketResponse;
        DescribeTopicDefaults(backup::DescribeTopicDefaultsRequest) -> backup::DescribeTopicDefaultsResponse;
        ListLedPartitions(backup::ListLedPartitionsRequest) -> backup::ListLedPartitionsResponse;
        ReportDamage(backup::ReportDamageRequest) -> backup::ReportDamageResponse;
        Status(backup::StatusRequest) -> backup::StatusResponse;
        Upload(BackupUpload, 0) -> backup::StatusResponse;
    }
    "logd.mirror.v1.Mirror" {
        AcknowledgeLosses(mirror::AcknowledgeLossesRequest) -> mirror::AcknowledgeLossesResponse;
        Probe(MirrorProbe, 0) -> mirror::SourceCluster;
        Status(mirror::StatusRequest) -> mirror::StatusResponse;
    }
}
