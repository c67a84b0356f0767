//! Prepares the JSON of a schema for the library's parser.
//!
//! The parser ignores defaults and rejects some forms that Java accepts. Its search for records that contain themselves
//! takes exponential time, so this bounds the work beforehand.

use std::collections::HashMap;

use serde_json::{Map, Value};

use crate::limits::DEPTH_MAX;

const PRIMITIVES: [&str; 8] = [
    "null", "boolean", "int", "long", "float", "double", "bytes", "string",
];

/// Unlike Avro's own decimal, it may have a negative scale.
const CONNECT_DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";

/// Limits the sum, over all records, of the records that each of them always contains.
const CONTAINED_RECORDS_MAX: u64 = 500_000;

#[derive(Default)]
pub(super) struct Preparation {
    /// By the record's full name and the field's name.
    pub defaults: HashMap<(String, String), Value>,
    /// Each named type, with the named types of its fields.
    contents: HashMap<String, Vec<String>>,
}

impl Preparation {
    /// Returns the text for the parser.
    pub fn add(&mut self, text: &str) -> Result<String, String> {
        let parsed = serde_json::from_str(text);
        let mut schema = parsed.map_err(|error| format!("it is not JSON: {error}"))?;
        self.visit(&mut schema, "");
        Ok(schema.to_string())
    }

    /// Returns the type's full name, if it has one. What is malformed is left to the parser.
    fn visit(&mut self, schema: &mut Value, namespace: &str) -> Option<String> {
        let object = match schema {
            Value::String(name) if PRIMITIVES.contains(&name.as_str()) => return None,
            Value::String(name) => return Some(full_name(name, namespace)),
            Value::Array(branches) => {
                for branch in branches {
                    self.visit(branch, namespace);
                }
                return None;
            }
            Value::Object(object) => object,
            _ => return None,
        };
        if text(object, "logicalType") == Some("decimal") {
            object.entry("scale").or_insert(0.into());
            let is_connect = text(object, "connect.name") == Some(CONNECT_DECIMAL);
            let scale = object["scale"]
                .as_i64()
                .and_then(|scale| i32::try_from(scale).ok());
            if let Some(scale) = scale.filter(|scale| *scale >= 0 || is_connect)
                && object.get("precision").is_some_and(Value::is_u64)
            {
                // The parser takes only an unsigned scale, so a negative one passes through it in two's complement.
                object.insert("scale".to_owned(), scale.cast_unsigned().into());
            } else {
                // The specification says to ignore an invalid logical type.
                for key in ["logicalType", "scale", "precision"] {
                    object.remove(key);
                }
            }
        }
        let inner = match text(object, "type").unwrap_or_default() {
            "record" | "enum" | "fixed" => {
                let namespace = text(object, "namespace").unwrap_or(namespace);
                let name = full_name(text(object, "name")?, namespace);
                match self.contents.contains_key(&name) {
                    // Several references can include the same definition.
                    true if name.contains('.') => *schema = name.as_str().into(),
                    true => *schema = format!(".{name}").into(),
                    false => self.define(&name, object),
                }
                return Some(name);
            }
            "array" => "items",
            "map" => "values",
            primitive if PRIMITIVES.contains(&primitive) => "type",
            _ => {
                *schema = object.remove("type")?;
                return self.visit(schema, namespace);
            }
        };
        object.remove("name");
        self.visit(object.get_mut(inner)?, namespace);
        None
    }

    fn define(&mut self, name: &str, object: &mut Map<String, Value>) {
        self.contents.insert(name.to_owned(), Vec::new());
        let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace);
        let is_record = text(object, "type") == Some("record");
        let fields = object.get_mut("fields").filter(|_| is_record);
        let fields = fields.and_then(Value::as_array_mut).into_iter().flatten();
        let mut contents = Vec::new();
        for field in fields.filter_map(Value::as_object_mut) {
            if let Some(default) = field.remove("default") {
                let field = text(field, "name").unwrap_or_default().to_owned();
                self.defaults.insert((name.to_owned(), field), default);
            }
            if let Some(schema) = field.get_mut("type") {
                contents.extend(self.visit(schema, namespace));
            }
        }
        self.contents.insert(name.to_owned(), contents);
    }

    pub fn check_size(&self) -> Result<(), String> {
        let (mut sizes, mut total) = (HashMap::new(), 0_u64);
        for name in self.contents.keys() {
            total = total.saturating_add(self.size(name, 0, &mut sizes)?);
        }
        match total > CONTAINED_RECORDS_MAX {
            true => Err("its records contain too many other records".to_owned()),
            false => Ok(()),
        }
    }

    fn size<'a>(
        &'a self,
        name: &'a str,
        depth: usize,
        sizes: &mut HashMap<&'a str, (u64, usize)>,
    ) -> Result<u64, String> {
        let known = sizes.get(name).copied();
        if depth + known.map_or(0, |(_, height)| height) > DEPTH_MAX {
            return Err(format!(
                "a record always contains itself, or more than {DEPTH_MAX} levels of records"
            ));
        }
        if let Some((size, _)) = known {
            return Ok(size);
        }
        let (mut size, mut height) = (1_u64, 0);
        for inner in self.contents.get(name).into_iter().flatten() {
            size = size.saturating_add(self.size(inner, depth + 1, sizes)?);
            height = height.max(sizes[inner.as_str()].1 + 1);
        }
        sizes.insert(name, (size, height));
        Ok(size)
    }
}

fn text<'a>(object: &'a Map<String, Value>, key: &str) -> Option<&'a str> {
    object.get(key)?.as_str()
}

fn full_name(name: &str, namespace: &str) -> String {
    match name.rsplit_once('.').unwrap_or((namespace, name)) {
        ("", name) => name.to_owned(),
        (namespace, name) => format!("{namespace}.{name}"),
    }
}
