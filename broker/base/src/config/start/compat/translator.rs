//! The state of one translation, and its result.

use super::host::Host;
use super::inline::InlineSecrets;
use super::properties::{Properties, Property};
use crate::config::setting::AUTO;
use crate::config::start::origin::{LoadError, Origin};
use std::collections::BTreeMap;
use toml::Value;

/// The variables of `docker/Dockerfile`. Unlike values that the user chose, they give way to Kafka's properties.
pub(super) const IMAGE_DEFAULTS: [(&str, &str); 6] = [
    ("node.data_dir", "/var/lib/logd"),
    ("node.insecure", "true"),
    ("kafka.addr", "0.0.0.0:9092"),
    ("kafka.advertise", "localhost:9092"),
    ("admin.addr", "0.0.0.0:9644"),
    ("rpc.addr", "0.0.0.0:9645"),
];

/// What logd's own file, variables and flags set.
pub(in crate::config::start) struct NativeSettings {
    chosen: BTreeMap<String, String>,
    from_image: Vec<String>,
}

impl NativeSettings {
    /// `values`: the text of every setting.
    pub fn new(
        values: &BTreeMap<String, String>,
        origins: &BTreeMap<String, Origin>,
        in_image: bool,
    ) -> Self {
        let (mut chosen, mut from_image) = (BTreeMap::new(), Vec::new());
        for (key, origin) in origins {
            let value = values.get(key).cloned().unwrap_or_default();
            let is_image_default =
                in_image && IMAGE_DEFAULTS.contains(&(key.as_str(), value.as_str()));
            match origin {
                Origin::Default => {}
                // "auto" leaves the choice open.
                _ if value == AUTO => {}
                Origin::Env(_) if is_image_default => from_image.push(key.clone()),
                _ => drop(chosen.insert(key.clone(), value)),
            }
        }
        Self { chosen, from_image }
    }

    /// The value that the user chose.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.chosen.get(key).map(String::as_str)
    }

    pub fn has(&self, key: &str) -> bool {
        self.chosen.contains_key(key)
    }

    pub fn is_from_image(&self, key: &str) -> bool {
        self.from_image.iter().any(|known| known == key)
    }
}

#[derive(Default)]
pub(in crate::config::start) struct Translation {
    /// By logd's key. A string is parsed like the value of a variable.
    pub settings: Vec<(String, Value, Origin)>,
    pub inline: InlineSecrets,
    /// Kafka's configuration authenticates or authorizes clients, or admits only local ones.
    pub restricts_access: bool,
    pub notes: Vec<String>,
    pub warnings: Vec<String>,
    pub errors: Vec<LoadError>,
}

pub(super) struct Translator<'a> {
    pub properties: Properties,
    pub native: &'a NativeSettings,
    pub host: &'a dyn Host,
    pub result: Translation,
    /// Bitnami's variables are set beside a mounted file. Its image requires client certificates by default, unless it
    /// reads a mounted file.
    pub is_client_auth_ambiguous: bool,
    /// The labels of the ignored properties, by reason.
    ignored: BTreeMap<String, Vec<String>>,
    /// The labels of the properties for which logd has no equivalent.
    unsupported: Vec<String>,
}

impl<'a> Translator<'a> {
    pub fn new(native: &'a NativeSettings, host: &'a dyn Host) -> Self {
        Self {
            properties: Properties::default(),
            native,
            host,
            result: Translation::default(),
            is_client_auth_ambiguous: false,
            ignored: BTreeMap::new(),
            unsupported: Vec::new(),
        }
    }

    /// Sets the setting that `source` stands for, unless the user has set it.
    pub fn set(&mut self, key: &str, value: impl Into<Value>, source: &Property) {
        if self.native.has(key) {
            self.overridden(source, key);
        }
        self.imply(key, value, &source.origin);
    }

    /// Sets a setting that follows from a property with other effects too, unless the user has set it.
    pub fn imply(&mut self, key: &str, value: impl Into<Value>, origin: &Origin) {
        if !self.native.has(key) {
            let setting = (key.to_owned(), value.into(), origin.clone());
            self.result.settings.push(setting);
        }
    }

    pub fn overridden(&mut self, property: &Property, key: &str) {
        self.ignore(property, &format!("logd's own `{key}` is set"));
    }

    pub fn ignore(&mut self, property: &Property, why: &str) {
        if !self.is_ignored(property) {
            let labels = self.ignored.entry(why.to_owned()).or_default();
            labels.push(property.label());
        }
    }

    /// Ignores a property with a warning, because it may matter.
    pub fn unsupported(&mut self, property: &Property) {
        self.unsupported.push(property.label());
    }

    pub fn is_ignored(&self, property: &Property) -> bool {
        let label = property.label();
        let mut labels = self.ignored.values().flatten().chain(&self.unsupported);
        labels.any(|known| *known == label)
    }

    /// Stops the start. `why` says what to do, and contains no secret.
    pub fn refuse(&mut self, property: &Property, why: impl Into<String>) {
        let error = LoadError::Kafkas {
            origin: property.origin.clone(),
            name: property.name.escape_debug().to_string(),
            why: why.into(),
        };
        let text = error.to_string();
        if self.result.errors.iter().all(|e| e.to_string() != text) {
            self.result.errors.push(error);
        }
    }

    pub fn has_errors(&self) -> bool {
        !self.result.errors.is_empty()
    }

    pub fn finish(mut self) -> Translation {
        let notes = self.ignored.into_iter();
        let notes = notes.map(|(why, labels)| format!("ignoring {}: {why}", labels.join(", ")));
        self.result.notes.extend(notes);
        if !self.unsupported.is_empty() {
            let names = self.unsupported.join(", ");
            let warning = format!("ignoring {names}: logd has no equivalent");
            self.result.warnings.push(warning);
        }
        self.result
    }
}
