//! Decodes the keys and values of consumed records with their schemas.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use logctl_common::context::Context;
use logctl_common::failure::Failure;
use logctl_common::output::OutputWriter;
use logctl_common::registry::failure;
use logd_client_core::ConsumedRecord;
use logd_schemas::{Decoded, Decoder, Error, Format, Registry, Schema};

use crate::schemas::SchemaOptions;

/// Limited, because every record of a topic can fail in the same way.
const WARNINGS_MAX: u64 = 10;

const NO_PREFIX: &str = "it does not start with a schema registry's prefix";

/// The result of decoding a key or value.
#[derive(Debug, Default)]
pub enum DecodeOutcome {
    #[default]
    Unchanged,
    /// It is unchanged, and its prefix names this schema.
    Encoded { schema_hash: Arc<str> },
    /// It has been replaced with JSON.
    Decoded {
        format: Format,
        schema_id: Option<u32>,
    },
    /// It is unchanged, for this reason.
    Failed(String),
}

#[derive(Debug, Default)]
pub struct DecodeOutcomes {
    pub key: DecodeOutcome,
    pub value: DecodeOutcome,
}

pub struct RecordDecoder {
    registry: Option<Registry>,
    key_file: Option<Decoder>,
    value_file: Option<Decoder>,
    failures: u64,
    out: OutputWriter,
}

impl RecordDecoder {
    /// `None` if the options name no schema.
    pub async fn new(
        context: &Context,
        options: &SchemaOptions,
    ) -> Result<Option<RecordDecoder>, Failure> {
        let SchemaOptions {
            key_schema,
            value_schema,
            key_message,
            value_message,
            ..
        } = options;
        let decoding = RecordDecoder {
            registry: options.registry(context).await?,
            key_file: from_file("key", key_schema.as_deref(), key_message.as_deref())?,
            value_file: from_file("value", value_schema.as_deref(), value_message.as_deref())?,
            failures: 0,
            out: context.out,
        };
        let is_used = decoding.registry.is_some() || key_schema.is_some() || value_schema.is_some();
        Ok(is_used.then_some(decoding))
    }

    /// Replaces the key and the value with their JSON. Fails only if the registry does.
    pub async fn decode(&mut self, record: &mut ConsumedRecord) -> Result<DecodeOutcomes, Failure> {
        let key = match self.has_encoded_key(record).await {
            Ok(true) => {
                let subject = format!("{}-key", record.topic);
                self.decode_part(self.key_file.as_ref(), &subject, &mut record.key)
                    .await?
            }
            // Plain keys are common beside encoded values, so they need no explanation.
            Ok(false) => DecodeOutcome::Unchanged,
            Err(error) if error.concerns_one_schema() => DecodeOutcome::Failed(error.to_string()),
            Err(error) => return Err(failure(error)),
        };
        let subject = format!("{}-value", record.topic);
        let value = self
            .decode_part(self.value_file.as_ref(), &subject, &mut record.value)
            .await?;
        let outcomes = DecodeOutcomes { key, value };
        self.report(record, "key", &outcomes.key);
        self.report(record, "value", &outcomes.value);
        Ok(outcomes)
    }

    async fn has_encoded_key(&self, record: &ConsumedRecord) -> Result<bool, Error> {
        let (None, Some(registry), Some(key)) = (&self.key_file, &self.registry, &record.key)
        else {
            return Ok(self.key_file.is_some());
        };
        let has_prefix = logd_schemas::schema_id(key).is_some();
        if !has_prefix || !logd_schemas::may_be_long(key) {
            return Ok(has_prefix);
        }
        let subject = format!("{}-key", record.topic);
        match registry.cached_subject(&subject) {
            Some(known) => known,
            None => registry.has_subject(&subject).await,
        }
    }

    async fn decode_part(
        &self,
        file: Option<&Decoder>,
        subject: &str,
        part: &mut Option<Bytes>,
    ) -> Result<DecodeOutcome, Failure> {
        let decoded = match (&part, file, &self.registry) {
            (Some(bytes), Some(decoder), _) => decoder.decode(bytes),
            (Some(bytes), None, Some(registry)) => with_registry(registry, subject, bytes).await?,
            _ => return Ok(DecodeOutcome::Unchanged),
        };
        Ok(decoded.map_or_else(DecodeOutcome::Failed, |decoded| {
            *part = Some(decoded.json.into());
            DecodeOutcome::Decoded {
                format: decoded.format,
                schema_id: decoded.schema_id,
            }
        }))
    }

    fn report(&mut self, record: &ConsumedRecord, part: &str, outcome: &DecodeOutcome) {
        let DecodeOutcome::Failed(reason) = outcome else {
            return;
        };
        self.failures += 1;
        if self.failures <= WARNINGS_MAX {
            let (topic, partition, offset) = (&record.topic, record.partition, record.offset);
            self.out.warn(&format!(
                "the {part} at offset {offset} of {topic}/{partition} is shown as bytes: {reason}"
            ));
        } else if self.failures == WARNINGS_MAX + 1 {
            self.out
                .warn("more records are shown as bytes; -o json has the reason for each");
        }
    }
}

fn from_file(
    part: &str,
    file: Option<&Path>,
    message: Option<&str>,
) -> Result<Option<Decoder>, Failure> {
    match (file, message) {
        (Some(file), _) => {
            let decoder = Schema::read(file).and_then(|schema| Decoder::new(&schema, message));
            decoder.map(Some).map_err(failure)
        }
        (None, Some(_)) => {
            let needs_file = Failure::usage(format!("--{part}-message requires --{part}-schema"));
            Err(needs_file.hint("with a registry, each record names its own message"))
        }
        (None, None) => Ok(None),
    }
}

/// The inner error concerns only these bytes.
async fn with_registry(
    registry: &Registry,
    subject: &str,
    bytes: &[u8],
) -> Result<Result<Decoded, String>, Failure> {
    let Some(id) = logd_schemas::schema_id(bytes) else {
        return Ok(Err(NO_PREFIX.to_owned()));
    };
    let decoder = match registry.cached(id, subject) {
        Some(known) => known,
        None => registry.decoder(id, subject).await,
    };
    match decoder {
        Ok(decoder) => Ok(decoder.decode(bytes)),
        Err(error) if error.concerns_one_schema() => Ok(Err(error.to_string())),
        Err(error) => Err(failure(error)),
    }
}
