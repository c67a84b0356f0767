//! Keeps a restore from granting access that the source refused, from weakening the new cluster, and from closing one of its ports.

use crate::context::TieredContext;
use logd_base::config::live::restricts_access;
use logd_base::config::start::Acls;
use logd_cluster::{ClusterState, QueryError};
use logd_proto::rpc::admin as api;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;

const REVIEW_TIMEOUT: Duration = Duration::from_secs(10);

/// What the brokers together say about added settings.
#[derive(Default)]
struct ClusterReview {
    weakening: BTreeSet<String>,
    closing: Vec<api::ClosedPort>,
    /// Brokers that are down, or too old to tell.
    unchecked: Vec<i32>,
}

/// Removes from `settings` those that would make some broker less strict, and returns the warnings.
pub async fn review_settings(
    context: &TieredContext,
    settings: &mut BTreeMap<String, String>,
) -> Result<Vec<String>, Status> {
    let mut warnings = Vec::new();
    let mut review = ask_brokers(context, settings).await?;
    if !review.weakening.is_empty() {
        for (name, value) in review
            .weakening
            .iter()
            .filter_map(|name| settings.remove_entry(name))
        {
            warnings.push(format!(
                "the backup's {name}={value} is not restored, because it would weaken this cluster's security; \
                 to accept that, set it with `logctl cluster config set`"
            ));
        }
        review = ask_brokers(context, settings).await?;
    }
    if let Some(api::ClosedPort {
        node_id,
        port,
        reason,
    }) = review.closing.first()
    {
        return Err(Status::failed_precondition(format!(
            "the backup's settings would close the port {port} of broker {node_id}, so nothing was restored: {reason}. Add \
             what the broker lacks, or first give this cluster its own value with `logctl cluster config set`"
        )));
    }
    warnings.extend(review.unchecked.iter().map(|node| {
        format!("broker {node} is down or older, and has not checked the backup's security settings; run `logctl security check` afterwards")
    }));
    Ok(warnings)
}

/// Gives an earlier state the users, ACLs and security settings of the newest. Returns whether that has changed any.
pub fn take_newest_access(earlier: &mut ClusterState, newest: &ClusterState) -> bool {
    let mut settings = earlier.settings.of(None);
    settings.retain(|name, _| !restricts_access(name));
    let security = newest.settings.of(None).into_iter();
    settings.extend(security.filter(|(name, _)| restricts_access(name)));
    let differs = earlier.acls != newest.acls
        || earlier.users != newest.users
        || earlier.settings.all != settings;
    (earlier.acls, earlier.users) = (newest.acls.clone(), newest.users.clone());
    Arc::make_mut(&mut earlier.settings).set(None, settings);
    differs
}

/// A live broker that would enforce no ACLs after a restore has added these settings.
pub async fn broker_without_acls(
    context: &TieredContext,
    added: &BTreeMap<String, String>,
) -> Result<Option<i32>, Status> {
    let (view, node_id) = (context.cluster.view(), context.cluster.node_id());
    let enforces_with = |added: &BTreeMap<String, String>| {
        context.settings.review(node_id, &view.settings, added).acls == Acls::On
    };
    if !enforces_with(added) {
        return Ok(Some(node_id));
    }
    // The others report only their present mode, and these settings change it on all of them.
    if !enforces_with(&BTreeMap::new()) || added.contains_key("logd.auth.acls") {
        return Ok(None);
    }
    let request = api::DescribeSecurityRequest {
        here: true,
        ..Default::default()
    };
    let responses = context.cluster.query_others(request, REVIEW_TIMEOUT);
    for (node, response) in responses.await {
        match response {
            _ if view.is_witness(node) => {}
            Ok(response) if response.brokers.iter().any(|broker| broker.acls != "on") => {
                return Ok(Some(node));
            }
            Ok(_) | Err(QueryError::Dead) => {}
            Err(error) => return Err(Status::unavailable(error.of_broker(node).to_string())),
        }
    }
    Ok(None)
}

async fn ask_brokers(
    context: &TieredContext,
    settings: &BTreeMap<String, String>,
) -> Result<ClusterReview, Status> {
    let (cluster, mut added) = (&context.cluster, settings.clone());
    added.retain(|name, _| restricts_access(name));
    let mut all = ClusterReview::default();
    if added.is_empty() {
        return Ok(all);
    }
    let node_id = cluster.node_id();
    let own = context
        .settings
        .review(node_id, &cluster.view().settings, &added);
    all.weakening.extend(own.weakening);
    all.closing
        .extend(own.closing.into_iter().map(|closed| closed.report(node_id)));

    let request = api::DescribeSecurityRequest {
        here: true,
        added_settings: added.into_iter().collect(),
    };
    let responses = cluster.query_others(request, REVIEW_TIMEOUT);
    for (node, response) in responses.await {
        let enforcement = match response {
            Ok(mut response) => response.brokers.pop().and_then(|broker| broker.enforcement),
            Err(QueryError::Dead) => None,
            Err(error) => return Err(Status::unavailable(error.of_broker(node).to_string())),
        };
        match enforcement {
            Some(enforcement) => {
                all.weakening.extend(enforcement.weakening_settings);
                all.closing.extend(enforcement.closed_ports);
            }
            None => all.unchecked.push(node),
        }
    }
    Ok(all)
}
