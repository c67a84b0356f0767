//! Warns of failing uploads and links. As in `logctl cluster health`, they do not make the cluster unhealthy.

use crate::Viewer;
use crate::render::Notices;

pub(super) async fn warn(viewer: &Viewer, notices: &Notices) {
    let (upload, mirror) =
        tokio::join!(upload_error(viewer, notices), mirror_error(viewer, notices));
    for (subject, error) in [
        ("Remote storage needs attention", upload),
        ("Mirroring is failing", mirror),
    ] {
        if let Some(error) = error {
            notices.warn(format!("{subject}: {error}"));
        }
    }
}

async fn upload_error(viewer: &Viewer, notices: &Notices) -> Option<String> {
    if !viewer.features().remote_storage {
        return None;
    }
    let status = notices
        .fetch("the upload status", viewer.backup_status(""))
        .await?;
    Some(status.problems().into_iter().next()?.message)
}

async fn mirror_error(viewer: &Viewer, notices: &Notices) -> Option<String> {
    if !viewer.features().mirrors {
        return None;
    }
    let status = notices.fetch("the links", viewer.mirror_status()).await?;
    let mut topics = status.links.iter().flat_map(|link| &link.topics);
    let of_topic = topics.find_map(|topic| {
        let mut errors =
            std::iter::once(&topic.error).chain(topic.partitions.iter().map(|p| &p.error));
        Some(format!(
            "topic {}: {}",
            topic.name,
            errors.find(|error| !error.is_empty())?
        ))
    });
    of_topic.or_else(|| {
        status
            .links
            .iter()
            .find_map(|link| link.errors.first().cloned())
    })
}
