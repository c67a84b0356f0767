//! What only a share group has: locked, retried and discarded records, and a dead-letter topic.

use logd_client_core::{Operation, ResourceKind};
use minijinja::Value;

use crate::Viewer;
use crate::pages::may_describe_cluster;
use crate::render::{Notices, values};

pub(super) async fn load(viewer: &Viewer, notices: &Notices, id: &str) -> Value {
    let (counts, dead_letter_topic) = tokio::join!(
        counts(viewer, notices, id),
        dead_letter_topic(viewer, notices, id)
    );
    values! { counts, dead_letter_topic }
}

async fn counts(viewer: &Viewer, notices: &Notices, id: &str) -> Option<Value> {
    if !may_describe_cluster(viewer) {
        notices.denied("The queue's record counts need the Describe permission on the cluster.");
        return None;
    }
    let counts = notices
        .fetch("the queue's records", viewer.share_records(id))
        .await?;
    for broker in &counts.unreported_brokers {
        notices.warn(format!(
            "The locked and discarded records of broker {broker} are unknown, and not counted."
        ));
    }
    Some(values! {
        locked => counts.locked,
        retried => counts.retried,
        failed => counts.failed,
        discarded => counts.discarded,
    })
}

/// Empty if the group has none, and `None` if that is unknown.
async fn dead_letter_topic(viewer: &Viewer, notices: &Notices, id: &str) -> Option<String> {
    if !viewer.permits(Operation::DescribeConfigs, ResourceKind::Group, id) {
        notices.denied("The dead-letter topic needs the DescribeConfigs permission on the group.");
        return None;
    }
    let admin = viewer.client().admin();
    let settings = notices.load(
        "the group's settings",
        Box::pin(admin.describe_group_configs(id)),
    );
    let mut settings = settings.await?.into_iter();
    let topic = settings.find(|setting| setting.name == "errors.deadletterqueue.topic.name")?;
    Some(topic.value.unwrap_or_default())
}
