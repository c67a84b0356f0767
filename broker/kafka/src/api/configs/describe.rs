//! DescribeConfigs: every configuration of a topic, of this broker or of a group, with the values
//! that would apply without it.

use super::super::metadata::is_legal_topic_name;
use super::super::{RequestContext, Services, errors};
use super::{BROKER, GROUP, TOPIC, acl_resource, kind_code, parse_broker_id, source_code};
use logd_base::access::{Kind, Operation};
use logd_base::config::group as group_config;
use logd_base::config::start::{Config, TlsMode};
use logd_base::config::topic::{ConfigEntry, Layer};
use logd_proto::messages::describe_configs_request::DescribeConfigsResource;
use logd_proto::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use logd_proto::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use logd_proto::{StrBytes, message};
use std::collections::BTreeMap;

/// From this version on, responses include each config's type and documentation.
const CONFIG_TYPE_SINCE: i16 = 3;

/// The config from which logctl discovers the admin API.
const ADMIN_ADDRESS: &str = "logd.operators.address";

/// Like the addresses in Metadata, it needs no permission: its users may have none outside the tree.
const ZOOKEEPER_ADDRESS: &str = "logd.zookeeper.address";

/// Needs no permission either: its users may have none outside buckets.
const S3_ENDPOINT: &str = "logd.s3.endpoint";

/// The same applies to the users of subjects.
const SCHEMA_REGISTRY_URL: &str = "logd.schema.registry.url";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DescribeConfigsError {
    #[error("this needs DescribeConfigs on it, which you do not have")]
    Denied(Kind),
    #[error("there is no such topic")]
    UnknownTopic,
    #[error("a topic cannot have this name")]
    InvalidTopic,
    #[error("this is broker {me}, which shows its own settings only, not those of {requested:?}")]
    OtherBroker { requested: String, me: i32 },
    #[error(
        "topics (2), brokers (4) and groups (32) have configurations, resources of type {0} do not"
    )]
    UnknownType(i8),
    #[error("the group has no name")]
    EmptyGroupName,
}

/// The optional parts of each config entry that the request asks for.
#[derive(Clone, Copy)]
struct Detail {
    synonyms: bool,
    documentation: bool,
}

pub fn describe(
    services: &Services,
    context: &RequestContext,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let detail = Detail {
        synonyms: request.include_synonyms,
        documentation: request.include_documentation && context.version >= CONFIG_TYPE_SINCE,
    };
    let results = request.resources.iter().map(|resource| {
        let (kind, name) = (resource.resource_type, &resource.resource_name);
        let needed = acl_resource(kind, name);
        // Describe on the cluster authorizes the admin API, which lists this address for every broker.
        let allowed = match only_broker_key(resource) {
            Some(ZOOKEEPER_ADDRESS | S3_ENDPOINT | SCHEMA_REGISTRY_URL) => true,
            Some(ADMIN_ADDRESS) => services.may_by_any(
                context,
                &[
                    (Operation::DescribeConfigs, needed),
                    (Operation::Describe, needed),
                ],
            ),
            _ => services.may(context, Operation::DescribeConfigs, needed),
        };
        let found = match allowed {
            true => find(services, kind, name),
            false => Err(DescribeConfigsError::Denied(needed.kind)),
        };
        result(resource, found, detail)
    });
    message!(DescribeConfigsResponse {
        results: results.collect()
    })
}

/// The key, if the request asks for one config of a broker and nothing else.
fn only_broker_key(resource: &DescribeConfigsResource) -> Option<&str> {
    match resource.configuration_keys.as_deref() {
        Some([key]) if resource.resource_type == BROKER => Some(key.as_str()),
        _ => None,
    }
}

/// The broker's description of itself. It dates from the start, but the scheme of its URLs follows `tls.mode`.
fn identity(services: &Services, config: &Config) -> Vec<ConfigEntry> {
    // Both listeners have the same TLS mode.
    let listener = config
        .s3
        .listener
        .as_ref()
        .or(config.schema_registry.listener.as_ref());
    let scheme = match listener.map(|l| l.terms.tls) {
        Some(TlsMode::Optional | TlsMode::On) => "https",
        Some(TlsMode::Off) | None => "http",
    };
    let mut entries = services.identity.config_entries.to_vec();
    let endpoint = entries
        .iter_mut()
        .filter(|entry| entry.name == S3_ENDPOINT || entry.name == SCHEMA_REGISTRY_URL);
    for layer in endpoint.flat_map(|entry| &mut entry.layers) {
        if let Some((_, address)) = layer.value.split_once("://") {
            layer.value = format!("{scheme}://{address}");
        }
    }
    entries
}

fn find(
    services: &Services,
    kind: i8,
    name: &str,
) -> Result<Vec<ConfigEntry>, DescribeConfigsError> {
    let me = services.cluster.node_id();
    match kind {
        TOPIC if !is_legal_topic_name(name) => Err(DescribeConfigsError::InvalidTopic),
        TOPIC => {
            let view = services.cluster.view();
            let topic = view.topic(name);
            let topic = topic.ok_or(DescribeConfigsError::UnknownTopic)?;
            let effective = topic.config.over(&services.settings.snapshot().topics);
            Ok(effective.described())
        }
        BROKER => match parse_broker_id(name) {
            Ok(None) => Ok(services
                .settings
                .snapshot()
                .described_for_all(services.cluster.topics.size())),
            Ok(Some(id)) if id == me => {
                let now = services.settings.snapshot();
                Ok(now.described(
                    &identity(services, &now.config),
                    services.cluster.topics.size(),
                ))
            }
            Ok(Some(_)) | Err(_) => Err(DescribeConfigsError::OtherBroker {
                requested: name.to_owned(),
                me,
            }),
        },
        GROUP if name.is_empty() => Err(DescribeConfigsError::EmptyGroupName),
        // Groups that do not exist are described too: a group can have settings before it has
        // members.
        GROUP => {
            let view = services.cluster.view();
            let nothing = BTreeMap::new();
            let set = view.groups.get(name).unwrap_or(&nothing);
            Ok(group_config::described(
                set,
                &services.settings.snapshot().config.group_defaults(),
            ))
        }
        other => Err(DescribeConfigsError::UnknownType(other)),
    }
}

fn result(
    resource: &DescribeConfigsResource,
    found: Result<Vec<ConfigEntry>, DescribeConfigsError>,
    detail: Detail,
) -> DescribeConfigsResult {
    let (code, why, configs) = match found {
        Ok(all) => {
            let requested = all.iter().filter(|d| is_requested(resource, &d.name));
            let shown = requested.map(|d| encode_entry(d, detail)).collect();
            (0, None, shown)
        }
        Err(error) => {
            let code = errors::to_wire(errors::describe_configs(&error));
            (code, Some(error.to_string().into()), Vec::new())
        }
    };
    message!(DescribeConfigsResult {
        error_code: code,
        error_message: why,
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        configs,
    })
}

/// A request that names no keys asks for all.
fn is_requested(resource: &DescribeConfigsResource, name: &str) -> bool {
    match &resource.configuration_keys {
        None => true,
        Some(keys) => keys.is_empty() || keys.iter().any(|key| key.as_str() == name),
    }
}

fn encode_entry(described: &ConfigEntry, detail: Detail) -> DescribeConfigsResourceResult {
    let layers = described.layers.iter().filter(|_| detail.synonyms);
    message!(DescribeConfigsResourceResult {
        name: described.name.as_str().into(),
        value: Some(described.value().into()),
        read_only: described.read_only,
        config_source: source_code(described.source()),
        synonyms: layers.map(synonym).collect(),
        config_type: kind_code(described.kind),
        documentation: detail
            .documentation
            .then(|| StrBytes::from(described.documentation.as_str())),
    })
}

fn synonym(layer: &Layer) -> DescribeConfigsSynonym {
    message!(DescribeConfigsSynonym {
        name: layer.name.as_str().into(),
        value: Some(layer.value.as_str().into()),
        source: source_code(layer.source),
    })
}
