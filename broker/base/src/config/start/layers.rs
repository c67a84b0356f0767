//! Laying the sources over each other, and remembering where each value came from.

use super::error::ConfigError;
use super::kafka_names::{self, Meaning, SECTION};
use super::lines::Lines;
use super::origin::{LoadError, Origin};
use super::raw::Raw;
use super::services::is_about_a_service;
use crate::config::units::Unit;
use std::collections::BTreeMap;
use std::path::Path;
use toml::{Table, Value};

/// Values from flags: `("kafka.addr", "--kafka-addr", "127.0.0.1:9092")`.
pub type Overrides = Vec<(&'static str, &'static str, String)>;

/// The merged settings and each value's origin, by dotted key.
#[derive(Debug, Clone)]
pub struct Loaded {
    pub raw: Raw,
    pub origins: BTreeMap<String, Origin>,
    /// Variables of the environment that tell of Kubernetes' services and are no settings.
    pub services: Vec<String>,
    /// Settings under Kafka's names that have no effect, and why.
    pub without_effect: Vec<String>,
    /// Whether the file was read. If not, mistakes in values may only be due to what it would have
    /// said.
    pub is_whole: bool,
}

impl Loaded {
    /// A mistake in a value, behind the place where the value was set.
    pub fn placed(&self, mistake: &ConfigError) -> String {
        let mut parts = mistake.key().splitn(3, '.');
        let key = [parts.next(), parts.next()].map(Option::unwrap_or_default);
        let origin = self.origins.get(&key.join("."));
        format!("{}: {mistake}", origin.unwrap_or(&Origin::Default))
    }
}

/// Lays file, environment and flags over the defaults.
///
/// # Errors
/// The first of what [`load_all`] finds wrong.
pub fn load(
    file: Option<&Path>,
    env: impl Iterator<Item = (String, String)>,
    flags: Overrides,
) -> Result<Loaded, LoadError> {
    let (loaded, wrong) = load_all(file, env, flags)?;
    match wrong.into_iter().next() {
        Some(error) => Err(error),
        None => Ok(loaded),
    }
}

/// Lays file, environment and flags over the defaults, and says everything that is wrong with
/// them: a file that cannot be parsed, a key that does not exist, a value of the wrong type. Those
/// are left out.
///
/// # Errors
/// If the rest does not fit together, which would be a mistake of ours.
pub fn load_all(
    file: Option<&Path>,
    env: impl Iterator<Item = (String, String)>,
    flags: Overrides,
) -> Result<(Loaded, Vec<LoadError>), LoadError> {
    let mut layers = Layers::new();
    if let Some(Err(error)) = file.map(|path| layers.lay_file(path)) {
        layers.wrong.push(error);
    }
    let (mut services, mut kafkas) = (Vec::new(), Vec::new());
    for (name, value) in env {
        let Some(key) = name.strip_prefix("LOGD_") else {
            continue;
        };
        let key = key.to_lowercase().replace("__", ".");
        if let Some(kafkas_name) = key.strip_prefix(SECTION).and_then(|k| k.strip_prefix('.')) {
            kafkas.push((kafkas_name.replace('_', "."), value, name));
        } else if !layers.origins.contains_key(&key) && is_about_a_service(&name, &value) {
            services.push(name);
        } else {
            layers.lay_text(&key, &value, Origin::Env(name));
        }
    }
    // After the others, to find those that mean the same.
    for (kafkas_name, value, name) in kafkas {
        layers.lay_kafkas(&kafkas_name, &value, Origin::Env(name));
    }
    for (key, flag, value) in flags {
        layers.lay_text(key, &value, Origin::Flag(flag.to_owned()));
    }
    let raw = Value::Table(layers.table).try_into();
    let raw = raw.map_err(|e| LoadError::Shape(Box::new(e)))?;
    let loaded = Loaded {
        raw,
        origins: layers.origins,
        services,
        without_effect: layers.without_effect,
        is_whole: !layers.wrong.iter().any(LoadError::is_of_whole_file),
    };
    Ok((loaded, layers.wrong))
}

/// The settings laid over each other so far, and the mistakes found.
struct Layers {
    table: Table,
    origins: BTreeMap<String, Origin>,
    without_effect: Vec<String>,
    wrong: Vec<LoadError>,
}

impl Layers {
    fn new() -> Self {
        let table = Table::try_from(Raw::default()).unwrap_or_default();
        let origins = keys(&table).into_iter().map(|k| (k, Origin::Default));
        Self {
            origins: origins.collect(),
            table,
            without_effect: Vec::new(),
            wrong: Vec::new(),
        }
    }

    fn lay_file(&mut self, path: &Path) -> Result<(), LoadError> {
        let text = std::fs::read_to_string(path).map_err(|source| LoadError::Read {
            path: path.to_owned(),
            source,
        })?;
        let mut over: Table = text.parse().map_err(|e| LoadError::Syntax {
            path: path.to_owned(),
            source: Box::new(e),
        })?;
        let lines = Lines::of(&text);
        let origin = |key: &str| Origin::File(path.to_owned(), lines.line(key));
        let kafkas = over.remove(SECTION);
        for (section, values) in over {
            match values {
                Value::Table(values) if self.table.contains_key(&section) => {
                    for (key, value) in values {
                        let key = format!("{section}.{key}");
                        let origin = origin(&key);
                        self.lay(&key, value, origin);
                    }
                }
                other => self.unknown_section(&section, &other, &origin),
            }
        }
        // After the others, to find those that mean the same.
        for (name, value) in kafkas.iter().flat_map(|all| leaves("", all)) {
            let origin = origin(&format!("{SECTION}.{name}"));
            self.lay_kafkas(&name, &text_of(value), origin);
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
        let suggestion = nearest(name, self.table.keys().map(String::as_str).chain([SECTION]));
        self.wrong.push(LoadError::Unknown {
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
        let before = self.wrong.len();
        self.wrong.extend(names.map(|name| LoadError::Misplaced {
            origin: origin(&name),
            name,
        }));
        self.wrong.len() > before
    }

    /// A setting under the name that Kafka's brokers have for it.
    fn lay_kafkas(&mut self, name: &str, text: &str, origin: Origin) {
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
                return self.wrong.push(LoadError::Kafkas { origin, name, why });
            }
            None => {
                let suggestion = nearest(name, kafka_names::names());
                let key = name_here;
                return self.wrong.push(LoadError::Unknown {
                    origin,
                    key,
                    suggestion,
                });
            }
        };
        let other = self.origins.get(&key).filter(|o| o.is_beside(&origin));
        if let Some(other) = other {
            return self.wrong.push(LoadError::Twice {
                other: other.clone(),
                key,
                name: name.to_owned(),
                origin,
            });
        }
        match key.strip_prefix(SECTION).and_then(|k| k.strip_prefix('.')) {
            Some(name) => {
                let section = self
                    .table
                    .entry(SECTION)
                    .or_insert(Value::Table(Table::new()));
                if let Value::Table(section) = section {
                    section.insert(name.to_owned(), Value::String(value));
                }
                self.origins.insert(key, origin);
            }
            None => self.lay_text(&key, &value, origin),
        }
    }

    fn lay(&mut self, key: &str, mut value: Value, origin: Origin) {
        let Some(place) = slot(&mut self.table, key) else {
            if !self.is_misplaced(key, &value, &|_| origin.clone()) {
                self.unknown(key, &origin);
            }
            return;
        };
        if let ("console.enable", Value::Boolean(on)) = (key, &value) {
            value = Value::String(on.to_string());
        }
        let unit = Unit::of(key).filter(|_| place.is_integer());
        if let (Some(_), Value::String(text)) = (unit, &value) {
            return self.lay_text(key, text, origin);
        }
        let misread = in_numbers(&mut value).err();
        let found = || format!("{} ({})", value, value.type_str());
        let wrong = misread.or_else(|| match place.type_str() == value.type_str() {
            true => Some((found(), unfit(key, &value)?)),
            false => Some((
                found(),
                unit.map_or(place.type_str(), Unit::takes).to_owned(),
            )),
        });
        if let Some((found, expected)) = wrong {
            self.wrong.push(LoadError::Type {
                origin,
                key: key.to_owned(),
                found,
                expected,
            });
            return;
        }
        *place = value;
        self.origins.insert(key.to_owned(), origin);
    }

    /// A value written as text, as the environment and flags do: it takes the type the key has.
    fn lay_text(&mut self, key: &str, text: &str, origin: Origin) {
        let Some(place) = slot(&mut self.table, key) else {
            return self.unknown(key, &origin);
        };
        match typed(place, key, text) {
            Ok(value) => self.lay(key, value, origin),
            Err(expected) => self.wrong.push(LoadError::Type {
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
        self.wrong.push(LoadError::Unknown {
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

/// Every dotted key of the defaults.
fn keys(table: &Table) -> Vec<String> {
    let sections = table.iter().filter_map(|(s, v)| Some((s, v.as_table()?)));
    sections
        .flat_map(|(s, t)| t.keys().map(move |k| format!("{s}.{k}")))
        .collect()
}

/// What a value must be in addition to having the right type: -1 does not fit where no number can
/// be below zero.
fn unfit(key: &str, value: &Value) -> Option<String> {
    let mut table = Table::try_from(Raw::default()).ok()?;
    *slot(&mut table, key)? = value.clone();
    let error = Value::Table(table).try_into::<Raw>().err()?;
    Some(match value {
        Value::Integer(..0) => "a non-negative number".to_owned(),
        Value::Integer(_) => "a smaller number".to_owned(),
        _ => format!("another form: {}", error.message()),
    })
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

/// Why a value cannot be laid over settings.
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

/// Lays values written as text over settings, by dotted key.
///
/// # Errors
/// A key that does not exist, or a value that is not of its type.
pub fn overlay<'a>(
    base: &Raw,
    values: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<Raw, OverlayError> {
    let table = Table::try_from(base);
    let mut table = table.map_err(|e| misfit("settings", "what is there", &e.to_string()))?;
    for (key, text) in values {
        let place = slot(&mut table, key).ok_or_else(|| OverlayError::Unknown(key.to_owned()))?;
        let value = typed(place, key, text).map_err(|expected| misfit(key, text, &expected))?;
        if let Some(expected) = unfit(key, &value) {
            return Err(misfit(key, text, &expected));
        }
        *place = value;
    }
    let raw = Value::Table(table).try_into();
    raw.map_err(|e: toml::de::Error| misfit("settings", "what was given", e.message()))
}

fn misfit(key: &str, text: &str, expected: &str) -> OverlayError {
    OverlayError::Type {
        key: key.to_owned(),
        text: text.to_owned(),
        expected: expected.to_owned(),
    }
}

/// Every value as text, by dotted key: what [`overlay`] would take.
pub fn texts(raw: &Raw) -> BTreeMap<String, String> {
    let table = Table::try_from(raw).unwrap_or_default();
    let sections = table.iter().filter_map(|(s, v)| Some((s, v.as_table()?)));
    let each = |(section, values): (&String, &Table)| {
        let text = |(key, value): (&String, &Value)| (format!("{section}.{key}"), text_of(value));
        values.iter().map(text).collect::<Vec<_>>()
    };
    sections.flat_map(each).collect()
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

fn slot<'t>(table: &'t mut Table, key: &str) -> Option<&'t mut Value> {
    let (section, name) = key.split_once('.')?;
    table.get_mut(section)?.as_table_mut()?.get_mut(name)
}

/// The candidate within two fifths of its length in edits, if there is one.
fn nearest<'a>(word: &str, candidates: impl Iterator<Item = &'a str>) -> Option<String> {
    let scored = candidates.map(|c| (strsim::levenshtein(word, c), c));
    let (distance, best) = scored.min()?;
    (distance <= (best.len() * 2 / 5).max(1)).then(|| best.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env(pairs: &[(&str, &str)]) -> std::vec::IntoIter<(String, String)> {
        pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect::<Vec<_>>()
            .into_iter()
    }

    fn file(text: &str) -> tempfile::NamedTempFile {
        let f = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(f.path(), text).unwrap();
        f
    }

    #[test]
    fn flags_beat_the_environment_beats_the_file_beats_the_default() {
        let f = file(
            "[kafka]\naddr = \"1.1.1.1:1\"\nfetch_max_bytes = 3000\n[admin]\naddr = \"1.1.1.1:2\"\n",
        );
        let flags = vec![("kafka.addr", "--kafka-addr", "3.3.3.3:3".to_owned())];
        let loaded = load(
            Some(f.path()),
            env(&[
                ("LOGD_KAFKA__ADDR", "2.2.2.2:2"),
                ("LOGD_ADMIN__ADDR", "2.2.2.2:9"),
            ]),
            flags,
        )
        .unwrap();
        assert_eq!(loaded.raw.kafka.addr, "3.3.3.3:3");
        assert_eq!(loaded.raw.admin.addr, "2.2.2.2:9");
        assert_eq!(loaded.raw.kafka.fetch_max_bytes, 3000);
        assert_eq!(
            loaded.origins["kafka.addr"],
            Origin::Flag("--kafka-addr".into())
        );
        assert_eq!(
            loaded.origins["admin.addr"],
            Origin::Env("LOGD_ADMIN__ADDR".into())
        );
        assert_eq!(loaded.origins["rpc.addr"], Origin::Default);
    }

    #[test]
    fn an_unknown_key_is_an_error_with_a_suggestion() {
        let f = file("[kafka]\nadress = \"x\"\n");
        let error = load(Some(f.path()), env(&[]), vec![])
            .unwrap_err()
            .to_string();
        assert!(
            error.ends_with("unknown key `kafka.adress`; did you mean `kafka.addr`?"),
            "{error}"
        );
        let error = load(None, env(&[("LOGD_STORAGE__RESERVE_BYTE", "1")]), vec![])
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("did you mean `LOGD_STORAGE__RESERVE_BYTES`?"),
            "{error}"
        );
        let f = file("[storag]\nreserve_bytes = 1\n");
        let error = load(Some(f.path()), env(&[]), vec![])
            .unwrap_err()
            .to_string();
        assert!(error.contains("did you mean `storage`?"), "{error}");
    }

    #[test]
    fn a_variable_without_its_section_is_an_error_that_names_the_right_one() {
        let said = |name| {
            load(None, env(&[(name, "/x")]), vec![])
                .unwrap_err()
                .to_string()
        };
        let expected = "environment LOGD_DATA_DIR: unknown key `data_dir`; did you mean `LOGD_NODE__DATA_DIR`?";
        assert_eq!(said("LOGD_DATA_DIR"), expected);
        assert!(said("LOGD_NODE_DATA_DIR").ends_with("did you mean `LOGD_NODE__DATA_DIR`?"));
        let several = said("LOGD_ADVERTISE");
        assert!(
            several.ends_with("`LOGD_KAFKA__ADVERTISE` or `LOGD_RPC__ADVERTISE`?"),
            "{several}"
        );
    }

    #[test]
    fn what_kubernetes_says_of_services_is_no_setting() {
        let vars = [
            ("LOGD_SERVICE_HOST", "10.0.0.1"),
            ("LOGD_PORT", "tcp://10.0.0.1:9092"),
        ];
        let loaded = load(None, env(&vars), vec![]).unwrap();
        assert_eq!(loaded.raw, Raw::default());
        assert_eq!(loaded.services, ["LOGD_SERVICE_HOST", "LOGD_PORT"]);
        assert!(load(None, env(&[("LOGD_PORT", "9092")]), vec![]).is_err());
    }

    #[test]
    fn all_that_is_wrong_is_said_and_the_rest_is_taken() {
        let f = file("[kafka]\nadress = \"x\"\nfetch_max_bytes = -5\n[storag]\nx = 1\n");
        let vars = [
            ("LOGD_LIMITS__MAX_CONNECTIONS", "many"),
            ("LOGD_ADMIN__ADDR", "1.1.1.1:1"),
        ];
        let (loaded, wrong) = load_all(Some(f.path()), env(&vars), vec![]).unwrap();
        assert_eq!(loaded.raw.admin.addr, "1.1.1.1:1");
        let said: Vec<String> = wrong.iter().map(ToString::to_string).collect();
        let said = said.join("\n");
        assert_eq!(wrong.len(), 4, "{said}");
        assert!(
            said.contains("is -5 (integer), expected a non-negative number"),
            "{said}"
        );
    }

    #[test]
    fn a_number_that_does_not_fit_is_named_with_what_would() {
        let raw = Raw::default();
        let refused = overlay(&raw, [("limits.max_connections", "-1")]).unwrap_err();
        let expected = "`limits.max_connections` is `-1`, expected a non-negative number";
        assert_eq!(refused.to_string(), expected);
        let large = overlay(&raw, [("node.feature_level_max", "5000000000")]).unwrap_err();
        assert!(
            large.to_string().ends_with("expected a smaller number"),
            "{large}"
        );
    }

    #[test]
    fn a_value_of_the_wrong_type_says_what_was_expected() {
        let error = load(
            None,
            env(&[("LOGD_TOPICS__DEFAULT_PARTITIONS", "many")]),
            vec![],
        )
        .unwrap_err()
        .to_string();
        assert_eq!(
            error,
            "environment LOGD_TOPICS__DEFAULT_PARTITIONS: `topics.default_partitions` is `many`, expected an integer"
        );
    }

    #[test]
    fn every_value_has_a_text_that_is_taken_back() {
        let raw = Raw::default();
        let all = texts(&raw);
        assert_eq!(all["kafka.fetch_max_bytes"], "57671680");
        assert_eq!(all["topics.auto_create"], "true");
        let pairs = all.iter().map(|(k, v)| (k.as_str(), v.as_str()));
        assert_eq!(overlay(&raw, pairs).unwrap(), raw);
        let text = "in=127.0.0.1:1,out=127.0.0.1:2/example.org:9";
        let listeners = overlay(&raw, [("kafka.listeners", text)]).unwrap();
        assert_eq!(texts(&listeners)["kafka.listeners"], text);
    }

    #[test]
    fn what_is_laid_over_must_be_a_key_and_of_its_type() {
        let refused = |key, text| overlay(&Raw::default(), [(key, text)]).unwrap_err();
        assert!(matches!(refused("no.key", "1"), OverlayError::Unknown(_)));
        for (key, text) in [
            ("limits.max_connections", "many"),
            ("limits.max_connections", "-1"),
            ("topics.default_replication_factor", "70000"),
            ("topics.auto_create", "yes"),
        ] {
            let error = refused(key, text);
            assert!(matches!(error, OverlayError::Type { .. }), "{error}");
            assert!(error.to_string().contains(key), "{error}");
        }
    }

    #[test]
    fn several_listeners_have_names() {
        let f = file(
            "[[kafka.listeners]]\nname = \"in\"\naddr = \"127.0.0.1:1\"\n[[kafka.listeners]]\nname = \"out\"\naddr = \"127.0.0.1:2\"\nadvertise = \"example.org:9\"\n",
        );
        let loaded = load(Some(f.path()), env(&[]), vec![]).unwrap();
        assert_eq!(loaded.raw.kafka.listeners.len(), 2);
        // The same by environment, which containers are configured with.
        let text = "in=127.0.0.1:1, out=127.0.0.1:2/example.org:9";
        let by_env = load(None, env(&[("LOGD_KAFKA__LISTENERS", text)]), vec![]).unwrap();
        assert_eq!(by_env.raw.kafka, loaded.raw.kafka);
        for wrong in ["127.0.0.1:1", "=127.0.0.1:1", "in=", "in=/x:1"] {
            let error = load(None, env(&[("LOGD_KAFKA__LISTENERS", wrong)]), vec![]);
            let error = error.unwrap_err().to_string();
            assert!(error.contains("each NAME=HOST:PORT"), "{wrong}: {error}");
        }
    }
}
