//! `[schema_registry]`: the built-in schema registry.

use super::listener::ListenerConfig;
use crate::config::convert::host_port;
use crate::config::error::ConfigError;
use crate::config::setting::settings;

settings! {
    [schema_registry] RawSchemaRegistry => SchemaRegistryConfig {
        /// `None` without `listen`.
        listener: Option<ListenerConfig>,
    };

    /// Bind address of the schema registry, usually on port 8081; empty: disabled.
    listen: String = "" => ();

    /// HOST:PORT for `logctl`; empty: the bound address, or for 0.0.0.0 usually Kafka's host.
    advertise: String = "" => (advertise: Option<(String, u16)> = advertise);
}

fn advertise(text: &str) -> Result<Option<(String, u16)>, ConfigError> {
    let address = (!text.is_empty()).then(|| host_port("schema_registry.advertise", text));
    address.transpose()
}
