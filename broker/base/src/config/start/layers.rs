//! Merges the file, the environment and the flags, and records each value's origin.

use super::compat::{self, Host, InlineSecrets, LocalHost, NativeSettings, Translation};
use super::kafka_names::{self, Meaning, SECTION};
use super::lines::Lines;
use super::origin::{LoadError, Origin};
use super::resolve::Config;
use super::security::NO_AUTH_METHOD;
use super::services::is_about_a_service;
use crate::config::error::ConfigError;
use crate::config::raw::{RawConfig, SECTION_NAMES, SETTINGS};
use crate::config::setting::SettingValue;
use crate::config::units::Unit;
use logd_proto::collect::CollectBTree;
use std::collections::BTreeMap;
use std::path::Path;
use toml::{Table, Value};

/// Values from flags: `("kafka.addr", "--kafka-addr", "127.0.0.1:9092")`.
pub type Overrides = Vec<(&'static str, &'static str, String)>;

/// The merged settings and each value's origin, by dotted key.
#[derive(Debug, Clone)]
pub struct LoadedConfig {
    pub raw: RawConfig,
    pub origins: BTreeMap<String, Origin>,
    /// Variables of the environment that tell of Kubernetes' services and are no settings.
    pub services: Vec<String>,
    /// Settings under Kafka's names that have no effect, and why.
    pub without_effect: Vec<String>,
    /// Parts of Kafka's configuration that are ignored, although they may matter.
    pub warnings: Vec<String>,
    inline: InlineSecrets,
    /// Only the container image's default would open the admin port, and Kafka's configuration restricts access.
    closes_admin_port: bool,
    /// The inter-broker port is on loopback instead of the container image's default address.
    keeps_rpc_local: bool,
    /// Whether the file was read. If not, mistakes in values may only be due to what it would have
    /// said.
    pub is_whole: bool,
}

impl LoadedConfig {
    /// The settings as the broker uses them, with the passwords that Kafka's configuration holds inline.
    ///
    /// # Errors
    /// The first value that cannot work.
    pub fn resolve(&self) -> Result<Config, ConfigError> {
        let mut config = Config::try_from(self.raw.clone())?;
        self.inline.clone().apply(&mut config);
        config.admin.probes_only |= self.closes_admin_port && !config.admin.addr.ip().is_loopback();
        config.warnings.extend(self.warnings.iter().cloned());
        if self.keeps_rpc_local {
            let note = "the inter-broker listener stays on loopback, because clients need a login or an ACL and this is the \
                        only broker: set tls.ca_file for mTLS, or LOGD_RPC__TLS=off to open it to its network";
            config.notes.push(note.to_owned());
        }
        // A file from `logd config print` names every setting, so an empty one in it has not gone missing.
        let is_set = |key| self.origins.get(key).is_some_and(|o| *o != Origin::Default);
        let is_in_file = |key| matches!(self.origins.get(key), Some(Origin::File(..)));
        let names_no_method = ["auth.required", "auth.mechanisms", "tls.ca_file"]
            .into_iter()
            .all(is_in_file)
            && self.raw.auth.mechanisms.is_empty()
            && self.raw.tls.ca_file.is_empty();
        if is_set("auth.required") && self.raw.auth.required {
            config.requires_login = !names_no_method;
            if names_no_method && !config.authenticates() {
                let warning = format!(
                    "`auth.required` is true, but all clients are accepted, because {NO_AUTH_METHOD}"
                );
                config.warnings.push(warning);
            }
        }
        Ok(config)
    }

    /// Moves the image's inter-broker port to loopback if it would stop the start, and no other broker needs it.
    fn keep_rpc_local(&mut self, native: &NativeSettings) {
        let is_alone = self.raw.node.seeds.is_empty() && self.raw.rpc.advertise.is_empty();
        if !is_alone || !native.is_from_image("rpc.addr") {
            return;
        }
        let Ok(mut config) = self.resolve() else {
            return;
        };
        let unguarded = config.check_open_ports();
        if unguarded.iter().any(|open| open.port == "rpc") {
            self.raw.rpc.addr = format!("127.0.0.1:{}", config.rpc.addr.port());
            self.origins.insert("rpc.addr".to_owned(), Origin::Default);
            self.keeps_rpc_local = true;
        }
    }

    /// A mistake in a value, behind the place where the value was set.
    pub fn placed(&self, mistake: &ConfigError) -> String {
        let mut parts = mistake.key().splitn(3, '.');
        let key = [parts.next(), parts.next()].map(Option::unwrap_or_default);
        let origin = self.origins.get(&key.join("."));
        format!("{}: {mistake}", origin.unwrap_or(&Origin::Default))
    }
}

/// Applies file, environment and flags to the defaults.
///
/// # Errors
/// The first of what [`load_with_errors`] finds wrong.
pub fn load(
    file: Option<&Path>,
    env: impl Iterator<Item = (String, String)>,
    flags: Overrides,
) -> Result<LoadedConfig, LoadError> {
    let (loaded, wrong) = load_with_errors(file, env, flags);
    match wrong.into_iter().next() {
        Some(error) => Err(error),
        None => Ok(loaded),
    }
}

/// Applies file, environment and flags to the defaults, and says everything that is wrong with
/// them: a file that cannot be parsed, a key that does not exist, a value of the wrong type. Those
/// are left out.
pub fn load_with_errors(
    file: Option<&Path>,
    env: impl Iterator<Item = (String, String)>,
    flags: Overrides,
) -> (LoadedConfig, Vec<LoadError>) {
    load_on(&LocalHost, file, env, flags)
}

pub(super) fn load_on(
    host: &dyn Host,
    file: Option<&Path>,
    env: impl Iterator<Item = (String, String)>,
    flags: Overrides,
) -> (LoadedConfig, Vec<LoadError>) {
    let mut loader = ConfigLoader::new();
    if let Some(Err(error)) = file.map(|path| loader.apply_file(path)) {
        loader.errors.push(error);
    }
    let (mut services, mut properties) = (Vec::new(), Vec::new());
    let (of_kafka, env): (Vec<_>, Vec<_>) = env.partition(|v| compat::is_kafka_variable(&v.0));
    for (name, value) in env {
        let Some(key) = name.strip_prefix("LOGD_") else {
            continue;
        };
        let key = key.to_lowercase().replace("__", ".");
        if let Some(property) = key.strip_prefix(SECTION).and_then(|k| k.strip_prefix('.')) {
            properties.push((property.replace('_', "."), value, name));
        } else if !loader.origins.contains_key(&key) && is_about_a_service(&name, &value) {
            services.push(name);
        } else {
            loader.apply_text(&key, &value, Origin::Env(name));
        }
    }
    // After the others, to find those that mean the same.
    for (property, value, name) in properties {
        loader.apply_kafka_property(&property, &value, Origin::Env(name));
    }
    for (key, flag, value) in flags {
        loader.apply_text(key, &value, Origin::Flag(flag.to_owned()));
    }
    let raw = &loader.raw;
    let native = NativeSettings::new(&texts(raw), &loader.origins, raw.compat.container_image);
    let mut translation = compat::translate(&raw.compat, &of_kafka, &native, host);
    let is_translated = translation.errors.is_empty();
    loader.apply_translation(&mut translation);
    let closes_admin_port = translation.restricts_access
        && native.is_from_image("node.insecure")
        && !loader.raw.auth.opens("admin");
    let mut loaded = LoadedConfig {
        raw: loader.raw,
        warnings: translation.warnings,
        inline: translation.inline,
        closes_admin_port,
        keeps_rpc_local: false,
        origins: loader.origins,
        services,
        without_effect: loader.without_effect,
        is_whole: is_translated && !loader.errors.iter().any(LoadError::is_of_whole_file),
    };
    loaded.keep_rpc_local(&native);
    (loaded, loader.errors)
}

/// The settings merged so far, and the errors found.
struct ConfigLoader {
    raw: RawConfig,
    origins: BTreeMap<String, Origin>,
    without_effect: Vec<String>,
    errors: Vec<LoadError>,
}

impl ConfigLoader {
    fn new() -> Self {
        let origins = SETTINGS.iter().map(|s| (s.key.to_owned(), Origin::Default));
        Self {
            raw: RawConfig::default(),
            origins: origins.collect(),
            without_effect: Vec::new(),
            errors: Vec::new(),
        }
    }

    fn apply_translation(&mut self, translation: &mut Translation) {
        self.errors.append(&mut translation.errors);
        self.without_effect.append(&mut translation.notes);
        for (key, value, origin) in translation.settings.drain(..) {
            match value {
                Value::String(text) => self.apply_translated(key, text, origin),
                other => self.apply(&key, other, origin),
            }
        }
    }

    fn apply_file(&mut self, path: &Path) -> Result<(), LoadError> {
        let text = logd_text::read_text(path).map_err(|source| LoadError::Read {
            path: path.to_owned(),
            source,
        })?;
        let mut over: Table = text.parse().map_err(|e| LoadError::Syntax {
            path: path.to_owned(),
            source: Box::new(e),
        })?;
        let lines = Lines::of(&text);
        let origin = |key: &str| Origin::File(path.to_owned(), lines.line(key));
        let properties = over.remove(SECTION);
        for (section, values) in over {
            match values {
                Value::Table(values) if SECTION_NAMES.contains(&section.as_str()) => {
                    for (key, value) in values {
                        let key = format!("{section}.{key}");
                        let origin = origin(&key);
                        self.apply(&key, value, origin);
                    }
                }
                other => self.unknown_section(&section, &other, &origin),
            }
        }
        // After the others, to find those that mean the same.
        for (name, value) in properties.iter().flat_map(|all| leaves("", all)) {
            let origin = origin(&format!("{SECTION}.{name}"));
            self.apply_kafka_property(&name, &text_of(value), origin);
        }
        Ok(())
    }

    fn unknown_section(&mut self, name: &str, value: &Value, origin: &impl Fn(&str) -> Origin) {
        if self.is_misplaced(name, value, origin) {
            return;
        }
        if !value.is_table() {
            return self.unknown(name, &origin(name));
        }
        let suggestion = nearest(name, SECTION_NAMES.iter().copied().chain([SECTION]));
        self.errors.push(LoadError::Unknown {
            origin: origin(name),
            key: name.to_owned(),
            suggestion,
        });
    }

    /// Whether these are Kafka's names, which somebody has copied to where the file's own keys
    /// belong. Says so.
    fn is_misplaced(&mut self, key: &str, value: &Value, origin: &impl Fn(&str) -> Origin) -> bool {
        let names = leaves(key, value).into_iter().map(|(name, _)| name);
        let names = names.filter(|name| kafka_names::is_known(name));
        let before = self.errors.len();
        self.errors.extend(names.map(|name| LoadError::Misplaced {
            origin: origin(&name),
            name,
        }));
        self.errors.len() > before
    }

    /// A setting under the name that Kafka's brokers have for it.
    fn apply_kafka_property(&mut self, name: &str, text: &str, origin: Origin) {
        let name_here = format!("{SECTION}.{name}");
        let (key, value) = match kafka_names::read(name, text) {
            Some(Ok(Meaning::Key(key, value))) => (key.to_owned(), value),
            Some(Ok(Meaning::ForTopics(name, value))) => (format!("{SECTION}.{name}"), value),
            Some(Ok(Meaning::Nothing(why))) => {
                let line = format!("{origin}: `{name}` has no effect: {why}");
                return self.without_effect.push(line);
            }
            Some(Err(why)) => {
                let name = name.to_owned();
                return self.errors.push(LoadError::Kafkas { origin, name, why });
            }
            None => {
                let suggestion = nearest(name, kafka_names::names());
                let key = name_here;
                return self.errors.push(LoadError::Unknown {
                    origin,
                    key,
                    suggestion,
                });
            }
        };
        let other = self.origins.get(&key).filter(|o| o.is_beside(&origin));
        if let Some(other) = other {
            return self.errors.push(LoadError::Twice {
                other: other.clone(),
                key,
                name: name.to_owned(),
                origin,
            });
        }
        self.apply_translated(key, value, origin);
    }

    /// Sets one of our keys, or a default for topics in the section of Kafka's names.
    fn apply_translated(&mut self, key: String, value: String, origin: Origin) {
        match key.strip_prefix(SECTION).and_then(|k| k.strip_prefix('.')) {
            Some(name) => {
                self.raw.kafka_names.insert(name.to_owned(), value);
                self.origins.insert(key, origin);
            }
            None => self.apply_text(&key, &value, origin),
        }
    }

    fn apply(&mut self, key: &str, mut value: Value, origin: Origin) {
        let Some(field) = self.raw.value_mut(key) else {
            if !self.is_misplaced(key, &value, &|_| origin.clone()) {
                self.unknown(key, &origin);
            }
            return;
        };
        if let ("console.enable", Value::Boolean(on)) = (key, &value) {
            value = Value::String(on.to_string());
        }
        let current = field.get();
        let unit = Unit::of(key).filter(|_| current.is_integer());
        if let (Some(_), Value::String(text)) = (unit, &value) {
            return self.apply_text(key, text, origin);
        }
        let misread = in_numbers(&mut value).err();
        let found = || format!("{} ({})", value, value.type_str());
        let wrong = misread.or_else(|| match current.type_str() == value.type_str() {
            true => Some((found(), assign(field, &value).err()?)),
            false => Some((
                found(),
                unit.map_or(current.type_str(), Unit::takes).to_owned(),
            )),
        });
        if let Some((found, expected)) = wrong {
            self.errors.push(LoadError::Type {
                origin,
                key: key.to_owned(),
                found,
                expected,
            });
            return;
        }
        self.origins.insert(key.to_owned(), origin);
    }

    /// A value written as text, as the environment and flags do: it takes the type the key has.
    fn apply_text(&mut self, key: &str, text: &str, origin: Origin) {
        let Some(field) = self.raw.value_mut(key) else {
            return self.unknown(key, &origin);
        };
        match typed(&field.get(), key, text) {
            Ok(value) => self.apply(key, value, origin),
            Err(expected) => self.errors.push(LoadError::Type {
                origin,
                key: key.to_owned(),
                found: format!("`{text}`"),
                expected,
            }),
        }
    }

    fn unknown(&mut self, key: &str, origin: &Origin) {
        let known = || self.origins.keys().map(String::as_str);
        let suggestion = match origin {
            Origin::Env(_) if kafka_names::is_known(&key.replace('_', ".")) => {
                Some(variable(&format!("{SECTION}.{}", key.replace('.', "_"))))
            }
            // The section is easily forgotten in a variable's name.
            Origin::Env(_) => {
                let named = known().filter(|k| k.split_once('.').is_some_and(|(_, n)| n == key));
                let mut names: Vec<String> = named.map(variable).collect();
                names.extend(
                    nearest(key, known())
                        .filter(|_| names.is_empty())
                        .map(|k| variable(&k)),
                );
                (!names.is_empty()).then(|| names.join("` or `"))
            }
            _ => nearest(key, known()),
        };
        self.errors.push(LoadError::Unknown {
            origin: origin.clone(),
            key: key.to_owned(),
            suggestion,
        });
    }
}

/// The variable of the environment that sets a key.
fn variable(key: &str) -> String {
    format!("LOGD_{}", key.to_uppercase().replace('.', "__"))
}

/// Replaces times and sizes in a list of tables by plain numbers.
///
/// # Errors
/// The first that cannot be read, and what would be taken.
fn in_numbers(list: &mut Value) -> Result<(), (String, String)> {
    let items = list.as_array_mut().into_iter().flatten();
    for (name, field) in items.filter_map(Value::as_table_mut).flatten() {
        if let (Some(unit), Value::String(text)) = (Unit::of(name), &*field) {
            let number = unit.read(text);
            let number = number.map_err(|takes| (format!("`{text}` ({name})"), takes))?;
            *field = Value::Integer(number);
        }
    }
    Ok(())
}

/// What stands in a value and the tables inside it, by dotted name: Kafka's names have dots, which
/// TOML reads as tables.
fn leaves<'v>(name: &str, value: &'v Value) -> Vec<(String, &'v Value)> {
    let Value::Table(table) = value else {
        return vec![(name.to_owned(), value)];
    };
    let inner = table.iter().flat_map(|(part, value)| match name {
        "" => leaves(part, value),
        name => leaves(&format!("{name}.{part}"), value),
    });
    inner.collect()
}

/// A text as a value of the type that a key has, or what it would have to be.
fn typed(slot: &Value, key: &str, text: &str) -> Result<Value, String> {
    match slot {
        Value::String(_) => Ok(Value::String(text.to_owned())),
        Value::Integer(_) => match Unit::of(key) {
            Some(unit) => unit.read(text),
            None => text.parse().map_err(|_| "an integer".to_owned()),
        }
        .map(Value::Integer),
        Value::Boolean(_) => text
            .parse()
            .map(Value::Boolean)
            .map_err(|_| "true or false".to_owned()),
        Value::Array(_) => {
            let items = text.split(',').map(str::trim).filter(|s| !s.is_empty());
            let item = |s: &str| match key {
                "kafka.listeners" => listener(s).ok_or(LISTENERS.to_owned()),
                _ => Ok(Value::String(s.to_owned())),
            };
            items.map(item).collect::<Result<_, _>>().map(Value::Array)
        }
        other => Err(other.type_str().to_owned()),
    }
}

/// Why a value cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OverlayError {
    #[error("there is no key `{0}`")]
    Unknown(String),
    #[error("`{key}` is `{text}`, expected {expected}")]
    Type {
        key: String,
        text: String,
        expected: String,
    },
}

/// Applies values given as text, by dotted key.
///
/// # Errors
/// A key that does not exist, or a value that is not of its type.
pub fn overlay<'a>(
    base: &RawConfig,
    values: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<RawConfig, OverlayError> {
    let mut raw = base.clone();
    for (key, text) in values {
        let unknown = || OverlayError::Unknown(key.to_owned());
        let field = raw.value_mut(key).ok_or_else(unknown)?;
        let assigned = typed(&field.get(), key, text).and_then(|value| assign(field, &value));
        assigned.map_err(|expected| OverlayError::Type {
            key: key.to_owned(),
            text: text.to_owned(),
            expected,
        })?;
    }
    Ok(raw)
}

/// Stores a value of the right TOML type. If the field's Rust type cannot hold it, returns what was expected.
fn assign(field: &mut dyn SettingValue, value: &Value) -> Result<(), String> {
    field.set(value.clone()).map_err(|error| match value {
        Value::Integer(..0) => "a non-negative number".to_owned(),
        Value::Integer(_) => "a smaller number".to_owned(),
        _ => format!("another form: {}", error.message()),
    })
}

/// Every value as text, by dotted key: what [`overlay`] would take.
pub fn texts(raw: &RawConfig) -> BTreeMap<String, String> {
    let own = raw.entries();
    let own = own.map(|(setting, value)| (setting.key.to_owned(), text_of(&value.get())));
    let kafka = raw.kafka_names.iter();
    let kafka = kafka.map(|(name, value)| (format!("{SECTION}.{name}"), value.clone()));
    own.chain(kafka).collect_btree()
}

fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text_of).collect::<Vec<_>>().join(","),
        Value::Table(listener) => {
            let field = |key: &str| listener.get(key).map(text_of).unwrap_or_default();
            match (field("name"), field("addr"), field("advertise")) {
                (name, addr, advertise) if advertise.is_empty() => format!("{name}={addr}"),
                (name, addr, advertise) => format!("{name}={addr}/{advertise}"),
            }
        }
        other => other.to_string(),
    }
}

const LISTENERS: &str =
    "listeners separated by commas, each NAME=HOST:PORT or NAME=HOST:PORT/ADVERTISED_HOST:PORT";

/// A listener as text: `inside=0.0.0.0:9092/kafka-1:9092`.
fn listener(text: &str) -> Option<Value> {
    let (name, addresses) = text.split_once('=')?;
    let (addr, advertise) = addresses.split_once('/').unwrap_or((addresses, ""));
    if name.trim().is_empty() || addr.trim().is_empty() {
        return None;
    }
    let fields = [("name", name), ("addr", addr), ("advertise", advertise)];
    let fields = fields.map(|(key, value)| (key.to_owned(), value.trim().into()));
    Some(Value::Table(Table::from_iter(fields)))
}

/// The candidate within two fifths of its length in edits, if there is one.
fn nearest<'a>(word: &str, candidates: impl Iterator<Item = &'a str>) -> Option<String> {
    let scored = candidates.map(|c| (strsim::levenshtein(word, c), c));
    let (distance, best) = scored.min()?;
    (distance <= (best.len() * 2 / 5).max(1)).then(|| best.to_owned())
}

#[cfg(test)]
mod tests;
