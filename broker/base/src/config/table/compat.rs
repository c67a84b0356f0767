//! The rows of the section `compat`.

use super::row::{Applies, Row, row};
use crate::config::topic::Kind;

pub(super) const KAFKA_ENVIRONMENT: Row = row(
    "compat.kafka_environment",
    "logd.compat.kafka_environment",
    Kind::Boolean,
    Applies::AtRestart,
    "Apply the KAFKA_* variables of the apache/kafka, Confluent and Bitnami images.",
);

pub(super) const SERVER_PROPERTIES: Row = row(
    "compat.server_properties",
    "logd.compat.server_properties",
    Kind::String,
    Applies::AtRestart,
    "A Kafka server.properties to apply; logd's own settings override it.",
);

pub(super) const CONTAINER_IMAGE: Row = row(
    "compat.container_image",
    "logd.compat.container_image",
    Kind::Boolean,
    Applies::AtRestart,
    "Set by the container image, so that Kafka's configuration overrides the image's default addresses.",
);
