//! Finds the target of a `$ref` in a schema and its references.

use std::collections::HashMap;

use percent_encoding::percent_decode_str;
use url::Url;

use super::super::json::Json;
use super::super::schema_json::member;
use crate::limits::QUALIFIED_NAME_BYTES_MAX;
use crate::schema::Reference;

/// The base of relative references in a schema that has neither a file nor an `$id`.
pub(super) const REGISTRY_BASE: &str = "registry:///";

/// A relative name has been resolved against the URL of the schema that uses it, so this compares the URL's end.
pub(super) fn find_reference(references: &[Reference], url: &str) -> Option<usize> {
    let is_named = |index: &usize| {
        let name = &references[*index].name;
        let start = url.strip_suffix(name.trim_start_matches(['.', '/']));
        url == name || start.is_some_and(|start| start.ends_with('/'))
    };
    let named = (0..references.len()).filter(is_named);
    named.max_by_key(|index| references[*index].name.len())
}

#[derive(Clone, Copy)]
pub(super) struct Location<'a> {
    pub json: &'a Json,
    /// The enclosing document, or subschema with an `$id`.
    resource: usize,
}

struct Resource<'a> {
    json: &'a Json,
    url: Url,
    /// Before draft 2019-09, the keywords beside a `$ref` are ignored.
    is_modern: bool,
}

#[derive(Default)]
pub(super) struct Locations<'a> {
    references: &'a [Reference],
    resources: Vec<Resource<'a>>,
    /// Resources by the address of their JSON.
    by_address: HashMap<usize, usize>,
    by_url: HashMap<String, usize>,
    /// The roots of the schema and of each reference, followed by the anchors.
    targets: Vec<Location<'a>>,
    /// Targets by `RESOURCE#ANCHOR`.
    anchors: HashMap<String, usize>,
    url_bytes: usize,
}

pub(super) fn address(json: &Json) -> usize {
    std::ptr::from_ref(json).addr()
}

impl<'a> Locations<'a> {
    /// `documents` has the normalized JSON of the schema and of each reference.
    pub fn new(
        documents: &'a [Json],
        references: &'a [Reference],
    ) -> Result<Locations<'a>, String> {
        let mut locations = Locations {
            references,
            ..Locations::default()
        };
        let base = Url::parse(REGISTRY_BASE).map_err(|error| error.to_string())?;
        for (resource, json) in documents.iter().enumerate() {
            let name = resource
                .checked_sub(1)
                .map_or("", |index| &references[index].name);
            // A reference without `$schema` has the draft of the schema.
            let is_modern = resource > 0 && locations.resources[0].is_modern;
            locations.add(
                json,
                base.join(name).unwrap_or_else(|_| base.clone()),
                is_modern,
            );
            locations.targets.push(Location { json, resource });
        }
        for (resource, json) in documents.iter().enumerate() {
            locations.scan(json, resource)?;
        }
        Ok(locations)
    }

    pub fn document(&self, index: usize) -> Location<'a> {
        self.enter(self.targets[index], self.targets[index].json)
    }

    /// The location of `json`, which is inside `parent`.
    pub fn enter(&self, parent: Location, json: &'a Json) -> Location<'a> {
        let resource = *self
            .by_address
            .get(&address(json))
            .unwrap_or(&parent.resource);
        Location { json, resource }
    }

    pub fn is_modern(&self, location: Location) -> bool {
        self.resources[location.resource].is_modern
    }

    fn add(&mut self, json: &'a Json, url: Url, inherited: bool) -> usize {
        let index = self.resources.len();
        let draft = member(json, "$schema").and_then(Json::as_str);
        let is_modern = draft.map_or(inherited, |draft| draft.contains("/draft/20"));
        self.by_address.insert(address(json), index);
        if !self.by_url.contains_key(url.as_str()) {
            self.by_url.insert(url.as_str().to_owned(), index);
        }
        self.resources.push(Resource {
            json,
            url,
            is_modern,
        });
        index
    }

    fn join(&mut self, resource: usize, path: &str) -> Result<Option<Url>, String> {
        let base = &self.resources[resource].url;
        self.url_bytes += base.as_str().len() + path.len();
        match self.url_bytes > QUALIFIED_NAME_BYTES_MAX {
            true => Err("its URLs are too long".to_owned()),
            false => Ok(base.join(path).ok()),
        }
    }

    /// Records identifiers and anchors.
    fn scan(&mut self, json: &'a Json, mut resource: usize) -> Result<(), String> {
        let keywords = match json {
            Json::Object(keywords) => keywords,
            Json::Array(items) => {
                return items.iter().try_for_each(|item| self.scan(item, resource));
            }
            _ => return Ok(()),
        };
        let text = |key| member(json, key).and_then(Json::as_str).unwrap_or_default();
        let is_draft_4 = text("$schema").contains("draft-04") || text("id").starts_with('#');
        let (path, fragment) = split_fragment(text(if is_draft_4 { "id" } else { "$id" }));
        let is_modern = self.resources[resource].is_modern;
        let is_ignored = !is_modern
            && text("$ref").starts_with('#')
            && !self.by_address.contains_key(&address(json));
        if !path.is_empty()
            && !is_ignored
            && let Some(url) = self.join(resource, path)?
        {
            resource = self.add(json, url, is_modern);
        }
        for anchor in [fragment, text("$anchor"), text("$dynamicAnchor")] {
            if !anchor.is_empty() {
                self.anchors
                    .insert(format!("{resource}#{anchor}"), self.targets.len());
                self.targets.push(Location { json, resource });
            }
        }
        for (keyword, value) in keywords {
            match (keyword.as_str(), value) {
                ("const" | "default" | "enum" | "examples", _) => {}
                ("$defs" | "definitions" | "properties", Json::Object(schemas)) => {
                    for (_, schema) in schemas {
                        self.scan(schema, resource)?;
                    }
                }
                _ => self.scan(value, resource)?,
            }
        }
        Ok(())
    }

    pub fn resolve(
        &mut self,
        from: Location,
        reference: &str,
    ) -> Result<Option<Location<'a>>, String> {
        let (path, fragment) = split_fragment(reference);
        let mut resource = Some(from.resource);
        if !path.is_empty() {
            let url = self.join(from.resource, path)?;
            let url = url.as_ref().map_or(path, Url::as_str);
            // Documents come first among the resources.
            resource = self.by_url.get(url).copied().or_else(|| {
                let exact = self
                    .references
                    .iter()
                    .position(|other| split_fragment(&other.name).0 == path);
                Some(exact.or_else(|| find_reference(self.references, url))? + 1)
            });
        }
        Ok(resource.and_then(|resource| self.follow(from, resource, fragment)))
    }

    fn follow(&self, from: Location, resource: usize, fragment: &str) -> Option<Location<'a>> {
        let mut location = self.enter(from, self.resources[resource].json);
        let fragment = percent_decode_str(fragment).decode_utf8().ok()?;
        if !fragment.is_empty() && !fragment.starts_with('/') {
            let anchor = self
                .anchors
                .get(&format!("{}#{fragment}", location.resource))?;
            return Some(self.targets[*anchor]);
        }
        for token in fragment.split('/').skip(1) {
            let json = match location.json {
                Json::Array(items) => items.get(token.parse::<usize>().ok()?),
                object => member(object, &token.replace("~1", "/").replace("~0", "~")),
            };
            location = self.enter(location, json?);
        }
        Some(location)
    }
}

fn split_fragment(url: &str) -> (&str, &str) {
    url.split_once('#').unwrap_or((url, ""))
}
