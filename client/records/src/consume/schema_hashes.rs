//! Computes the schema hashes of records that a dump stores as bytes, so that a restore can check
//! that their schema IDs still mean the same schemas.
//!
//! A dump does not depend on the registry: a record whose schema cannot be read has no hash.

use std::collections::BTreeMap;
use std::sync::Arc;

use logctl_common::context::Context;
use logctl_common::registry::RegistryOptions;
use logd_client_core::ConsumedRecord;
use logd_schemas::Registry;

use super::decoding::{DecodeOutcome, DecodeOutcomes};
use crate::schemas::{Part, schema_hash};

/// Binary data can look like a prefix, with another ID in each record.
const UNKNOWN_IDS_MAX: usize = 100;

pub struct SchemaHashes<'a> {
    context: &'a Context,
    /// The brokers' own registry, discovered for the first record with a prefix. The inner value is
    /// `None` if there is none, or it has failed.
    registry: Option<Option<Registry>>,
    subjects: BTreeMap<(Arc<str>, Part), SubjectIds>,
}

#[derive(Default)]
struct SubjectIds {
    hashes: BTreeMap<u32, Option<Arc<str>>>,
    unknown: usize,
}

impl<'a> SchemaHashes<'a> {
    pub fn new(context: &'a Context) -> Self {
        SchemaHashes {
            context,
            registry: None,
            subjects: BTreeMap::new(),
        }
    }

    pub async fn for_record(&mut self, record: &ConsumedRecord) -> DecodeOutcomes {
        let mut outcomes = DecodeOutcomes::default();
        for (part, bytes, outcome) in [
            (Part::Key, &record.key, &mut outcomes.key),
            (Part::Value, &record.value, &mut outcomes.value),
        ] {
            if let Some(id) = bytes.as_deref().and_then(logd_schemas::schema_id)
                && let Some(schema_hash) = self.hash(&record.topic, part, id).await
            {
                *outcome = DecodeOutcome::Encoded { schema_hash };
            }
        }
        outcomes
    }

    async fn hash(&mut self, topic: &Arc<str>, part: Part, id: u32) -> Option<Arc<str>> {
        let ids = self.subjects.entry((topic.clone(), part)).or_default();
        if let Some(known) = ids.hashes.get(&id) {
            return known.clone();
        }
        if self.registry.is_none() {
            let settings = Box::pin(RegistryOptions::default().settings(self.context)).await;
            self.registry = Some(settings.ok().and_then(|it| Registry::new(it).ok()));
        }
        let registry = self.registry.as_ref()?.as_ref();
        let registry = registry.filter(|_| ids.unknown < UNKNOWN_IDS_MAX)?;
        let hash = match schema_hash(registry, id, &part.subject(topic)).await {
            Ok(hash) => Some(Arc::from(hash)),
            Err(error) if error.concerns_one_schema() => None,
            Err(error) => {
                self.context.out.warn(&format!(
                    "records are printed without the hashes of their schemas: {error}"
                ));
                self.registry = Some(None);
                None
            }
        };
        ids.unknown += usize::from(hash.is_none());
        ids.hashes.insert(id, hash.clone());
        hash
    }
}
