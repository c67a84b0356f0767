//! Refuses a link whose records would be read with another cluster's schemas.
//!
//! A record names its schema by an ID, and every registry counts from 1.

use crate::context::MirrorContext;
use crate::error::{MirrorError, Result};
use crate::filter::LinkFilter;
use crate::source::Source;
use logd_base::config::replication::SCHEMAS_TOPIC;
use logd_client_core::OffsetAt;
use logd_cluster::{ClusterState, MirrorLink, Topic};
use logd_proto::Uuid;

const ADVICE: &str = "mirror into a cluster without other schemas, or pass --accept-other-schemas if the records have no schema IDs, or their IDs mean the same here";

/// For a new link. The error says why it must not be created.
pub async fn check_new_link(
    context: &MirrorContext,
    source: &Source,
    filter: &LinkFilter,
) -> Result<()> {
    let view = context.cluster.view();
    let mut rivals = rival_links(&view, &source.cluster_id, filter);
    let local = view.topic(SCHEMAS_TOPIC);
    if local.is_none() && rivals.is_empty() {
        return Ok(());
    }
    let theirs = match source.topic_id(SCHEMAS_TOPIC).await? {
        Ok(None) => return Ok(()),
        Ok(id) => id,
        Err(_) => None,
    };
    let refusal = |conflict: &str| {
        let fact = match theirs {
            Some(_) => "the source has schemas",
            None => "the source may have schemas, since it does not describe _schemas to the link",
        };
        MirrorError::Retriable(format!(
            "{fact}, and {conflict}, so records would be read with the wrong ones: {ADVICE}"
        ))
    };
    if let Some(local) = local {
        if !is_copy(&view, local, &source.cluster_id, theirs)
            && (local.mirror.is_some() || has_records(context, local).await?)
        {
            return Err(refusal("this cluster has others"));
        }
        rivals.clear();
    }
    for (name, link) in rivals {
        let other = async {
            let other = context.connect(name, Some(&link.source_cluster)).await?;
            other.topic_id(SCHEMAS_TOPIC).await?
        };
        if Box::pin(other).await != Ok(None) {
            return Err(refusal(&format!(
                "the source of link {name} has or may have others"
            )));
        }
    }
    Ok(())
}

/// For new patterns of a link. They are examined only if they add topics.
pub async fn check_new_patterns(
    context: &MirrorContext,
    name: &str,
    link: &MirrorLink,
    new: &LinkFilter,
) -> Result<()> {
    let (view, cluster_id) = (context.cluster.view(), &link.source_cluster);
    let may_conflict = match view.topic(SCHEMAS_TOPIC) {
        Some(local) => !is_copy(&view, local, cluster_id, None),
        None => !rival_links(&view, cluster_id, new).is_empty(),
    };
    if !may_conflict {
        return Ok(());
    }
    let listed = async {
        let source = context.connect(name, Some(cluster_id)).await?;
        let topics = source.topics(None).await?;
        Ok::<_, MirrorError>((source, topics))
    };
    let (source, topics) = Box::pin(listed).await.map_err(|error| {
        MirrorError::Retriable(format!(
            "the source may have other schemas than this cluster, and cannot be asked: {error}; --accept-other-schemas skips this check"
        ))
    })?;
    let old = LinkFilter::new(&link.options)?;
    let mut names = topics.0.keys();
    match names.any(|topic| new.has_topic(topic) && !old.has_topic(topic)) {
        true => check_new_link(context, &source, new).await,
        false => Ok(()),
    }
}

/// The links from other clusters that would share a registry with this one, once either has brought its `_schemas`.
fn rival_links<'a>(
    view: &'a ClusterState,
    cluster_id: &str,
    filter: &LinkFilter,
) -> Vec<(&'a String, &'a MirrorLink)> {
    let brings_schemas = |link: &MirrorLink| {
        link.adds_topics && LinkFilter::new(&link.options).is_ok_and(|f| f.has_topic(SCHEMAS_TOPIC))
    };
    let rivals = view.mirrors.by_name.iter().filter(|(_, link)| {
        link.source_cluster != cluster_id
            && (filter.has_topic(SCHEMAS_TOPIC) || brings_schemas(link))
    });
    rivals.collect()
}

/// Whether this cluster's `_schemas` was mirrored or restored from the source, whose topic has the ID `theirs`.
fn is_copy(view: &ClusterState, local: &Topic, cluster_id: &str, theirs: Option<Uuid>) -> bool {
    let theirs = theirs.filter(|id| *id != Uuid::default());
    theirs == Some(local.id)
        || local.mirror.as_ref().is_some_and(|mirror| {
            let link = view.mirrors.by_name.get(&mirror.link);
            theirs == Some(mirror.source_id.0)
                || link.is_some_and(|link| link.source_cluster == cluster_id)
        })
}

async fn has_records(context: &MirrorContext, topic: &Topic) -> Result<bool> {
    let indexes = 0..topic.partitions.len() as i32;
    let partitions: Vec<_> = indexes.map(|index| (topic.name.clone(), index)).collect();
    let ends = context.local.offsets(&partitions, OffsetAt::End).await?;
    Ok(ends.values().any(|end| *end > 0))
}
