//! Describes and alters the configurations of topics, brokers and groups.
//!
//! Any broker can alter all of them, and can describe topics and groups. Only a broker itself can
//! describe its own settings, because only it knows its static configuration. The cluster-wide
//! broker settings are the resource with an empty name, which any broker can describe. The settings
//! are declared in `config`.

mod alter;
mod describe;
mod list;

pub use alter::{AlterConfigsError, incremental, replace};
pub use describe::{DescribeConfigsError, describe};
pub use list::list;

use logd_base::access::Resource;
use logd_base::config::topic::{ConfigEntry, Kind, Source};
use logd_proto::messages::create_topics_response::CreatableTopicConfigs;
use logd_proto::{StrBytes, message};

/// Kafka's codes for config resource types.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

/// The ACL resource that protects a config resource. Anything but a topic or a group belongs to the
/// cluster.
fn acl_resource(kind: i8, name: &str) -> Resource<'_> {
    match kind {
        TOPIC => Resource::topic(name),
        GROUP => Resource::group(name),
        _ => Resource::CLUSTER,
    }
}

/// Parses the name of a broker resource. An empty name means all brokers, and gives `None`.
///
/// # Errors
/// The name, if it is neither empty nor a number.
fn parse_broker_id(name: &str) -> Result<Option<i32>, String> {
    match name.parse::<i32>() {
        _ if name.is_empty() => Ok(None),
        Ok(id) => Ok(Some(id)),
        Err(_) => Err(name.to_owned()),
    }
}

fn source_code(source: Source) -> i8 {
    match source {
        Source::Topic => 1,
        Source::BrokerNow => 2,
        Source::AllBrokersNow => 3,
        Source::Broker => 4,
        Source::Default => 5,
        Source::Group => 8,
    }
}

fn kind_code(kind: Kind) -> i8 {
    match kind {
        Kind::Boolean => 1,
        Kind::String => 2,
        Kind::Int => 3,
        Kind::Short => 4,
        Kind::Long => 5,
        Kind::Double => 6,
        Kind::List => 7,
    }
}

/// Encodes a config entry for a CreateTopics response.
pub(super) fn to_creatable_config(described: &ConfigEntry) -> CreatableTopicConfigs {
    message!(CreatableTopicConfigs {
        name: described.name.as_str().into(),
        value: Some(StrBytes::from(described.value())),
        read_only: described.read_only,
        config_source: source_code(described.source()),
    })
}
