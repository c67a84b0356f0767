//! Implements the methods that `Admin` and `S3Admin` had, and names the types of the streaming services.

use logd_proto::rpc::admin::{self, admin_server::Admin};
use logd_proto::rpc::s3::{self, s3_admin_server::S3Admin};
use logd_proto::rpc::{peer, tunnel, v1};
use tonic::{Request, Response, Status};

pub type Exchange<T> = <T as v1::broker_server::Broker>::ExchangeStream;
pub type PeerExchange<T> = <T as peer::broker_server::Broker>::ExchangeStream;
pub type Tunnel<T> = <T as tunnel::tunnel_server::Tunnel>::OpenStream;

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
    async fn describe_load(&self, _: Request<admin::DescribeLoadRequest>) -> Result<Response<admin::DescribeLoadResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn list_failovers(&self, _: Request<admin::ListFailoversRequest>) -> Result<Response<admin::ListFailoversResponse>, Status> {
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
    async fn alter_replication_factor(&self, _: Request<admin::AlterReplicationFactorRequest>) -> Result<Response<admin::AlterReplicationFactorResponse>, Status> {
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
    async fn plan_load_rebalance(&self, _: Request<admin::LoadRebalanceRequest>) -> Result<Response<admin::LoadRebalanceResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn run_load_rebalance(&self, _: Request<admin::LoadRebalanceRequest>) -> Result<Response<admin::LoadRebalanceResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn describe_balancer(&self, _: Request<admin::DescribeBalancerRequest>) -> Result<Response<admin::DescribeBalancerResponse>, Status> {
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
    async fn list_record_timestamps(&self, _: Request<admin::ListRecordTimestampsRequest>) -> Result<Response<admin::ListRecordTimestampsResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
}

#[tonic::async_trait]
impl S3Admin for Mock {
    async fn create_access_key(&self, _: Request<s3::CreateAccessKeyRequest>) -> Result<Response<s3::CreateAccessKeyResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn list_access_keys(&self, _: Request<s3::ListAccessKeysRequest>) -> Result<Response<s3::ListAccessKeysResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn delete_access_key(&self, _: Request<s3::DeleteAccessKeyRequest>) -> Result<Response<s3::AccessKey>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn list_buckets(&self, _: Request<s3::ListBucketsRequest>) -> Result<Response<s3::ListBucketsResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn describe_bucket(&self, _: Request<s3::DescribeBucketRequest>) -> Result<Response<s3::Bucket>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn create_bucket(&self, _: Request<s3::CreateBucketRequest>) -> Result<Response<s3::Bucket>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn set_bucket_limit(&self, _: Request<s3::SetBucketLimitRequest>) -> Result<Response<s3::Bucket>, Status> {
        Ok(Response::new(Default::default()))
    }
    async fn delete_bucket(&self, _: Request<s3::DeleteBucketRequest>) -> Result<Response<s3::DeleteBucketResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
}
