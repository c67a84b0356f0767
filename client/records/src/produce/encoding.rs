//! Encodes the JSON of keys and values with their schemas.

use std::fmt::Display;
use std::path::Path;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::registry::{RegistryOptions, failure};
use logd_schemas::limits::VALIDATION_TIME_MAX;
use logd_schemas::{AvroJson, Encoder, Format, Registry, Rejection, Schema};
use serde::de::IgnoredAny;

use crate::schemas::{HEADING, Part, SchemaOptions};

const SKIP_VALIDATION: &str = "--no-schema-validation skips the validation";

#[derive(Debug, Args)]
#[command(next_help_heading = HEADING)]
pub(super) struct EncodingOptions {
    #[command(flatten)]
    schemas: SchemaOptions,
    /// Encode keys with this subject of the registry
    #[arg(
        long,
        value_name = "SUBJECT",
        requires = "schema_registry",
        conflicts_with = "key_schema"
    )]
    pub key_subject: Option<String>,
    /// Encode values with this subject of the registry [default: TOPIC-value]
    #[arg(
        long,
        value_name = "SUBJECT",
        requires = "schema_registry",
        conflicts_with = "value_schema"
    )]
    value_subject: Option<String>,
    /// Version of the keys' subject [default: the latest]
    #[arg(
        long,
        value_name = "N",
        requires = "key_subject",
        conflicts_with = "key_schema"
    )]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    pub key_subject_version: Option<u32>,
    /// Version of the values' subject [default: the latest]
    #[arg(
        long,
        value_name = "N",
        requires = "value_subject",
        conflicts_with = "value_schema"
    )]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    value_subject_version: Option<u32>,
    /// Accept any JSON for a JSON Schema, without validating it
    #[arg(long)]
    no_schema_validation: bool,
    /// Encode records although their subject has rules, such as encryption, which only a serializer applies
    #[arg(long, requires = "schema_registry")]
    ignore_schema_rules: bool,
    /// How Avro is written as JSON: logctl as `consume` prints it, or standard as in Avro's specification [default:
    /// logctl, but input that is another value in the standard encoding is refused]
    #[arg(long, value_enum, value_name = "FORM")]
    avro_json: Option<AvroJsonName>,
    /// Store keys without a schema ID, although the subject TOPIC-key exists
    #[arg(long, conflicts_with = "key_subject")]
    pub raw_key: bool,
    /// Store values without a schema ID, although the subject TOPIC-value exists
    #[arg(long, conflicts_with = "value_subject")]
    pub raw_value: bool,
    /// With --input-format json, store records although their schema IDs mean other schemas in this registry, or none
    #[arg(long)]
    pub accept_other_schemas: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum AvroJsonName {
    Logctl,
    Standard,
}

impl EncodingOptions {
    pub fn registry(&self) -> &RegistryOptions {
        &self.schemas.registry
    }
}

/// Without a schema, a key or value stays as it is.
#[derive(Default)]
pub(super) struct Encoders {
    pub key: Option<Encoder>,
    pub value: Option<Encoder>,
    /// The registry of `--schema-registry`.
    pub registry: Option<Registry>,
    pub avro_json: Option<AvroJson>,
}

/// The options for either keys or values.
struct PartOptions<'a> {
    name: &'static str,
    file: Option<&'a Path>,
    subject: Option<&'a str>,
    version: Option<u32>,
    message: Option<&'a str>,
}

impl Encoders {
    pub async fn load(
        context: &Context,
        options: &EncodingOptions,
        topic: &str,
        is_tombstone: bool,
    ) -> Result<Encoders, Failure> {
        let schemas = &options.schemas;
        let registry = schemas.registry(context).await?;
        let key = PartOptions {
            name: "key",
            file: schemas.key_schema.as_deref(),
            subject: options.key_subject.as_deref(),
            version: options.key_subject_version,
            message: schemas.key_message.as_deref(),
        };
        let mut value = PartOptions {
            name: "value",
            file: schemas.value_schema.as_deref(),
            subject: options.value_subject.as_deref(),
            version: options.value_subject_version,
            message: schemas.value_message.as_deref(),
        };
        if is_tombstone && registry.is_some() && key.subject.is_none() && !options.raw_key {
            let failure =
                Failure::usage("--tombstone with --schema-registry requires --key-subject");
            return Err(failure.hint("if the topic's keys have no schema, omit --schema-registry"));
        }
        let default_subject = format!("{topic}-value");
        let encodes_values = !options.raw_value && !is_tombstone;
        if registry.is_some() && key.subject.is_none() && value.subject.is_none() && encodes_values
        {
            if value.file.is_some() {
                return Err(Failure::usage(
                    "--schema-registry with --value-schema requires --key-subject",
                ));
            }
            value.subject = Some(&default_subject);
        }
        if let Some(registry) = &registry
            && value.subject.is_none()
            && value.file.is_none()
            && encodes_values
        {
            match registry.has_subject(&default_subject).await.map_err(failure)? {
                true => value.subject = Some(&default_subject),
                false => context.out.warn(&format!(
                    "the registry has no subject {default_subject:?}, so values are stored as they are\n  \
                     hint: pass --value-subject if they have a schema"
                )),
            }
        }
        let encoders = Encoders {
            key: key.encoder(registry.as_ref(), options).await?,
            value: value.encoder(registry.as_ref(), options).await?,
            registry,
            avro_json: options.avro_json.map(|name| match name {
                AvroJsonName::Logctl => AvroJson::Logctl,
                AvroJsonName::Standard => AvroJson::Standard,
            }),
        };
        if encoders.avro_json.is_some() && encoders.is_empty() {
            return Err(Failure::usage(
                "--avro-json requires a schema from --schema-registry, --key-schema or --value-schema",
            ));
        }
        Ok(encoders)
    }

    pub fn for_part(&self, part: Part) -> Option<&Encoder> {
        match part {
            Part::Key => self.key.as_ref(),
            Part::Value => self.value.as_ref(),
        }
    }

    /// Whether a line can turn out to be in Avro's standard encoding, although earlier lines were
    /// accepted.
    pub fn may_need_avro_json(&self) -> bool {
        let mut encoders = self.key.iter().chain(&self.value);
        self.avro_json.is_none() && encoders.any(Encoder::has_avro_bytes)
    }

    pub fn has_timed_out(&self) -> bool {
        self.key
            .iter()
            .chain(&self.value)
            .any(Encoder::has_timed_out)
    }

    /// Fails after a validation has exceeded its time, because only the end of the process stops it.
    pub fn check_time(&self, origin: &dyn Display) -> Result<(), Failure> {
        if self.has_timed_out() {
            let message = format!(
                "validating {origin} takes more than {} seconds; it and the remaining input were not stored",
                VALIDATION_TIME_MAX.as_secs()
            );
            return Err(Failure::new(Exit::Failed, message).hint(SKIP_VALIDATION));
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.key.is_none() && self.value.is_none()
    }
}

impl PartOptions<'_> {
    async fn encoder(
        &self,
        registry: Option<&Registry>,
        options: &EncodingOptions,
    ) -> Result<Option<Encoder>, Failure> {
        let schema = match (self.file, registry.zip(self.subject)) {
            (Some(file), _) => Schema::read(file).map_err(failure)?,
            (None, Some((registry, subject))) => {
                let found = registry.subject_with_rules(subject, self.version).await;
                let (schema, has_rules) = found.map_err(failure)?;
                if has_rules && !options.ignore_schema_rules {
                    let message = format!(
                        "the subject {subject:?} has rules, such as encryption, which only a serializer applies"
                    );
                    return Err(Failure::new(Exit::Failed, message)
                        .hint("--ignore-schema-rules stores the records without applying them"));
                }
                schema
            }
            (None, None) if self.message.is_some() => {
                let name = self.name;
                return Err(Failure::usage(format!(
                    "--{name}-message requires --{name}-subject or --{name}-schema"
                )));
            }
            (None, None) => return Ok(None),
        };
        match Encoder::with_validation(&schema, self.message, !options.no_schema_validation) {
            Ok(encoder) => Ok(Some(encoder)),
            Err(error) if schema.format == Format::JsonSchema && self.message.is_none() => {
                Err(failure(error).hint(SKIP_VALIDATION))
            }
            Err(error) => Err(failure(error)),
        }
    }
}

/// Null stays null. The error message is written to follow "the key" or "the value".
pub(super) fn encode(
    encoder: Option<&Encoder>,
    json: Option<Bytes>,
    form: Option<AvroJson>,
) -> Result<Option<Bytes>, Rejection> {
    match (encoder, json) {
        (Some(encoder), Some(json)) => match encoder.encode_as(&json, form) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(why)
                if encoder.validates() && serde_json::from_slice::<IgnoredAny>(&json).is_ok() =>
            {
                Err(format!("{}; {SKIP_VALIDATION}", why.reason).into())
            }
            Err(why) => Err(why),
        },
        (_, unchanged) => Ok(unchanged),
    }
}
