//! Collects all that a schema refers to, directly or not. Pure: the caller looks the versions up.

use crate::definition::{SchemaDefinition, SchemaReference};
use logd_schemas::limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX};
use logd_schemas::{Reference, Schema};
use std::collections::VecDeque;

pub struct ReferenceResolver {
    schema: Schema,
    bytes: usize,
    /// Breadth first, so that the nearest of two references with one name applies.
    pending: VecDeque<SchemaReference>,
}

impl ReferenceResolver {
    pub fn new(definition: &SchemaDefinition) -> Result<Self, String> {
        let (format, text) = (definition.format()?, definition.text.clone());
        Ok(Self {
            bytes: text.len(),
            schema: Schema {
                format,
                text,
                references: Vec::new(),
                id: None,
                file: None,
            },
            pending: definition.references.clone().into(),
        })
    }

    pub fn next_missing(&mut self) -> Option<SchemaReference> {
        let known = &self.schema.references;
        let mut pending = std::iter::from_fn(|| self.pending.pop_front());
        pending.find(|reference| known.iter().all(|known| known.name != reference.name))
    }

    /// `target` is `None` if the version does not exist.
    pub fn add(
        &mut self,
        reference: SchemaReference,
        target: Option<SchemaDefinition>,
    ) -> Result<(), String> {
        let target = target.ok_or_else(|| unresolved(&reference))?;
        if target.format() != Ok(self.schema.format) {
            return Err(format!(
                "the reference '{:.200}' is a schema of another type",
                reference.name
            ));
        }
        self.bytes += target.text.len()
            + target
                .references
                .iter()
                .map(|r| r.name.len())
                .sum::<usize>();
        if self.schema.references.len() >= REFERENCES_MAX || self.bytes > SCHEMA_BYTES_MAX {
            return Err(too_large());
        }
        self.pending.extend(target.references);
        self.schema.references.push(Reference {
            name: reference.name,
            text: target.text,
        });
        Ok(())
    }

    pub fn finish(self) -> Schema {
        self.schema
    }
}

pub fn unresolved(
    SchemaReference {
        name,
        subject,
        version,
    }: &SchemaReference,
) -> String {
    format!(
        "the reference '{name:.200}' needs version {version} of subject '{subject:.200}', which does not exist"
    )
}

pub fn too_large() -> String {
    format!(
        "it has more than {REFERENCES_MAX} references, or more than {} MiB with them",
        SCHEMA_BYTES_MAX >> 20
    )
}
