//! The gRPC service `Mirror`.

mod acknowledge;
mod change;
mod check;
mod check_schemas;
mod check_security;
mod refresh;
mod verify;

use crate::context::{MirrorContext, check_name, find_link};
use crate::filter::LinkFilter;
use crate::status::{cluster_status, local_status};
use logd_cluster::{LinkOptions, MirrorCommand, MirrorLink, QueryError};
use logd_proto::collect::CollectBTree;
use logd_proto::rpc::mirror::mirror_server::Mirror;
use logd_proto::rpc::mirror::{self as api, LinkSpec, SourceCluster};
use logd_replication::peers::MirrorProbe;
use logd_service::OperatorAuthorizer;
use logd_service::OperatorPermission::{self, Alter, Describe};
use refresh::StatusRefresh;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tonic::{Request, Response, Status};
use verify::Comparison;

type RpcResult<T> = Result<Response<T>, Status>;

/// Longer than a broker waits for its source, so that the cause comes back.
const PROBE_TIMEOUT: Duration = Duration::from_secs(12);

/// Beyond what any source has assigned. Random, because the source may be a logd cluster that has skipped IDs too.
const PRODUCER_ID_GAPS: std::ops::Range<i64> = 1 << 40..1 << 48;

#[derive(Clone, Default)]
pub struct MirrorAdmin {
    pub operators: OperatorAuthorizer,
    /// The supervisor owns it while the broker serves.
    pub context: Arc<OnceLock<Weak<MirrorContext>>>,
}

impl MirrorAdmin {
    fn authorize<T: Debug>(
        &self,
        request: Request<T>,
        needed: OperatorPermission,
    ) -> Result<(Arc<MirrorContext>, T), Status> {
        self.operators.authorize(&request, needed)?;
        let context = self.context.get().and_then(Weak::upgrade);
        Ok((
            context.ok_or_else(|| Status::unavailable("the broker is starting or stopping"))?,
            request.into_inner(),
        ))
    }
}

fn options(spec: &LinkSpec) -> Result<LinkOptions, Status> {
    check_name(&spec.name)?;
    if spec.from_timestamp.is_some_and(i64::is_negative) {
        return Err(Status::invalid_argument(
            "the time to start from is before 1970",
        ));
    }
    let factor = i16::try_from(spec.replication_factor)
        .map_err(|_| Status::invalid_argument("the replication factor is too large"))?;
    let options = LinkOptions {
        topics: spec.topics.clone(),
        exclude_topics: spec.exclude_topics.clone(),
        groups: spec.groups.clone(),
        bytes_per_second: spec.bytes_per_second,
        from_timestamp: spec.from_timestamp,
        replication_factor: Some(factor).filter(|factor| *factor > 0),
    };
    LinkFilter::new(&options).map(|_| options)
}

async fn selected_topics(
    context: &MirrorContext,
    selection: &api::TopicSelection,
) -> Result<BTreeSet<String>, Status> {
    context.cluster.metadata.catch_up().await;
    let (view, link) = (context.cluster.view(), &selection.link);
    find_link(&view, link)?;
    let all: BTreeSet<_> = view
        .mirrors_of(link)
        .map(|(topic, _)| topic.name.clone())
        .collect_btree();
    match selection.topics.iter().find(|name| !all.contains(*name)) {
        Some(name) => Err(Status::not_found(format!(
            "link {link} has no topic {name:?}"
        ))),
        None if selection.topics.is_empty() => Ok(all),
        None => Ok(selection.topics.iter().cloned().collect()),
    }
}

/// Why other brokers do not reach the same source.
async fn probe_peers(context: &MirrorContext, spec: &LinkSpec, cluster_id: &str) -> Vec<String> {
    let request = MirrorProbe(spec.clone());
    let responses = context.cluster.query_others(request, PROBE_TIMEOUT);
    let failures = responses
        .await
        .into_iter()
        .filter_map(|(node, response)| match response {
            Ok(found) if found.cluster_id == cluster_id => None,
            Ok(_) => Some(format!(
                "broker {node}: its {}.properties leads to another cluster",
                spec.name
            )),
            Err(QueryError::Dead) => None,
            Err(error) => Some(error.of_broker(node).to_string()),
        });
    failures.collect()
}

#[tonic::async_trait]
impl Mirror for MirrorAdmin {
    async fn check(&self, request: Request<LinkSpec>) -> RpcResult<api::CheckResponse> {
        let (context, spec) = self.authorize(request, Alter)?;
        let options = options(&spec)?;
        let check = check::check(&context, &spec.name, &options, spec.accept_other_schemas);
        let mut response = Box::pin(check).await?;
        let failures = probe_peers(&context, &spec, &response.source_cluster_id).await;
        response.findings.extend(
            failures
                .iter()
                .map(|why| crate::sync::finding(true, "access", why)),
        );
        Ok(Response::new(response))
    }

    async fn create(&self, request: Request<LinkSpec>) -> RpcResult<SourceCluster> {
        let (context, spec) = self.authorize(request, Alter)?;
        let options = options(&spec)?;
        context.cluster.metadata.catch_up().await;
        let view = context.cluster.view();
        if find_link(&view, &spec.name).is_ok_and(|link| link.options != options) {
            return Err(Status::already_exists(format!(
                "link {} exists with other options: use `logctl mirror alter`",
                spec.name
            )));
        }
        let brokers = view.brokers.len() - view.witnesses.len();
        if spec.replication_factor as usize > brokers {
            return Err(Status::invalid_argument(format!(
                "the replication factor exceeds the number of brokers, {brokers}"
            )));
        }
        let source = context.connect(&spec.name, None).await;
        let here = |error| {
            Status::failed_precondition(format!("broker {}: {error}", context.cluster.node_id()))
        };
        let source = source.map_err(here)?;
        if !spec.accept_other_schemas && find_link(&view, &spec.name).is_err() {
            let filter = LinkFilter::new(&options)?;
            Box::pin(check_schemas::check_new_link(&context, &source, &filter)).await?;
        }
        let cluster_id = source.cluster_id;
        let failures = probe_peers(&context, &spec, &cluster_id).await;
        if !failures.is_empty() {
            return Err(Status::failed_precondition(failures.join("; ")));
        }
        let link = MirrorLink {
            source_cluster: cluster_id.clone(),
            options,
            adds_topics: true,
            ..MirrorLink::default()
        };
        let producer_id_gap = rand::random_range(PRODUCER_ID_GAPS);
        context
            .propose(MirrorCommand::CreateLink {
                name: spec.name,
                link,
                producer_id_gap,
            })
            .await?;
        Ok(Response::new(SourceCluster { cluster_id }))
    }

    async fn alter(&self, request: Request<api::AlterRequest>) -> RpcResult<api::AlterResponse> {
        let (context, request) = self.authorize(request, Alter)?;
        context.cluster.metadata.catch_up().await;
        let link = find_link(&context.cluster.view(), &request.link)?.clone();
        let old = link.options.clone();
        let selects = request.topics.is_some() || request.exclude_topics.is_some();
        let options = LinkOptions {
            topics: request.topics.unwrap_or(old.topics),
            exclude_topics: request.exclude_topics.unwrap_or(old.exclude_topics),
            groups: request.groups.unwrap_or(old.groups),
            bytes_per_second: request.bytes_per_second.unwrap_or(old.bytes_per_second),
            ..old
        };
        let filter = LinkFilter::new(&options)?;
        if selects && !request.accept_other_schemas {
            let check = check_schemas::check_new_patterns(&context, &request.link, &link, &filter);
            Box::pin(check).await?;
        }
        context
            .propose(MirrorCommand::AlterLink {
                name: request.link,
                options,
            })
            .await?;
        Ok(Response::new(api::AlterResponse {}))
    }

    async fn status(&self, request: Request<api::StatusRequest>) -> RpcResult<api::StatusResponse> {
        let (context, request) = self.authorize(request, Describe)?;
        let has_links = || !context.cluster.view().mirrors.by_name.is_empty();
        if !request.local && !request.link.is_empty() {
            context.cluster.metadata.catch_up().await;
            find_link(&context.cluster.view(), &request.link)?;
        }
        Ok(Response::new(match !request.local && has_links() {
            true => cluster_status(&context, &request.link).await,
            false => local_status(&context, &request.link),
        }))
    }

    async fn change(&self, request: Request<api::ChangeRequest>) -> RpcResult<api::ChangeResponse> {
        let (context, request) = self.authorize(request, Alter)?;
        Box::pin(change::change(&context, &request))
            .await
            .map(Response::new)
    }

    async fn verify(&self, request: Request<api::VerifyRequest>) -> RpcResult<api::VerifyResponse> {
        let (context, request) = self.authorize(request, Alter)?;
        Box::pin(verify::verify(&context, &request, Comparison::Records))
            .await
            .map(Response::new)
    }

    async fn refresh(&self, request: Request<api::TopicSelection>) -> RpcResult<api::LinkStatus> {
        let (context, selection) = self.authorize(request, Alter)?;
        let _permit = verify::permit(&context)?;
        let refresh = StatusRefresh {
            context: &context,
            link: &selection.link,
            topics: selected_topics(&context, &selection).await?,
            is_whole_link: selection.topics.is_empty(),
            prepares: false,
        };
        Ok(Response::new(Box::pin(refresh.catch_up()).await?))
    }

    async fn compare_keys(
        &self,
        request: Request<api::VerifyRequest>,
    ) -> RpcResult<api::VerifyResponse> {
        let (context, request) = self.authorize(request, Alter)?;
        Box::pin(verify::verify(&context, &request, Comparison::Keys))
            .await
            .map(Response::new)
    }

    async fn acknowledge_losses(
        &self,
        request: Request<api::AcknowledgeLossesRequest>,
    ) -> RpcResult<api::AcknowledgeLossesResponse> {
        let (context, request) = self.authorize(request, Alter)?;
        let selection = request.selection.unwrap_or_default();
        let topics = selected_topics(&context, &selection).await?;
        let losses = Box::pin(acknowledge::acknowledge(
            &context,
            &selection,
            &topics,
            request.local,
        ))
        .await?;
        Ok(Response::new(api::AcknowledgeLossesResponse { losses }))
    }

    async fn probe(&self, request: Request<LinkSpec>) -> RpcResult<SourceCluster> {
        let (context, spec) = self.authorize(request, Alter)?;
        check_name(&spec.name)?;
        let cluster_id = context.connect(&spec.name, None).await?.cluster_id;
        Ok(Response::new(SourceCluster { cluster_id }))
    }
}
