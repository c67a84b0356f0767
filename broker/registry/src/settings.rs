//! Compatibility levels and modes, of the registry or of a subject.

use serde_json::Value;

/// Confluent's settings that would change which schema a client gets, and that logd does not apply.
const UNSUPPORTED: [&str; 9] = [
    "alias",
    "aliasForDeks",
    "compatibilityGroup",
    "compatibilityPolicy",
    "defaultMetadata",
    "defaultRuleSet",
    "overrideMetadata",
    "overrideRuleSet",
    "validateFields",
];

/// The first unsupported setting that a configuration uses. Clients send empty values for those that they do not set.
pub fn unsupported_setting(config: &Value) -> Option<&'static str> {
    UNSUPPORTED.into_iter().find(|name| {
        let value = &config[*name];
        let is_default = *name == "compatibilityPolicy" && *value == "STRICT";
        !(is_default || value.is_null() || *value == false || *value == "")
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum Compatibility {
    Backward = 0,
    BackwardTransitive = 1,
    Forward = 2,
    ForwardTransitive = 3,
    Full = 4,
    FullTransitive = 5,
    None = 6,
}

impl Compatibility {
    pub const NAMES: [&str; 7] = [
        "BACKWARD",
        "BACKWARD_TRANSITIVE",
        "FORWARD",
        "FORWARD_TRANSITIVE",
        "FULL",
        "FULL_TRANSITIVE",
        "NONE",
    ];

    pub fn parse(name: &Value) -> Option<Self> {
        Self::try_from(position(&Self::NAMES, name)?).ok()
    }

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    /// Whether a new schema must read the data of earlier ones.
    pub fn is_backward(self) -> bool {
        !matches!(self, Self::Forward | Self::ForwardTransitive | Self::None)
    }

    /// Whether earlier schemas must read the data of a new one.
    pub fn is_forward(self) -> bool {
        !matches!(self, Self::Backward | Self::BackwardTransitive | Self::None)
    }

    pub fn is_transitive(self) -> bool {
        matches!(
            self,
            Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum Mode {
    ReadWrite = 0,
    ReadOnly = 1,
    /// As the global mode, it also applies to subjects that have their own.
    ReadOnlyOverride = 2,
    Import = 3,
}

impl Mode {
    pub const NAMES: [&str; 4] = ["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"];

    pub fn parse(name: &Value) -> Option<Self> {
        Self::try_from(position(&Self::NAMES, name)?).ok()
    }

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    pub fn is_read_only(self) -> bool {
        matches!(self, Self::ReadOnly | Self::ReadOnlyOverride)
    }
}

fn position(names: &[&str], name: &Value) -> Option<i32> {
    let name = name.as_str()?;
    let index = names
        .iter()
        .position(|known| known.eq_ignore_ascii_case(name))?;
    Some(index as i32)
}

/// The getters return the defaults for what is not set.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Settings {
    #[prost(enumeration = "Compatibility", optional, tag = "1")]
    pub compatibility: Option<i32>,
    #[prost(bool, optional, tag = "2")]
    pub normalize: Option<bool>,
    #[prost(enumeration = "Mode", optional, tag = "3")]
    pub mode: Option<i32>,
}

impl Settings {
    pub fn has_config(self) -> bool {
        self.compatibility.is_some() || self.normalize.is_some()
    }

    /// What applies to a subject with these settings.
    pub fn over(self, global: Self) -> Self {
        Self {
            compatibility: self.compatibility.or(global.compatibility),
            normalize: self.normalize.or(global.normalize),
            mode: match global.mode() {
                Mode::ReadOnlyOverride => global.mode,
                _ => self.mode.or(global.mode),
            },
        }
    }
}
