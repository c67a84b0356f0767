//! Describes and alters the configs of running brokers.
//!
//! A broker's configs are requested from that broker, because only it knows its static
//! configuration.

use std::collections::BTreeMap;

use logd_proto::message;
use logd_proto::messages::describe_configs_request::DescribeConfigsResource;
use logd_proto::messages::describe_configs_response::DescribeConfigsResourceResult;
use logd_proto::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use logd_proto::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use logd_proto::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};

use crate::admin::Admin;
use crate::cluster::{Purpose, max_version};
use crate::error::AdminError;

/// Kafka's code for the broker resource type.
const BROKER_RESOURCE: i8 = 4;
/// Kafka's codes for the operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The source of a config value, in descending order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    /// A dynamic config for this broker (`DYNAMIC_BROKER_CONFIG`).
    DynamicBroker,
    /// A cluster-wide dynamic config (`DYNAMIC_DEFAULT_BROKER_CONFIG`).
    DynamicDefaultBroker,
    /// The broker's startup configuration (`STATIC_BROKER_CONFIG`).
    StaticBroker,
    /// The built-in default (`DEFAULT_CONFIG`).
    Default,
    /// Another Kafka config source, by its protocol code.
    Other(i8),
}

impl ConfigSource {
    /// Kafka's code for `DEFAULT_CONFIG`.
    pub(crate) const DEFAULT: i8 = 5;

    pub(crate) fn from_code(code: i8) -> ConfigSource {
        match code {
            2 => ConfigSource::DynamicBroker,
            3 => ConfigSource::DynamicDefaultBroker,
            4 => ConfigSource::StaticBroker,
            ConfigSource::DEFAULT => ConfigSource::Default,
            other => ConfigSource::Other(other),
        }
    }
}

/// When a change to the config takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigUpdateMode {
    /// Immediately: the config is dynamic.
    Dynamic,
    /// After a broker restart.
    RequiresRestart,
    /// Never: the value is fixed.
    Fixed,
}

/// logd ends the documentation of a config that can never change with this sentence. Kafka's
/// protocol has only a read-only flag.
const FIXED_SUFFIX: &str = "Cannot be changed.";

/// A per-broker or cluster-wide config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerConfigEntry {
    /// The Kafka config name, or logd's own name with the prefix `logd.`.
    pub name: String,
    /// The effective value; `None` if the broker does not reveal it.
    pub value: Option<String>,
    /// The source of the value.
    pub source: ConfigSource,
    /// When a change to the config takes effect.
    pub update_mode: ConfigUpdateMode,
    /// The config's description.
    pub documentation: Option<String>,
}

impl BrokerConfigEntry {
    fn from_response(entry: DescribeConfigsResourceResult) -> BrokerConfigEntry {
        let documentation = entry.documentation.map(|text| text.into_string());
        let fixed = documentation
            .as_ref()
            .is_some_and(|d| d.ends_with(FIXED_SUFFIX));
        BrokerConfigEntry {
            name: entry.name.into_string(),
            value: entry.value.map(|value| value.into_string()),
            source: ConfigSource::from_code(entry.config_source),
            update_mode: match (entry.read_only, fixed) {
                (false, _) => ConfigUpdateMode::Dynamic,
                (true, false) => ConfigUpdateMode::RequiresRestart,
                (true, true) => ConfigUpdateMode::Fixed,
            },
            documentation,
        }
    }
}

fn subject(node: Option<i32>) -> String {
    node.map_or_else(|| "all brokers".to_owned(), |id| format!("broker {id}"))
}

/// The resource's name; empty for all brokers.
fn name(node: Option<i32>) -> String {
    node.map_or_else(String::new, |id| id.to_string())
}

impl Admin {
    /// Describes all configs of a broker, sorted by name. With `None`, describes the cluster-wide dynamic configs.
    ///
    /// # Errors
    /// Fails if the broker does not respond or rejects the request.
    pub async fn describe_broker_configs(
        &self,
        node: Option<i32>,
    ) -> Result<Vec<BrokerConfigEntry>, AdminError> {
        self.describe_cluster().await?;
        let describe = || self.describe_broker_configs_once(node, None);
        self.cluster.retrying(describe).await
    }

    /// Describes one config of a broker. Returns `None` if the broker has no config of that name.
    ///
    /// # Errors
    /// Fails if the broker does not respond, or with its error code and message.
    pub async fn describe_broker_config(
        &self,
        node: i32,
        name: &str,
    ) -> Result<Option<BrokerConfigEntry>, AdminError> {
        self.describe_cluster().await?;
        let describe = || self.describe_broker_configs_once(Some(node), Some(name));
        let found = self.cluster.retrying(describe).await?;
        Ok(found.into_iter().find(|setting| setting.name == name))
    }

    async fn describe_broker_configs_once(
        &self,
        node: Option<i32>,
        key: Option<&str>,
    ) -> Result<Vec<BrokerConfigEntry>, AdminError> {
        let resource = message!(DescribeConfigsResource {
            resource_type: BROKER_RESOURCE,
            resource_name: name(node).into(),
            configuration_keys: key.map(|key| vec![key.into()]),
        });
        let request = message!(DescribeConfigsRequest {
            resources: vec![resource],
            include_documentation: true,
        });
        let mut response = match node {
            None => self.cluster.call_any(&request, max_version::NEWEST).await?,
            Some(id) => {
                let connection = self.cluster.connection(id, Purpose::General).await?;
                let timeout = self.cluster.settings.request_timeout;
                connection
                    .call(&request, max_version::NEWEST, timeout)
                    .await?
            }
        };
        let subject = subject(node);
        let Some(result) = response.results.pop() else {
            return Err(AdminError::Missing { subject });
        };
        AdminError::check(&subject, result.error_code, result.error_message.as_deref())?;
        let mut all: Vec<_> = result
            .configs
            .into_iter()
            .map(BrokerConfigEntry::from_response)
            .collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    /// Atomically sets the dynamic configs that are `Some` and deletes those that are `None`, for one broker or
    /// cluster-wide. With `validate_only`, nothing is applied.
    ///
    /// # Errors
    /// Returns the broker's error code and message.
    pub async fn alter_broker_configs(
        &self,
        node: Option<i32>,
        changes: &BTreeMap<String, Option<String>>,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let name = name(node);
        let alter = || async {
            let pending = self.alter_configs_once(BROKER_RESOURCE, &name, changes, validate_only);
            let response = pending.await?;
            let subject = format!("settings of {}", subject(node));
            let Some(result) = response else {
                return Err(AdminError::Missing { subject });
            };
            AdminError::check(&subject, result.error_code, result.error_message.as_deref())
        };
        self.cluster.retrying(alter).await
    }

    /// Sends one IncrementalAlterConfigs request for any resource type, and returns that resource's
    /// result.
    pub(crate) async fn alter_configs_once(
        &self,
        kind: i8,
        name: &str,
        changes: &BTreeMap<String, Option<String>>,
        validate_only: bool,
    ) -> Result<Option<AlterConfigsResourceResponse>, AdminError> {
        let configs = changes.iter().map(|(name, value)| {
            message!(AlterableConfig {
                name: name.as_str().into(),
                config_operation: if value.is_some() { SET } else { DELETE },
                value: value.as_deref().map(Into::into),
            })
        });
        let resource = message!(AlterConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
            configs: configs.collect(),
        });
        let request = message!(IncrementalAlterConfigsRequest {
            resources: vec![resource],
            validate_only,
        });
        let mut response = self.cluster.call_any(&request, max_version::NEWEST).await?;
        Ok(response.responses.pop())
    }
}
