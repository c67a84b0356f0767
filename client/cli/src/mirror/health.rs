//! The mirrors' row of `logctl cluster health`. Its problems are warnings, so that they cannot stop a rolling restart.

use std::collections::BTreeSet;

use logd_proto::completeness::mirror::link_obstacles;
use serde::Serialize;

use super::model;
use super::request::fetch_status;
use crate::operator::{OPTIONAL_STATUS_TIMEOUT, OperatorClient, STATUS_UNKNOWN};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MirrorHealth {
    pub warnings: Vec<String>,
}

impl MirrorHealth {
    /// `None` if there is no link, or if the broker denies the request.
    pub async fn fetch(operator: &mut OperatorClient) -> Option<Self> {
        let links = tokio::time::timeout(OPTIONAL_STATUS_TIMEOUT, fetch_status(operator, None));
        let Ok(links) = links.await else {
            return Some(Self {
                warnings: vec![STATUS_UNKNOWN.into()],
            });
        };
        let links = links.ok().filter(|links| !links.is_empty())?;
        let mut warnings = Vec::new();
        for link in &links {
            let mut reported = BTreeSet::new();
            for obstacle in link_obstacles(link) {
                if !obstacle.kind.needs_attention()
                    || (obstacle.partition.is_some()
                        && !reported.insert((obstacle.subject.clone(), obstacle.kind)))
                {
                    continue;
                }
                let text = match link
                    .topics
                    .iter()
                    .find(|topic| Some(topic.name.as_str()) == obstacle.topic())
                {
                    Some(topic) => format!(
                        "topic {} ({}): {}",
                        topic.name,
                        model::state(topic),
                        model::detail(&obstacle)
                    ),
                    None if obstacle.subject == "link" => obstacle.message,
                    None => obstacle.to_string(),
                };
                warnings.push(format!("link {}: {text}", model::name(link)));
            }
        }
        Some(Self { warnings })
    }

    pub fn cells(&self) -> [String; 3] {
        let (state, detail) = match &self.warnings[..] {
            [] => ("ok", String::new()),
            [only] => ("warn", only.clone()),
            [first, more @ ..] => ("warn", format!("{first} ({} more: -o json)", more.len())),
        };
        ["mirrors".to_owned(), state.to_owned(), detail]
    }
}
