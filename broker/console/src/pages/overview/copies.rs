//! Warns of failing uploads and links. As in `logctl cluster health`, they do not make the cluster unhealthy.

use crate::Viewer;
use crate::render::Notices;
use logd_proto::completeness::mirror::{ObstacleKind, link_obstacles};

/// Returns whether there is a warning, which includes a status that is unknown.
pub(super) async fn warn(viewer: &Viewer, page: &Notices) -> bool {
    let notices = Notices::default();
    let (upload, mirror) = tokio::join!(
        upload_error(viewer, &notices),
        mirror_error(viewer, &notices)
    );
    for (subject, error) in [
        ("Remote storage needs attention", upload),
        ("Mirroring is failing", mirror),
    ] {
        if let Some(error) = error {
            notices.warn(format!("{subject}: {error}"));
        }
    }
    let has_warnings = !notices.is_empty();
    page.append(notices);
    has_warnings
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
    let all = status.links.iter().flat_map(link_obstacles);
    let worst = all.min_by_key(|obstacle| std::cmp::Reverse(obstacle.kind))?;
    if worst.kind == ObstacleKind::Failure {
        return Some(worst.to_string());
    }
    if worst.kind.needs_attention() {
        notices.warn(format!("Mirroring needs attention: {worst}"));
    }
    None
}
