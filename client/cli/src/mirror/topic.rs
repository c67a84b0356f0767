//! The mark on a mirror topic in `logctl topic describe`.

use logctl_common::context::Context;
use logd_client_core::TopicInfo;
use serde::Serialize;

use super::model;
use super::request::fetch_status;
use crate::operator::{OPTIONAL_STATUS_TIMEOUT, OperatorClient, RpcOptions};

/// A mirror topic's leader epochs begin at least here, to be above its source's.
const FIRST_EPOCH: i32 = 1 << 20;

#[derive(Debug, Serialize)]
pub struct TopicMirror {
    pub link: String,
    pub state: String,
}

impl TopicMirror {
    /// `None` for a writable topic. Asks the admin API, which a client may be unable to reach, only if the topic can be a mirror.
    pub async fn fetch(context: &Context, info: &TopicInfo) -> Option<Self> {
        info.partitions
            .iter()
            .find(|p| p.leader_epoch >= FIRST_EPOCH)?;
        let mut operator = OperatorClient::new(context, RpcOptions::default());
        let links =
            tokio::time::timeout(OPTIONAL_STATUS_TIMEOUT, fetch_status(&mut operator, None));
        links.await.ok()?.ok()?.iter().find_map(|link| {
            let topic = link.topics.iter().find(|topic| topic.name == info.name)?;
            (!model::is_promoted(topic)).then(|| Self {
                link: link.name().to_owned(),
                state: topic.state_name(),
            })
        })
    }
}
