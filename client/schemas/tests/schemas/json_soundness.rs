//! If one JSON Schema is said to read another, a validator finds no value that only the other accepts.
//!
//! The schemas have no `default` and no overlapping `oneOf`, where the rules are lenient on purpose.

use logd_schemas::{Format, ParsedSchema};
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use serde_json::{Value, json};

use crate::support::schema;

const NAMES: [&str; 3] = ["a", "ab", "c"];

struct Generator(TestRunner);

impl Generator {
    fn below(&mut self, count: usize) -> usize {
        self.0.rng().next_u32() as usize % count
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.below(choices.len())]
    }

    fn value(&mut self, depth: usize) -> Value {
        match self.below(if depth == 0 { 5 } else { 12 }) {
            0 => Value::Null,
            1 => json!(self.below(2) == 0),
            2 => json!(self.below(4)),
            3 => json!(self.below(3) as f64 + 0.5),
            4 => json!(self.pick(&NAMES)),
            5..8 => (0..self.below(4)).map(|_| self.value(depth - 1)).collect(),
            _ => (0..self.below(4))
                .map(|_| (self.pick(&NAMES), self.value(depth - 1)))
                .collect(),
        }
    }

    fn schema(&mut self, depth: usize) -> Value {
        match self.below(8) {
            0 => json!(false),
            _ => (0..self.below(3 + depth))
                .map(|_| self.keyword(depth))
                .collect(),
        }
    }

    /// The schema of a property or an item, which may be recursive.
    fn inner(&mut self, depth: usize) -> Value {
        match self.below(8) {
            0 => json!({"$ref": "#"}),
            _ => self.schema(depth - 1),
        }
    }

    fn keyword(&mut self, depth: usize) -> (&'static str, Value) {
        match self.below(if depth == 0 { 8 } else { 24 }) {
            0 | 1 => (
                "type",
                json!([
                    self.pick(&["null", "integer", "object"]),
                    self.pick(&["boolean", "number", "string", "array"])
                ]),
            ),
            2 => ("enum", json!([self.value(0), self.value(1)])),
            3 => (
                self.pick(&[
                    "minimum",
                    "maximum",
                    "exclusiveMinimum",
                    "exclusiveMaximum",
                    "multipleOf",
                ]),
                json!(1 + self.below(2)),
            ),
            4 => (
                self.pick(&[
                    "minLength",
                    "maxLength",
                    "minItems",
                    "maxItems",
                    "maxProperties",
                    "minContains",
                    "maxContains",
                ]),
                json!(self.below(3)),
            ),
            5 => ("required", json!([self.pick(&NAMES)])),
            6 => (
                "dependentRequired",
                json!({self.pick(&NAMES): [self.pick(&NAMES)]}),
            ),
            7 => ("const", self.value(0)),
            8..11 => ("properties", json!({self.pick(&NAMES): self.inner(depth)})),
            11 | 12 => (
                "patternProperties",
                json!({self.pick(&["^a", "^ab?", "b$", "^c"]): self.inner(depth)}),
            ),
            13..17 => (
                self.pick(&[
                    "additionalProperties",
                    "unevaluatedProperties",
                    "items",
                    "unevaluatedItems",
                    "contains",
                ]),
                self.inner(depth),
            ),
            17..20 => (
                self.pick(&["allOf", "anyOf", "prefixItems"]),
                json!([self.schema(depth - 1), self.schema(depth - 1)]),
            ),
            20 => (
                "dependentSchemas",
                json!({self.pick(&NAMES): self.schema(depth - 1)}),
            ),
            _ => (
                self.pick(&["not", "if", "if", "then", "else", "propertyNames"]),
                self.schema(depth - 1),
            ),
        }
    }

    /// Adds, replaces or removes one keyword at some depth.
    fn change(&mut self, schema: &mut Value) {
        let Value::Object(keywords) = schema else {
            return *schema = self.schema(1);
        };
        let chosen = keywords.keys().nth(self.below(keywords.len() + 1)).cloned();
        let Some(chosen) = chosen else {
            let (keyword, value) = self.keyword(1);
            return schema[keyword] = value;
        };
        match (chosen.as_str(), &mut keywords[&chosen], self.below(3)) {
            (
                "properties" | "patternProperties" | "dependentSchemas",
                Value::Object(named),
                1..,
            ) => named.values_mut().for_each(|inner| self.change(inner)),
            ("allOf" | "anyOf" | "prefixItems", list, 1..) => self.change(&mut list[0]),
            (_, inner @ Value::Object(_), 1..) if chosen != "dependentRequired" => {
                self.change(inner)
            }
            (_, number @ Value::Number(_), 1..) => *number = json!(1 + self.below(3)),
            _ => drop(keywords.remove(&chosen)),
        }
    }
}

/// Returns the parsed schema, and whether the validator accepts each value.
fn parse_and_validate(json: &Value, values: &[Value]) -> (ParsedSchema, Vec<bool>) {
    let json = json!({"$schema": "https://json-schema.org/draft/2020-12/schema", "allOf": [json]});
    let parsed = ParsedSchema::parse(&schema(Format::JsonSchema, &json.to_string(), &[])).unwrap();
    let (mut compiler, mut schemas) = (boon::Compiler::new(), boon::Schemas::new());
    compiler.add_resource("urn:test", json).unwrap();
    let root = compiler.compile("urn:test", &mut schemas).unwrap();
    (
        parsed,
        values
            .iter()
            .map(|value| schemas.validate(value, root).is_ok())
            .collect(),
    )
}

#[test]
fn a_compatible_reader_accepts_what_the_writer_does() {
    let config = Config::default();
    let mut generator = Generator(TestRunner::new(config.clone()));
    let (families, mut widenings) = (config.cases / 4, 0);
    for _ in 0..families {
        let values = Vec::from_iter((0..100).map(|_| generator.value(2)));
        let (mut json, mut versions) = (generator.schema(2), Vec::new());
        for _ in 0..6 {
            versions.push((json.clone(), parse_and_validate(&json, &values)));
            generator.change(&mut json);
        }
        for (reader_json, (reader, read)) in &versions {
            for (writer_json, (writer, written)) in &versions {
                if reader.incompatibilities(writer).is_empty() {
                    let lost = (0..values.len()).find(|index| written[*index] && !read[*index]);
                    assert_eq!(
                        lost.map(|index| values[index].to_string()),
                        None,
                        "{reader_json} reads {writer_json}"
                    );
                    widenings += u32::from(read != written);
                } else {
                    assert_ne!(reader_json, writer_json);
                }
            }
        }
    }
    assert!(
        widenings >= families,
        "only {widenings} widenings were accepted"
    );
}
