//! Writes a schema as Java does, with the shortest names and the standard attributes in a fixed order. Also refuses
//! what Java's parser refuses but decoding tolerates.

use std::collections::{HashMap, HashSet};

use super::super::java_json::{as_double, merge_repeated_keys, reprint_numbers};
use super::super::json::Json;
use super::super::schema_json::{self, strings, to_text};
use super::super::sorting::sorted;
use super::comments::without_comments;
use super::inline::define_at_first_use;
use super::prepare::{PRIMITIVES, full_name, split_name};
use super::schema::AvroSchema;
use crate::limits::FULL_NAME_BYTES_MAX;
use crate::schema::Schema;

/// Java drops these from primitives, arrays and maps, so its serializer looks a schema up without them.
static RESERVED: [&str; 9] = [
    "aliases",
    "doc",
    "fields",
    "items",
    "name",
    "namespace",
    "size",
    "symbols",
    "values",
];

type Attributes = Vec<(String, Json)>;

/// Also returns the text to store and the normalized one.
pub(in crate::formats) fn parse_with_texts(
    schema: &Schema,
) -> Result<(AvroSchema, [String; 2]), String> {
    let mut values = 0;
    for reference in &schema.references {
        schema_json::parse(&without_comments(&reference.text), &mut values)?;
    }
    let mut json = schema_json::parse(&without_comments(&schema.text), &mut values)?;
    let parsed = AvroSchema::parse(schema)?;
    let mut rewriter = Rewriter::default();
    for known in parsed
        .types
        .iter()
        .filter(|known| !known.name.contains('.'))
    {
        rewriter.without_namespace.insert(known.name.clone());
    }
    rewriter.rewrite(&mut json, "")?;
    let text = to_text(&json);
    schema_json::normalize(&mut json);
    rewriter.form = OutputForm::Normalized;
    rewriter.rewrite(&mut json, "")?;
    Ok((parsed, [text, to_text(&json)]))
}

/// `text` is the one that [`parse_with_texts`] returned with `parsed`.
pub(in crate::formats) fn as_java_prints(
    parsed: &AvroSchema,
    text: &str,
) -> Result<String, String> {
    let mut json = schema_json::parse(text.as_bytes(), &mut 0)?;
    merge_repeated_keys(&mut json);
    define_at_first_use(&mut json)?;
    let mut rewriter = Rewriter {
        form: OutputForm::Java,
        full_names: parsed
            .types
            .iter()
            .map(|known| known.name.clone())
            .collect(),
        ..Rewriter::default()
    };
    rewriter.rewrite(&mut json, "")?;
    reprint_numbers(&mut json, as_double);
    Ok(to_text(&json))
}

/// Registries store hashes of the first two forms, so those must not change.
#[derive(Clone, Copy, Default, PartialEq)]
enum OutputForm {
    #[default]
    Arranged,
    Normalized,
    /// Also loses all that Java's parser ignores.
    Java,
}

#[derive(Default)]
struct Rewriter {
    form: OutputForm,
    without_namespace: HashSet<String>,
    /// Only for Java's form.
    full_names: HashSet<String>,
    /// For each full name, the index in `contents`.
    definitions: HashMap<String, usize>,
    /// The fields, symbols or size of a definition, as JSON.
    contents: Vec<String>,
}

impl Rewriter {
    fn rewrite(&mut self, schema: &mut Json, namespace: &str) -> Result<(), String> {
        match schema {
            Json::String(name) if self.form == OutputForm::Java => {
                let (own, simple) = split_name(name, namespace);
                let is_shadowed = || self.full_names.contains(&full_name(simple, namespace));
                let is_in_scope = own == namespace || own.is_empty() && !is_shadowed();
                if is_in_scope && !is_keyword(simple) && simple != "union" {
                    *name = simple.to_owned();
                }
            }
            Json::String(name) => {
                let (own, simple) = split_name(name, namespace);
                let is_ambiguous = is_keyword(simple)
                    || !own.is_empty() && self.without_namespace.contains(simple);
                if own == namespace && !is_ambiguous {
                    *name = simple.to_owned();
                }
            }
            Json::Array(branches) => {
                for branch in branches {
                    self.rewrite(branch, namespace)?;
                }
            }
            Json::Object(rest) => {
                let kind = take_string(rest, "type")?;
                let mut out = Vec::new();
                put(&mut out, "type", Json::String(kind.clone()));
                match kind.as_str() {
                    "record" | "error" => self.define("fields", rest, &mut out, namespace)?,
                    "enum" => self.define("symbols", rest, &mut out, namespace)?,
                    "fixed" => self.define("size", rest, &mut out, namespace)?,
                    "array" => self.move_type("items", rest, &mut out, namespace)?,
                    "map" => self.move_type("values", rest, &mut out, namespace)?,
                    _ => self.rewrite(&mut out[0].1, namespace)?,
                }
                // Only a type without a name has attributes left.
                for key in &RESERVED {
                    take(rest, key);
                }
                out.append(rest);
                *schema = if out.len() == 1 {
                    out.swap_remove(0).1
                } else {
                    Json::Object(out)
                };
            }
            _ => return Err("a type must be a name, an object or an array".to_owned()),
        }
        Ok(())
    }

    fn move_type(
        &mut self,
        key: &str,
        rest: &mut Attributes,
        out: &mut Attributes,
        namespace: &str,
    ) -> Result<(), String> {
        let mut inner = take(rest, key).unwrap_or(Json::Null);
        self.rewrite(&mut inner, namespace)?;
        put(out, key, inner);
        Ok(())
    }

    /// `key` names the attribute that this kind of named type requires.
    fn define(
        &mut self,
        key: &str,
        rest: &mut Attributes,
        out: &mut Attributes,
        enclosing: &str,
    ) -> Result<(), String> {
        let (written, declared) = (take_string(rest, "name")?, take(rest, "namespace"));
        let declared = declared.as_ref().and_then(Json::as_str);
        let (namespace, name) = split_name(&written, declared.unwrap_or(enclosing));
        check_name(name)?;
        if namespace.len() + name.len() > FULL_NAME_BYTES_MAX {
            return Err(format!(
                "the full name of {name:.100} is longer than {FULL_NAME_BYTES_MAX} bytes"
            ));
        }
        if namespace.is_empty() && PRIMITIVES.contains(&name) {
            return Err(format!("a named type cannot be called {name}"));
        }
        put(out, "name", Json::String(name.to_owned()));
        if namespace != enclosing {
            put(out, "namespace", Json::String(namespace.to_owned()));
        }
        self.move_doc(rest, out);
        let mut content = take(rest, key).unwrap_or(Json::Null);
        let mut members = HashSet::new();
        if let Json::Array(items) = &mut content {
            for item in items {
                let member = match item {
                    Json::Object(field) => self.rewrite_field(field, namespace)?,
                    symbol => symbol.as_str().unwrap_or_default().to_owned(),
                };
                check_name(&member)?;
                if !members.insert(member.clone()) {
                    return Err(format!("{name} has {member} twice among its {key}"));
                }
            }
        }
        if self.form == OutputForm::Normalized {
            self.check_redefinition(full_name(name, namespace), &content)?;
        }
        put(out, key, content);
        if key == "symbols"
            && let Some(default) = take(rest, "default")
        {
            if default
                .as_str()
                .is_some_and(|symbol| !members.contains(symbol))
            {
                return Err(format!("the default of {name} is not among its symbols"));
            }
            if self.form != OutputForm::Java || default.as_str().is_some() {
                put(out, "default", default);
            }
        }
        let aliases = take(rest, "aliases");
        if self.form == OutputForm::Java {
            rest.retain(|(key, _)| !RESERVED.contains(&key.as_str()));
        }
        out.append(rest);
        self.put_aliases(aliases, Some(namespace), out)
    }

    fn check_redefinition(&mut self, name: String, content: &Json) -> Result<(), String> {
        let content = to_text(content);
        match self.definitions.get(&name) {
            Some(index) if self.contents[*index] != content => {
                return Err(format!("{name} has two different definitions"));
            }
            Some(_) => {}
            None => {
                self.definitions.insert(name, self.contents.len());
                self.contents.push(content);
            }
        }
        Ok(())
    }

    /// Returns the field's name.
    fn rewrite_field(&mut self, rest: &mut Attributes, namespace: &str) -> Result<String, String> {
        let (name, mut out) = (take_string(rest, "name")?, Vec::new());
        put(&mut out, "name", Json::String(name.clone()));
        self.move_type("type", rest, &mut out, namespace)?;
        self.move_doc(rest, &mut out);
        if let Some(default) = take(rest, "default") {
            let kind = out[1].1.get("type").unwrap_or(&out[1].1).as_str();
            let is_number =
                self.form == OutputForm::Java && matches!(kind, Some("float" | "double"));
            let number = default
                .as_str()
                .filter(|_| is_number)
                .and_then(quoted_double);
            put(&mut out, "default", number.unwrap_or(default));
        }
        if let Some(order) = take(rest, "order") {
            let order = order.as_str().unwrap_or_default().to_ascii_lowercase();
            match order.as_str() {
                "ascending" => {}
                "descending" | "ignore" => put(&mut out, "order", Json::String(order)),
                _ => {
                    return Err(format!(
                        "the order of {name} must be ascending, descending or ignore"
                    ));
                }
            }
        }
        self.put_aliases(take(rest, "aliases"), None, &mut out)?;
        out.append(rest);
        *rest = out;
        Ok(name)
    }

    fn move_doc(&self, rest: &mut Attributes, out: &mut Attributes) {
        match take(rest, "doc") {
            None | Some(Json::Null) => {}
            Some(doc) if self.form == OutputForm::Java && doc.as_str().is_none() => {}
            Some(doc) => put(out, "doc", doc),
        }
    }

    /// A field's aliases have no `namespace`.
    fn put_aliases(
        &self,
        aliases: Option<Json>,
        namespace: Option<&str>,
        out: &mut Attributes,
    ) -> Result<(), String> {
        let Some(aliases) = aliases else {
            return Ok(());
        };
        let mut aliases = strings(&aliases).ok_or("aliases must be an array of strings")?;
        if self.form == OutputForm::Normalized {
            aliases = sorted(aliases);
        }
        let (mut items, mut seen) = (Vec::new(), HashSet::new());
        for alias in aliases {
            let alias = match alias.rsplit_once('.') {
                Some((own, simple)) if Some(own) == namespace => simple.to_owned(),
                _ => alias,
            };
            if self.form != OutputForm::Java || seen.insert(alias.clone()) {
                items.push(Json::String(alias));
            }
        }
        if !items.is_empty() {
            put(out, "aliases", Json::Array(items));
        }
        Ok(())
    }
}

/// Removes an attribute. If it is repeated, the last one counts.
fn take(attributes: &mut Attributes, key: &str) -> Option<Json> {
    let mut taken = None;
    attributes.retain_mut(|(name, value)| {
        if name == key {
            taken = Some(std::mem::replace(value, Json::Null));
        }
        name != key
    });
    taken
}

fn take_string(attributes: &mut Attributes, key: &str) -> Result<String, String> {
    match take(attributes, key) {
        Some(Json::String(text)) => Ok(text),
        _ => Err(format!("the attribute {key:?} of a type must be a string")),
    }
}

#[inline(never)]
fn put(attributes: &mut Attributes, key: &str, value: Json) {
    attributes.push((key.to_owned(), value));
}

/// Java reads a string as the default of a `float` or a `double`, also with the suffix of a literal.
fn quoted_double(text: &str) -> Option<Json> {
    let text = text.trim_ascii();
    let digits = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    as_double(digits).filter(|_| digits.contains(|c: char| c.is_ascii_digit()))
}

fn is_keyword(name: &str) -> bool {
    PRIMITIVES.contains(&name)
        || ["record", "error", "enum", "fixed", "array", "map"].contains(&name)
}

/// Namespaces are not checked, because those that connectors derive from topic names often have hyphens.
fn check_name(name: &str) -> Result<(), String> {
    let has_valid_start = name.starts_with(|c: char| c == '_' || c.is_alphabetic());
    match has_valid_start && name.chars().all(|c| c == '_' || c.is_alphanumeric()) {
        true => Ok(()),
        false => Err(format!(
            "the name {name:?} must consist of letters, digits and underscores, and not start with a digit"
        )),
    }
}
