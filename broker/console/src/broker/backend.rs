//! Answers the console from the operator service. The console has checked the viewer's permission by then.

use super::account::{ConsoleParts, password_mechanisms};
use super::login::ConsoleAuthenticator;
use crate::{Account, Backend, BackendError, ConfigHelp, Features, Reply, Totals};
use logd_base::config::topic;
use logd_proto::rpc::s3;
use logd_proto::rpc::{admin, backup, mirror};
use std::net::SocketAddr;
use std::sync::Arc;
use tonic::{Code, Request, Response, Status};

/// Topic configs that the broker honours without reading them, because what it always does satisfies every valid value.
const ALWAYS_SATISFIED: [&str; 3] = ["flush.messages", "flush.ms", "index.interval.bytes"];

pub(super) struct BrokerBackend {
    parts: Arc<ConsoleParts>,
    authenticator: ConsoleAuthenticator,
}

impl BrokerBackend {
    pub fn new(parts: Arc<ConsoleParts>) -> Self {
        Self {
            authenticator: ConsoleAuthenticator::new(parts.clone()),
            parts,
        }
    }
}

fn reply<'a, T>(
    call: impl Future<Output = Result<Response<T>, Status>> + Send + 'a,
) -> Reply<'a, T> {
    Box::pin(async move {
        let answer = call.await.map(Response::into_inner);
        answer.map_err(|status| match status.code() {
            Code::NotFound => BackendError::NotFound(status.message().to_owned()),
            _ => BackendError::Unavailable(status.message().to_owned()),
        })
    })
}

fn everything<T: Default>() -> Request<T> {
    Request::new(T::default())
}

impl Backend for BrokerBackend {
    fn node_id(&self) -> i32 {
        self.parts.cluster.node_id()
    }

    fn cluster_id(&self) -> &str {
        self.parts.cluster.cluster_id()
    }

    fn features(&self) -> Features {
        Features {
            tree: self.parts.tree.is_some(),
            buckets: self.parts.settings.snapshot().config.s3.listener.is_some(),
            remote_storage: self.parts.backup.is_some(),
            mirrors: self.parts.mirror.is_some(),
        }
    }

    fn topic_config_help(&self, name: &str) -> Option<ConfigHelp> {
        let (_, _, valid_values, description) = topic::documentation().find(|row| row.0 == name)?;
        let is_unused = topic::without_effect([&name.to_owned()]).next().is_some();
        Some(ConfigHelp {
            description,
            valid_values,
            no_effect: is_unused || ALWAYS_SATISFIED.contains(&name),
        })
    }

    fn anonymous(&self) -> Option<Arc<dyn Account>> {
        self.authenticator.anonymous()
    }

    fn accepts_passwords(&self) -> bool {
        !password_mechanisms(&self.parts.settings.snapshot().config).is_empty()
    }

    fn log_in(
        &self,
        user: String,
        password: String,
        address: SocketAddr,
    ) -> Reply<'_, Arc<dyn Account>> {
        Box::pin(self.authenticator.by_password(user, password, address))
    }

    fn log_in_with_certificate(
        &self,
        certificate: &[u8],
        address: SocketAddr,
    ) -> Result<Arc<dyn Account>, BackendError> {
        self.authenticator.by_certificate(certificate, address)
    }

    fn cluster(&self) -> Reply<'_, admin::DescribeClusterResponse> {
        reply(self.parts.operator.describe_cluster(everything()))
    }

    fn health(&self) -> Reply<'_, admin::HealthResponse> {
        reply(self.parts.operator.health(everything()))
    }

    fn load(&self) -> Reply<'_, admin::DescribeLoadResponse> {
        reply(self.parts.operator.describe_load(everything()))
    }

    fn balancer(&self) -> Reply<'_, admin::DescribeBalancerResponse> {
        reply(self.parts.operator.describe_balancer(everything()))
    }

    fn security(&self) -> Reply<'_, admin::DescribeSecurityResponse> {
        reply(self.parts.operator.describe_security(everything()))
    }

    fn partitions(&self, topic: String) -> Reply<'_, admin::ListPartitionsResponse> {
        let request = Request::new(admin::ListPartitionsRequest {
            topic,
            led_here: false,
        });
        reply(self.parts.operator.list_partitions(request))
    }

    fn record_timestamps(
        &self,
        positions: Vec<admin::LogPosition>,
    ) -> Reply<'_, admin::ListRecordTimestampsResponse> {
        reply(self.parts.operator.collect_record_timestamps(positions))
    }

    fn share_records(&self, group: String) -> Reply<'_, admin::CountShareRecordsResponse> {
        let request = Request::new(admin::CountShareRecordsRequest {
            group,
            local: false,
        });
        reply(self.parts.operator.count_share_records(request))
    }

    fn backup_status(&self, topic: String) -> Reply<'_, backup::StatusResponse> {
        let request = Request::new(backup::StatusRequest {
            topic,
            local: false,
        });
        reply(async move {
            match &self.parts.backup {
                Some(service) => service.status(request).await,
                None => Err(Status::not_found("remote.url is not set")),
            }
        })
    }

    fn mirror_status(&self) -> Reply<'_, mirror::StatusResponse> {
        reply(async move {
            match &self.parts.mirror {
                Some(service) => service.status(everything()).await,
                None => Err(Status::not_found("mirror.config_dir is not set")),
            }
        })
    }

    fn buckets(&self) -> Reply<'_, Vec<s3::Bucket>> {
        #[cfg(not(feature = "s3"))]
        return super::account::without_s3();
        #[cfg(feature = "s3")]
        Box::pin(async {
            let listed = reply(self.parts.s3_admin.list_buckets(everything()));
            Ok(listed.await?.buckets)
        })
    }

    fn access_keys(&self) -> Reply<'_, Vec<s3::AccessKey>> {
        #[cfg(not(feature = "s3"))]
        return super::account::without_s3();
        #[cfg(feature = "s3")]
        Box::pin(async {
            let listed = reply(self.parts.s3_admin.list_access_keys(everything()));
            Ok(listed.await?.keys)
        })
    }

    fn totals(&self) -> Option<Totals> {
        let cluster = &self.parts.cluster;
        // An isolated broker takes the others for dead, and would chart its own load as the cluster's.
        cluster.recovery.check_metadata_quorum().ok()?;
        let (view, loads, mut totals) = (cluster.view(), cluster.load.loads(), Totals::default());
        for &node in view
            .brokers
            .keys()
            .filter(|node| cluster.liveness.is_alive(**node))
        {
            let load = &loads.report(node).filter(|r| !r.is_stale())?.load;
            totals.bytes_in_per_second += load.bytes_in_per_second;
            totals.bytes_out_per_second += load.bytes_out_per_second;
            totals.disk_used_bytes += load.disk_used_bytes;
            totals.cpu_millicores += u64::from(load.cpu_millicores);
            totals.fsync_micros = totals.fsync_micros.max(load.fsync_micros);
            totals.live_brokers += 1;
        }
        Some(totals)
    }
}
