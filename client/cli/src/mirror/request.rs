//! Arguments and requests that several mirror commands share.

use std::time::Duration;

use clap::{Args, builder::NonEmptyStringValueParser};
use logctl_common::failure::Failure;
use logd_proto::rpc::mirror as api;

use crate::operator::OperatorClient;

/// For a request that makes a broker wait for the source.
pub const SOURCE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub struct Selection {
    /// The link's name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub link: String,
    /// Only these topics
    #[arg(value_name = "TOPIC", value_parser = NonEmptyStringValueParser::new())]
    pub topics: Vec<String>,
}

impl Selection {
    pub fn request(self, action: api::Action) -> api::ChangeRequest {
        api::ChangeRequest {
            link: self.link,
            topics: self.topics,
            action: action.into(),
            ..Default::default()
        }
    }
}

impl From<Selection> for api::TopicSelection {
    fn from(Selection { link, topics }: Selection) -> Self {
        Self { link, topics }
    }
}

/// Fetches the status of one link, or of all links if `link` is `None`.
pub async fn fetch_status(
    operator: &mut OperatorClient,
    link: Option<&str>,
) -> Result<Vec<api::LinkStatus>, Failure> {
    let request = api::StatusRequest {
        link: link.unwrap_or_default().to_owned(),
        local: false,
    };
    let response = operator.call_mirror("mirror status", None, |mut client| async move {
        client.status(request).await
    });
    Ok(response.await?.links)
}
