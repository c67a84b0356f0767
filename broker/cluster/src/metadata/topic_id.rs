//! Topic IDs as the metadata stores them.

use logd_proto::Uuid;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A topic id on the wire is 16 bytes; in the metadata log it is 32 hex digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicId(pub Uuid);

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", uuid::Uuid::from_bytes(self.0.to_bytes()).simple())
    }
}

impl Serialize for TopicId {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for TopicId {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = String::deserialize(d)?;
        let id = uuid::Uuid::try_parse(&text).map_err(serde::de::Error::custom)?;
        Ok(Self(Uuid::from_bytes(*id.as_bytes())))
    }
}
