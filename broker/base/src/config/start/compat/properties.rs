//! Kafka's properties with their origins, and which of them the translation has used.

use crate::config::start::origin::Origin;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const BITNAMI_PREFIX: &str = "KAFKA_CFG_";

/// The JVM option that names the JAAS file, and the property under which its value is kept here.
pub(super) const JAAS_FILE: &str = "java.security.auth.login.config";

/// Not `Debug`, because the value may be a password.
#[derive(Clone)]
pub(super) struct Property {
    /// In the form of [`normalize`].
    pub name: String,
    pub value: String,
    pub origin: Origin,
}

impl Property {
    /// The non-empty items of a comma-separated list.
    pub fn items(&self) -> impl Iterator<Item = &str> {
        let items = self.value.split(',').map(str::trim);
        items.filter(|item| !item.is_empty())
    }

    /// Whether this is the property `name`, for all listeners or for one.
    pub fn is(&self, name: &str) -> bool {
        self.names().any(|known| known == name)
    }

    /// Its name, and each that could remain without the prefix of a listener, whose own name may contain dots.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let rest = self.name.strip_prefix("listener.name.").unwrap_or_default();
        let suffixes = rest.match_indices('.').map(|(at, _)| &rest[at + 1..]);
        [self.name.as_str()].into_iter().chain(suffixes)
    }

    /// Whether Kafka treats its value as if the property were not set.
    pub fn is_unset(&self) -> bool {
        let has_meaning = self.name == "log.cleanup.policy"
            || self.name == "ssl.principal.mapping.rules"
            || self.is("sasl.kerberos.principal.to.local.rules")
            // A listener without mechanisms does not inherit those of the others.
            || (self.name.starts_with("listener.name.") && self.is("sasl.enabled.mechanisms"));
        self.value.is_empty() && !has_meaning
    }

    pub fn is_bitnami_variable(&self) -> bool {
        matches!(&self.origin, Origin::Env(name) if name.starts_with(BITNAMI_PREFIX))
    }

    /// How a list of ignored properties shows it.
    pub fn label(&self) -> String {
        match &self.origin {
            Origin::File(path, line) if logd_properties::is_property_name(&self.name) => {
                format!("{} ({}:{line})", self.name, path.display())
            }
            Origin::File(path, line) => format!("{}:{line}", path.display()),
            Origin::Env(variable) => variable.escape_debug().to_string(),
            Origin::Default | Origin::Flag(_) => self.name.clone(),
        }
    }
}

/// A name in lower case, with one dot for each run of `.`, `_` and `-`. Only listener and mechanism names contain the
/// last two, and each image spells them differently in a variable.
pub(super) fn normalize(name: &str) -> String {
    let words = name.split(['.', '_', '-']).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(".").to_lowercase()
}

#[derive(Default)]
pub(super) struct Properties {
    all: BTreeMap<String, Property>,
    used: BTreeSet<String>,
    /// Kafka's names for the listeners' own properties that were looked up.
    of_listeners: BTreeSet<String>,
}

impl Properties {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Replaces an earlier value. An empty value unsets most properties.
    pub fn insert(&mut self, name: String, value: String, origin: Origin) {
        let is_stray_line =
            matches!(origin, Origin::File(..)) && !logd_properties::is_property_name(&name);
        let property = Property {
            name: name.clone(),
            value,
            origin,
        };
        match property.is_unset() && !is_stray_line {
            true => self.all.remove(&name),
            false => self.all.insert(name, property),
        };
    }

    /// Looks at a property without using it.
    pub fn peek(&self, name: &str) -> Option<Property> {
        self.all.get(name).cloned()
    }

    pub fn get(&mut self, name: &str) -> Option<Property> {
        self.used.insert(name.to_owned());
        self.peek(name)
    }

    /// `listener.name.LISTENER.NAME`.
    pub fn prefixed(&mut self, listener: &str, name: &str) -> Option<Property> {
        let exact = format!("listener.name.{listener}.{name}").to_lowercase();
        let property = self.get(&normalize(&exact));
        self.of_listeners.insert(exact);
        property
    }

    /// The names in a file that the translation has taken the property `name` for. Those of a listener and a mechanism
    /// keep their `_` and `-`.
    pub fn exact_names(&self, name: &str) -> Vec<String> {
        if !name.starts_with("listener.name.") {
            return vec![name.to_owned()];
        }
        let exact = self.of_listeners.iter();
        exact.filter(|e| normalize(e) == name).cloned().collect()
    }

    /// The listener's own value, or else that of all listeners.
    pub fn for_listener(&mut self, listener: &str, name: &str) -> Option<Property> {
        self.prefixed(listener, name).or_else(|| self.get(name))
    }

    pub fn unused(&self) -> Vec<Property> {
        let unused = self.all.values().filter(|p| !self.used.contains(&p.name));
        unused.cloned().collect()
    }
}
