//! Recognizes the client libraries that need a response of their own, by their ApiVersions request.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientSoftware {
    FranzGo,
    Librdkafka,
    Other,
}

impl ClientSoftware {
    /// Bindings of librdkafka use their own name, and mostly add librdkafka's to the version.
    pub fn of(name: &str, version: &str) -> Self {
        let is_binding = name.starts_with("confluent-kafka") || version.contains("rdkafka");
        match name {
            "kgo" => Self::FranzGo,
            _ if is_binding || name.contains("rdkafka") => Self::Librdkafka,
            _ => Self::Other,
        }
    }

    pub fn is_franz_go(self) -> bool {
        self == Self::FranzGo
    }
}

#[cfg(test)]
mod tests {
    use super::ClientSoftware::{self, FranzGo, Librdkafka, Other};

    #[test]
    fn librdkafka_is_recognized_behind_its_bindings() {
        for (name, version, expected) in [
            ("librdkafka", "2.12.1", Librdkafka),
            ("confluent-kafka-go", "2.12.0", Librdkafka),
            ("a-binding", "1.0-librdkafka-v2.8.0", Librdkafka),
            ("kgo", "v1.20.0", FranzGo),
            ("sarama", "v1.46.0", Other),
            ("", "", Other),
        ] {
            assert_eq!(ClientSoftware::of(name, version), expected, "{name}");
        }
    }
}
