//! The options that say where schemas come from, for `consume`, `tail` and `produce`.

use std::path::PathBuf;

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logd_schemas::{Credentials, Error, Registry, RegistrySettings};

pub(crate) const HEADING: &str = "Schemas";

#[derive(Debug, Args)]
#[command(next_help_heading = HEADING)]
pub(crate) struct SchemaOptions {
    /// Convert between JSON and Avro, Protobuf or JSON Schema records with this schema registry (schema.registry.url)
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
    /// User name for the registry's basic authentication
    #[arg(long, value_name = "NAME", requires_all = ["schema_registry", "schema_registry_password_file"])]
    schema_registry_user: Option<String>,
    /// File whose first line is that user's password
    #[arg(long, value_name = "FILE", requires = "schema_registry_user")]
    schema_registry_password_file: Option<PathBuf>,
    /// File whose first line is a bearer token for the registry; it is read again for each request
    #[arg(
        long,
        value_name = "FILE",
        requires = "schema_registry",
        conflicts_with = "schema_registry_user"
    )]
    schema_registry_token_file: Option<PathBuf>,
    /// CA certificates for the registry, or a directory that also has a client certificate, as for --tls [default: the
    /// system's]
    #[arg(long, value_name = "PATH", requires = "schema_registry")]
    schema_registry_tls: Option<PathBuf>,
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
    pub fn registry(&self, context: &Context) -> Result<Option<Registry>, Failure> {
        let Some(url) = self.schema_registry.clone() else {
            return Ok(None);
        };
        let user = self.schema_registry_user.clone();
        let (password_file, token_file) = (
            self.schema_registry_password_file.clone(),
            self.schema_registry_token_file.clone(),
        );
        let registry = Registry::new(RegistrySettings {
            url,
            credentials: Credentials::select(user.zip(password_file), token_file),
            tls: self.schema_registry_tls.clone(),
            allow_cleartext: context.access.allows_cleartext,
            timeout: context.timeout(),
        });
        match registry {
            Ok(registry) => Ok(Some(registry)),
            Err(error) => Err(Failure::usage(error.to_string())),
        }
    }
}

pub(crate) fn failure(error: Error) -> Failure {
    match error {
        Error::Unreachable(message) => Failure::new(Exit::Unreachable, message)
            .hint("check that the registry is running and that --schema-registry has its URL"),
        Error::Refused(message) | Error::Forbidden(message) => Failure::new(Exit::Failed, message)
            .hint("--help lists the --schema-registry-* options for credentials and certificates"),
        Error::NotFound(message) => Failure::not_found(message),
        Error::Invalid(message) => Failure::new(Exit::Failed, message),
    }
}
