//! The controller's tasks for a link: copying topics and their settings, and group offsets.

mod backlogs;
mod bounds;
mod offsets;
mod ownership;
mod settings;
mod topics;

pub use bounds::{missing_prefixes, source_ends, stranded_records};
pub use offsets::{OffsetSync, RoundPurpose, is_share_group, local_positions};
pub use topics::{TopicSync, absence, finding};

use crate::context::MirrorContext;
use crate::error::MirrorError;
use crate::link::Link;
use crate::status::link_status;
use logd_cluster::{ClusterState, MirrorState};
use logd_proto::completeness::mirror::{ObstacleKind, link_obstacles};
use logd_proto::rpc::mirror::FindingCause;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// The shortest pause between two copies of the offsets, however long each takes.
const PAUSE_MIN: Duration = Duration::from_millis(100);

pub async fn run(context: Arc<MirrorContext>, link: Arc<Link>) {
    tokio::join!(
        Box::pin(sync_topics(&context, &link)),
        Box::pin(sync_offsets(&context, &link))
    );
}

async fn sync_topics(context: &MirrorContext, link: &Link) {
    // An operator's command takes effect without waiting for the interval.
    let commands = |view: &ClusterState| {
        let resyncing = view
            .mirrors_of(&link.name)
            .filter(|(_, mirror)| mirror.state == MirrorState::Resyncing);
        (
            view.mirrors.by_name.get(&link.name).cloned(),
            resyncing.map(|(topic, _)| topic.id).collect::<Vec<_>>(),
        )
    };
    let (mut views, mut kept) = (context.cluster.watch(), None);
    loop {
        let before = commands(&context.cluster.view());
        let round = async {
            let source = context.reconnect(link, kept.take()).await?;
            let report = TopicSync {
                context,
                link: &link.name,
                source: &source,
            }
            .round()
            .await?;
            kept = report.errors.is_empty().then_some(source);
            Ok::<_, MirrorError>(report)
        };
        let mut pause = context.config.topic_sync_interval;
        match round.await {
            Ok(mut report) => {
                if report.is_unconfirmed {
                    pause = pause.min(RETRY_INTERVAL);
                }
                let mut known = link.topic_report.lock();
                if !report.errors.is_empty() && report.stranded_records.is_empty() {
                    report.stranded_records = std::mem::take(&mut known.stranded_records);
                }
                *known = report;
            }
            Err(error) => {
                link.topic_report.lock().errors = vec![error.to_string()];
                pause = pause.min(RETRY_INTERVAL);
            }
        }
        _ = timeout(pause, views.wait_for(|view| commands(view) != before)).await;
    }
}

async fn sync_offsets(context: &MirrorContext, link: &Link) {
    let (mut sync, mut kept) = (OffsetSync::default(), None);
    loop {
        let begun = Instant::now();
        let round = async {
            let status = link_status(context, &link.name).await?;
            *link.obstacles.lock() = link_obstacles(&status)
                .iter()
                .map(|obstacle| obstacle.kind)
                .collect();
            let source = context.reconnect(link, kept.take()).await?;
            let report = sync
                .round(
                    context,
                    &link.name,
                    &source,
                    &status.topics,
                    RoundPurpose::Background,
                )
                .await?;
            kept = report
                .groups
                .iter()
                .all(|group| group.error.is_empty())
                .then_some(source);
            Ok::<_, MirrorError>(report)
        };
        match round.await {
            Ok(report) => *link.offset_report.lock() = report,
            Err(error) => {
                let report = &mut *link.offset_report.lock();
                report.error = Some(error.to_string());
                report
                    .findings
                    .retain(|finding| finding.cause() == FindingCause::OffsetConflict);
                // Otherwise these groups would still look ready to move.
                let unmoved = report.groups.iter().filter(|group| !group.is_active_here);
                report.findings.extend(unmoved.map(|group| {
                    ObstacleKind::Unknown.finding(
                        format!("group {}", group.name),
                        "the last copy of the offsets failed",
                    )
                }));
            }
        }
        sleep(PAUSE_MIN).await;
        sleep_until(begun + context.config.offset_sync_interval).await;
    }
}
