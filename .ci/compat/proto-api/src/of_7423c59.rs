//! Uses `rpc` without default features, and implements the methods that `Admin` had.

use logd_proto::messages::MetadataResponse;
use logd_proto::rpc::admin::{self, admin_server::{Admin, AdminServer}};
use logd_proto::rpc::{v1, PROTOCOL_VERSION};
use logd_proto::{message, ErrorCode};
use tonic::{Request, Response, Status};

pub fn identity() -> v1::Identity {
    v1::Identity { protocol_version: PROTOCOL_VERSION, ..Default::default() }
}

pub fn kafka() -> (MetadataResponse, ErrorCode) {
    (message!(MetadataResponse { controller_id: 1 }), ErrorCode::None)
}

pub fn server() -> AdminServer<Mock> {
    AdminServer::new(Mock)
}

pub struct Mock;

#[tonic::async_trait]
impl Admin for Mock {
    async fn describe_cluster(&self, _: Request<admin::DescribeClusterRequest>) -> Result<Response<admin::DescribeClusterResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn describe_broker(&self, _: Request<admin::DescribeBrokerRequest>) -> Result<Response<admin::DescribeBrokerResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn list_partitions(&self, _: Request<admin::ListPartitionsRequest>) -> Result<Response<admin::ListPartitionsResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn health(&self, _: Request<admin::HealthRequest>) -> Result<Response<admin::HealthResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn drain(&self, _: Request<admin::NodeRequest>) -> Result<Response<admin::Done>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn resume(&self, _: Request<admin::NodeRequest>) -> Result<Response<admin::Done>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn decommission(&self, _: Request<admin::NodeRequest>) -> Result<Response<admin::Done>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn transfer_leader(&self, _: Request<admin::TransferLeaderRequest>) -> Result<Response<admin::Done>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn move_partition(&self, _: Request<admin::MovePartitionRequest>) -> Result<Response<admin::Done>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn plan_rebalance(&self, _: Request<admin::RebalanceRequest>) -> Result<Response<admin::RebalanceResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn run_rebalance(&self, _: Request<admin::RebalanceRequest>) -> Result<Response<admin::RebalanceResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn cancel_rebalance(&self, _: Request<admin::RebalanceRequest>) -> Result<Response<admin::RebalanceResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn recover_partition(&self, _: Request<admin::RecoverPartitionRequest>) -> Result<Response<admin::RecoverPartitionResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn describe_replica(&self, _: Request<admin::DescribeReplicaRequest>) -> Result<Response<admin::Replica>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn describe_security(&self, _: Request<admin::DescribeSecurityRequest>) -> Result<Response<admin::DescribeSecurityResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn trust_broker(&self, _: Request<admin::TrustBrokerRequest>) -> Result<Response<admin::Done>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn describe_search(&self, _: Request<admin::DescribeSearchRequest>) -> Result<Response<admin::Search>, Status> {
        Ok(Response::new(Default::default()))
    }
}
