//! `[compat]`: which parts of a Kafka broker's configuration apply.

use crate::config::setting::settings;

settings! {
    [compat] CompatConfig;

    /// Apply the KAFKA_* variables of the apache/kafka, Confluent and Bitnami images. While this is not
    /// set, such a variable about security, durability or retention stops the container image's start.
    kafka_environment: bool = false;

    /// A Kafka server.properties to apply; logd's own settings override it.
    server_properties: String = "";

    /// Set by the container image, so that Kafka's configuration overrides the image's default
    /// addresses.
    container_image: bool = false;
}
