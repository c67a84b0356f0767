//! Defines each referenced type where a schema first uses it, as the schemas of Java's generated classes do.

use std::collections::HashMap;

use super::super::json::{self, Json};
use super::super::schema_json::{self, to_text};
use super::comments::without_comments;
use super::prepare::{PRIMITIVES, full_name, split_name};
use crate::limits::SCHEMA_DEPTH_MAX;
use crate::schema::Schema;

/// The schema must be valid, which bounds the size of its names.
pub(in crate::formats) fn with_references_inlined(schema: &Schema) -> Result<String, String> {
    let mut inliner = Inliner::default();
    let mut root = inliner.add(&schema.text)?;
    for reference in &schema.references {
        inliner.add(&reference.text)?;
    }
    inliner.insert(&mut root, "", 0)?;
    Ok(to_text(&root))
}

/// Moves each definition to the type's first use, and leaves only its name elsewhere. No key may be repeated.
pub(super) fn define_at_first_use(root: &mut Json) -> Result<(), String> {
    let mut inliner = Inliner {
        prefers_defined: true,
        ..Inliner::default()
    };
    inliner.extract(root, "");
    inliner.insert(root, "", 0)
}

#[derive(Default)]
struct Inliner {
    /// The extracted definitions, in which nested types are only named. An entry becomes null once
    /// it has been inserted.
    definitions: Vec<Json>,
    indexes: HashMap<String, usize>,
    /// Whether a name means a type without a namespace that is defined already, rather than a later one in its own namespace.
    prefers_defined: bool,
}

impl Inliner {
    fn add(&mut self, text: &str) -> Result<Json, String> {
        let mut json = schema_json::parse(&without_comments(text), &mut 0)?;
        schema_json::normalize(&mut json);
        self.extract(&mut json, "");
        Ok(json)
    }

    /// Replaces every definition with its full name.
    fn extract(&mut self, schema: &mut Json, enclosing: &str) {
        let text = |key| schema.get(key).and_then(Json::as_str);
        let name = text("name")
            .filter(|_| matches!(text("type"), Some("record" | "error" | "enum" | "fixed")));
        let name = name.map(|name| full_name(name, text("namespace").unwrap_or(enclosing)));
        let (namespace, simple) = name
            .as_ref()
            .map_or((enclosing, ""), |name| split_name(name, ""));
        for inner in inner_types(schema) {
            self.extract(inner, namespace);
        }
        let (Some(name), Json::Object(attributes)) = (&name, &mut *schema) else {
            return;
        };
        // Of two attributes with one name, the last counts.
        attributes.push(("namespace".to_owned(), Json::String(namespace.to_owned())));
        let definition = std::mem::replace(schema, Json::String(format!("{namespace}.{simple}")));
        if !self.indexes.contains_key(name) {
            self.indexes.insert(name.clone(), self.definitions.len());
            self.definitions.push(definition);
        }
    }

    /// Replaces the first use of every name with its definition.
    fn insert(&mut self, schema: &mut Json, enclosing: &str, depth: usize) -> Result<(), String> {
        if depth > SCHEMA_DEPTH_MAX {
            return Err(json::too_deep());
        }
        if let Some(name) = schema.as_str().filter(|name| !PRIMITIVES.contains(name)) {
            let qualified = full_name(name, enclosing);
            let is_defined = |name: &str| {
                self.indexes
                    .get(name)
                    .is_some_and(|index| matches!(self.definitions[*index], Json::Null))
            };
            let is_shadowed = self.prefers_defined && is_defined(name) && !is_defined(&qualified);
            let name = if self.indexes.contains_key(&qualified) && !is_shadowed {
                qualified
            } else {
                name.to_owned()
            };
            if let Some(&index) = self.indexes.get(&name)
                && !matches!(self.definitions[index], Json::Null)
            {
                *schema = std::mem::replace(&mut self.definitions[index], Json::Null);
                return self.insert(schema, split_name(&name, "").0, depth + 1);
            }
        }
        for inner in inner_types(schema) {
            self.insert(inner, enclosing, depth + 1)?;
        }
        Ok(())
    }
}

/// Also replaces `{"type": NAME}` with the name, because a definition cannot stand there.
fn inner_types(schema: &mut Json) -> Vec<&mut Json> {
    let key = match schema.get("type").and_then(Json::as_str) {
        None => "",
        Some("record" | "error") => "fields",
        Some("array") => "items",
        Some("map") => "values",
        Some(kind) if kind == "enum" || kind == "fixed" || PRIMITIVES.contains(&kind) => {
            return Vec::new();
        }
        Some(name) => {
            *schema = Json::String(name.to_owned());
            return Vec::new();
        }
    };
    let mut inner = Vec::new();
    if let Json::Array(branches) = schema {
        inner.extend(branches);
    } else if key != "fields" {
        inner.extend(attribute(schema, key));
    } else if let Some(Json::Array(fields)) = attribute(schema, key) {
        for field in fields {
            inner.extend(attribute(field, "type"));
        }
    }
    inner
}

fn attribute<'a>(object: &'a mut Json, key: &str) -> Option<&'a mut Json> {
    let Json::Object(attributes) = object else {
        return None;
    };
    Some(&mut attributes.iter_mut().find(|(name, _)| name == key)?.1)
}
