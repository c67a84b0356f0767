//! Prepares the JSON of a schema for the library's parser.
//!
//! The parser ignores defaults and rejects some forms that Java accepts. Its search for records that contain themselves
//! takes exponential time, so this bounds the work beforehand.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::comments::without_comments;
use crate::limits::{DEPTH_MAX, QUALIFIED_NAME_BYTES_MAX};
use crate::schema::Reference;

pub(super) const PRIMITIVES: [&str; 8] = [
    "null", "boolean", "int", "long", "float", "double", "bytes", "string",
];

/// Unlike Avro's own decimal, it may have a negative scale.
const CONNECT_DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";

/// Limits the sum, over all records, of the records that each of them always contains.
const CONTAINED_RECORDS_MAX: u64 = 500_000;

#[derive(Default)]
pub(super) struct SchemaPreprocessor {
    /// Keyed by the record's full name and the field's name. An enum's default has an empty field
    /// name.
    pub defaults: HashMap<(String, String), Value>,
    /// The aliases of named types and fields, with the same keys.
    aliases: HashMap<(String, String), Value>,
    /// The total size of all full names. A long namespace is copied for each name in it.
    name_bytes: usize,
    /// Each named type, with the named types of its fields.
    contents: HashMap<String, Vec<String>>,
    /// The named types of the references. Java parses them first, but the library last.
    referenced: HashSet<String>,
}

impl SchemaPreprocessor {
    pub fn new(references: &[Reference]) -> Result<SchemaPreprocessor, String> {
        let mut preview = SchemaPreprocessor::default();
        for reference in references {
            preview.add(&reference.text)?;
        }
        Ok(SchemaPreprocessor {
            referenced: preview.contents.into_keys().collect(),
            ..SchemaPreprocessor::default()
        })
    }

    /// Returns the text for the parser.
    pub fn add(&mut self, text: &str) -> Result<String, String> {
        let parsed = serde_json::from_slice(&without_comments(text));
        let mut schema = parsed.map_err(|error| format!("it is not JSON: {error}"))?;
        self.visit(&mut schema, "");
        match self.name_bytes > QUALIFIED_NAME_BYTES_MAX {
            true => Err("its full names are too long".to_owned()),
            false => Ok(schema.to_string()),
        }
    }

    /// Returns the aliases as the schema spells them. `field` is empty for those of the type
    /// itself.
    pub fn aliases(&self, name: &str, field: &str) -> Vec<String> {
        let mut names = Vec::new();
        if let Some(Value::Array(aliases)) = self.aliases.get(&(name.to_owned(), field.to_owned()))
        {
            for alias in aliases.iter().filter_map(Value::as_str) {
                names.push(alias.to_owned());
            }
        }
        names
    }

    /// Returns whether the names are still within their limit.
    fn count_name(&mut self, name: &str) -> bool {
        self.name_bytes = self.name_bytes.saturating_add(name.len());
        self.name_bytes <= QUALIFIED_NAME_BYTES_MAX
    }

    /// Keeps the attributes of a type or a field that the parser drops.
    fn keep(&mut self, name: &str, field: &str, [default, aliases]: [Option<Value>; 2]) {
        if !self.count_name(name) {
            return;
        }
        for (kept, value) in [(&mut self.defaults, default), (&mut self.aliases, aliases)] {
            if let Some(value) = value {
                kept.insert((name.to_owned(), field.to_owned()), value);
            }
        }
    }

    /// Returns the type's full name, if it has one. What is malformed is left to the parser.
    fn visit(&mut self, schema: &mut Value, namespace: &str) -> Option<String> {
        if !self.count_name(namespace) {
            return None;
        }
        let object = match schema {
            Value::String(name) if PRIMITIVES.contains(&name.as_str()) => return None,
            Value::String(name) => {
                let name = self.resolve(name, namespace);
                *schema = absolute(&name);
                return Some(name);
            }
            Value::Array(branches) => {
                for branch in branches {
                    self.visit(branch, namespace);
                }
                return None;
            }
            Value::Object(object) => object,
            _ => return None,
        };
        if text(object, "type") == Some("error") && object.contains_key("fields") {
            object.insert("type".to_owned(), "record".into());
        }
        let dropped = [object.remove("default"), object.remove("aliases")];
        remove_unused_attributes(object);
        let inner = match text(object, "type").unwrap_or_default() {
            "record" | "enum" | "fixed" => {
                let namespace = text(object, "namespace").unwrap_or(namespace);
                let name = full_name(text(object, "name")?, namespace);
                match self.contents.contains_key(&name) {
                    // Several references can include the same definition.
                    true => *schema = absolute(&name),
                    false => {
                        self.keep(&name, "", dropped);
                        self.define(&name, object);
                    }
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
        self.visit(object.get_mut(inner)?, namespace);
        None
    }

    /// A name that the enclosing namespace lacks can be that of a type without a namespace.
    fn resolve(&self, name: &str, namespace: &str) -> String {
        let is_defined =
            |name: &str| self.contents.contains_key(name) || self.referenced.contains(name);
        let qualified = full_name(name, namespace);
        match !is_defined(&qualified) && is_defined(name) {
            true => name.to_owned(),
            false => qualified,
        }
    }

    fn define(&mut self, name: &str, object: &mut Map<String, Value>) {
        self.contents.insert(name.to_owned(), Vec::new());
        let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace);
        let is_record = text(object, "type") == Some("record");
        let fields = object.get_mut("fields").filter(|_| is_record);
        let fields = fields.and_then(Value::as_array_mut).into_iter().flatten();
        let mut contents = Vec::new();
        for field in fields.filter_map(Value::as_object_mut) {
            let dropped = [field.remove("default"), field.remove("aliases")];
            self.keep(name, text(field, "name").unwrap_or_default(), dropped);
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

/// An attribute that a type does not use may have any value, but the parser checks all that it knows.
fn remove_unused_attributes(object: &mut Map<String, Value>) {
    let (used, may_be_decimal): (&[&str], _) = match text(object, "type").unwrap_or_default() {
        "record" => (&["name", "fields"], false),
        "enum" => (&["name", "symbols"], false),
        "fixed" => (&["name", "size"], true),
        "array" => (&["items"], false),
        "map" => (&["values"], false),
        other => (&[], other == "bytes"),
    };
    let scale = decimal_scale(object).filter(|_| may_be_decimal);
    object.retain(|key, value| match key.as_str() {
        "type" => true,
        "namespace" => value.is_string() && used.contains(&"name"),
        // The specification says to ignore an invalid logical type.
        "logicalType" => value.is_string() && (*value != "decimal" || scale.is_some()),
        "precision" => scale.is_some(),
        key => used.contains(&key),
    });
    if let Some(scale) = scale {
        // The parser takes only an unsigned scale, so a negative one passes through it in two's complement.
        object.insert("scale".to_owned(), scale.cast_unsigned().into());
    }
}

/// `None` unless the attributes describe a decimal.
fn decimal_scale(object: &Map<String, Value>) -> Option<i32> {
    let is_decimal = text(object, "logicalType")? == "decimal" && object.get("precision")?.is_u64();
    let is_connect = text(object, "connect.name") == Some(CONNECT_DECIMAL);
    let scale = object.get("scale").map_or(Some(0), Value::as_i64)?;
    let scale = i32::try_from(scale).ok()?;
    (is_decimal && (scale >= 0 || is_connect)).then_some(scale)
}

/// Refers to a type from within any namespace.
fn absolute(full_name: &str) -> Value {
    match full_name.contains('.') {
        true => full_name.into(),
        false => format!(".{full_name}").into(),
    }
}

fn text<'a>(object: &'a Map<String, Value>, key: &str) -> Option<&'a str> {
    object.get(key)?.as_str()
}

pub(super) fn full_name(name: &str, namespace: &str) -> String {
    match split_name(name, namespace) {
        ("", name) => name.to_owned(),
        (namespace, name) => format!("{namespace}.{name}"),
    }
}

/// The namespace and the simple name. A name without a dot is in `namespace`.
pub(super) fn split_name<'a>(name: &'a str, namespace: &'a str) -> (&'a str, &'a str) {
    name.rsplit_once('.').unwrap_or((namespace, name))
}
