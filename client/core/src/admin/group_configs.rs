//! The configuration of consumer groups and share groups.

use std::collections::BTreeMap;

use logd_proto::message;
use logd_proto::messages::DescribeConfigsRequest;
use logd_proto::messages::describe_configs_request::DescribeConfigsResource;

use super::Admin;
use crate::cluster::max_version;
use crate::error::AdminError;

/// Kafka's codes for the group resource type, and for the source of a group's dynamic configs.
const GROUP_RESOURCE: i8 = 32;
const DYNAMIC_GROUP_CONFIG: i8 = 8;

/// One setting of a group, such as `share.auto.offset.reset`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupConfigEntry {
    /// The Kafka config name.
    pub name: String,
    /// The effective value.
    pub value: Option<String>,
    /// Whether the group overrides the default.
    pub is_override: bool,
}

fn subject(group: &str) -> String {
    format!("settings of group {group:?}")
}

impl Admin {
    /// Returns all settings of a group, which need not exist, sorted by name.
    ///
    /// # Errors
    /// Fails if the broker rejects the request.
    pub async fn describe_group_configs(
        &self,
        group: &str,
    ) -> Result<Vec<GroupConfigEntry>, AdminError> {
        let resource = message!(DescribeConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: group.into(),
            configuration_keys: None
        });
        let request = message!(DescribeConfigsRequest {
            resources: vec![resource]
        });
        let describe = || async {
            let result = self
                .cluster
                .call_any(&request, max_version::NEWEST)
                .await?
                .results
                .pop();
            let result = result.ok_or_else(|| AdminError::Missing {
                subject: subject(group),
            })?;
            AdminError::check(
                &subject(group),
                result.error_code,
                result.error_message.as_deref(),
            )
            .map(|()| result.configs)
        };
        let all = self
            .cluster
            .retrying(describe)
            .await?
            .into_iter()
            .map(|config| GroupConfigEntry {
                name: config.name.into_string(),
                value: config.value.map(|value| value.into_string()),
                is_override: config.config_source == DYNAMIC_GROUP_CONFIG,
            });
        let mut all: Vec<_> = all.collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    /// Atomically sets the settings that are `Some`, and resets those that are `None` to their defaults.
    ///
    /// # Errors
    /// Fails if the broker rejects a name or a value.
    pub async fn alter_group_configs(
        &self,
        group: &str,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<(), AdminError> {
        let alter = || async {
            let result = self
                .alter_configs_once(GROUP_RESOURCE, group, changes, false)
                .await?;
            let result = result.ok_or_else(|| AdminError::Missing {
                subject: subject(group),
            })?;
            AdminError::check(
                &subject(group),
                result.error_code,
                result.error_message.as_deref(),
            )
        };
        self.cluster.retrying(alter).await
    }
}
