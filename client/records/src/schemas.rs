//! The options that say where schemas come from, for `consume`, `tail` and `produce`, and the hash by which a dump
//! names a schema.

use std::path::PathBuf;

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::Failure;
use logctl_common::registry::RegistryOptions;
use logd_schemas::{Error, Registry, evolution};

use crate::etag::Md5;

pub(crate) const HEADING: &str = "Schemas";

#[derive(Debug, Args)]
#[command(next_help_heading = HEADING)]
pub(crate) struct SchemaOptions {
    #[command(flatten)]
    pub registry: RegistryOptions,
    /// Use this .avsc, .proto or .json file for keys, instead of a registry
    #[arg(long, value_name = "FILE")]
    pub key_schema: Option<PathBuf>,
    /// Use this .avsc, .proto or .json file for values, instead of a registry
    #[arg(long, value_name = "FILE")]
    pub value_schema: Option<PathBuf>,
    /// Protobuf message of keys [default: the one that a record names, or the schema's first]
    #[arg(long, value_name = "NAME")]
    pub key_message: Option<String>,
    /// Protobuf message of values [default: the one that a record names, or the schema's first]
    #[arg(long, value_name = "NAME")]
    pub value_message: Option<String>,
}

impl SchemaOptions {
    pub async fn registry(&self, context: &Context) -> Result<Option<Registry>, Failure> {
        if !self.registry.is_given() {
            return Ok(None);
        }
        match Registry::new(self.registry.settings(context).await?) {
            Ok(registry) => Ok(Some(registry)),
            Err(error) => Err(Failure::usage(error.to_string())),
        }
    }
}

/// The key or the value of a record. Each has its own subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Key,
    Value,
}

impl Part {
    pub fn name(self) -> &'static str {
        match self {
            Part::Key => "key",
            Part::Value => "value",
        }
    }

    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

/// Equal in all registries that have the same schema under this ID. Dumps store it, so it must not change.
pub(crate) async fn schema_hash(
    registry: &Registry,
    id: u32,
    subject: &str,
) -> Result<String, Error> {
    let identity = evolution::identity(&registry.schema(id, subject).await?)?;
    let digest = Md5::digest(identity.as_bytes());
    Ok(format!("{:032x}", u128::from_be_bytes(digest)))
}
