//! Kafka's properties with their origins, and which of them the translation has used.

use crate::config::start::origin::Origin;
use std::collections::{BTreeMap, BTreeSet};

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
}

impl Properties {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Replaces an earlier value. An empty value unsets the property.
    pub fn insert(&mut self, name: String, value: String, origin: Origin) {
        let is_stray_line =
            matches!(origin, Origin::File(..)) && !logd_properties::is_property_name(&name);
        if value.is_empty() && !is_stray_line {
            self.all.remove(&name);
            return;
        }
        let property = Property {
            name: name.clone(),
            value,
            origin,
        };
        self.all.insert(name, property);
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
        self.get(&normalize(&format!("listener.name.{listener}.{name}")))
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
