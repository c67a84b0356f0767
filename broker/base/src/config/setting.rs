//! The `settings!` macro, and the definition that it generates for each setting.

use super::described::Kind;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::ops::RangeInclusive;
use toml::Value;

/// A value that follows from other settings.
pub const AUTO: &str = "auto";

/// The upper bound of durations, so that adding one to a clock cannot overflow.
pub const YEAR_MS: i64 = 366 * 24 * 3600 * 1000;

pub const INT_MAX: i64 = i32::MAX as i64;

/// Declares one section of the configuration file.
///
/// ```text
/// settings! {
///     [section] RawSection => SectionConfig { derived_field: Type, };
///
///     /// The description in the manual and in DescribeConfigs.
///     max_bytes: usize = 1 << 20, range 1..=1 << 30, alias "kafka.name", dynamic;
///
///     /// The broker reads this one as `config.section.timeout`.
///     timeout_ms: u64 = 500, min 1 => (timeout: Duration = millis);
/// }
/// ```
///
/// The options after the default are methods of [`Setting`]. `RawSection` has the values as configured.
/// `SectionConfig` has the same fields, except that `=> (field: Type = function)` converts one and `=> ()` omits
/// one. Its derived fields depend on several settings, and are the arguments of `SectionConfig::resolve`.
/// A section without conversions or derived fields names only one struct.
macro_rules! settings {
    (
        [$section:ident] $raw:ident $(=> $config:ident $derived:tt)?;
        $(
            $(#[doc = $doc:literal])+
            $name:ident: $type:ty = $default:expr $(, $option:ident $($argument:expr)?)*
                $(=> $conversion:tt)?;
        )+
    ) => {
        #[derive(Debug, Clone, PartialEq, serde::Serialize)]
        pub struct $raw {
            $($(#[doc = $doc])+ pub $name: $type,)+
        }

        const _: () = {
            use $crate::config::setting::{Setting, SettingType, SettingValue};

            impl Default for $raw {
                fn default() -> Self {
                    Self { $($name: <$type>::from_literal($default),)+ }
                }
            }

            impl $raw {
                pub(crate) const SETTINGS: &[Setting] = &[$(
                    Setting::new(
                        concat!("logd.", stringify!($section), ".", stringify!($name)),
                        <$type>::KIND,
                        concat!($($doc),+),
                    )$(.$option($($argument)?))*,
                )+];

                pub(crate) fn values(&self) -> Vec<&dyn SettingValue> {
                    vec![$(&self.$name),+]
                }

                pub(crate) fn values_mut(&mut self) -> Vec<&mut dyn SettingValue> {
                    vec![$(&mut self.$name),+]
                }
            }
        };

        // Each setting passes its own conversion, if any, and then the fallback. The first one counts.
        settings!(@resolved $raw $(=> $config $derived)?; $(
            [$name $($conversion)? ($name: $type = $crate::config::convert::unchanged)]
        )+);
    };

    (@resolved $raw:ident; $([$name:ident $fallback:tt])+) => {};

    (
        @resolved $raw:ident => $config:ident { $($(#[$doc:meta])* $derived:ident: $derived_type:ty,)* };
        $([$name:ident ($($field:ident: $type:ty = $convert:path)?) $($fallback:tt)?])+
    ) => {
        #[derive(Debug, Clone)]
        pub struct $config {
            $($(#[$doc])* pub $derived: $derived_type,)*
            $($(pub $field: $type,)?)+
        }

        impl $config {
            pub(crate) fn resolve(
                raw: &$raw,
                $($derived: $derived_type,)*
            ) -> Result<Self, $crate::config::error::ConfigError> {
                Ok(Self { $($derived,)* $($($field: $convert(&raw.$name)?,)?)+ })
            }
        }
    };
}
pub(super) use settings;

/// When a change of a setting takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applies {
    /// While the broker runs.
    AtOnce,
    /// When the broker is started with it.
    AtRestart,
}

impl Applies {
    /// Part of the setting's description.
    pub fn note(self) -> &'static str {
        match self {
            Applies::AtOnce => "Applies at once.",
            Applies::AtRestart => "Needs a restart.",
        }
    }
}

/// The note for a described value that is not configurable.
pub const FIXED: &str = "Cannot be changed.";

/// The definition of a broker setting.
#[derive(Debug, Clone, Copy)]
pub struct Setting {
    /// `section.key`, as in the file.
    pub key: &'static str,
    /// The name in Kafka's APIs: the alias, or else `logd.` and the key.
    pub name: &'static str,
    pub kind: Kind,
    pub applies: Applies,
    pub meaning: &'static str,
    /// Inclusive; a maximum of `i64::MAX` means none.
    pub bounds: Option<(i64, i64)>,
    pub(super) range_note: &'static str,
    pub(super) dynamic_min: u64,
    is_security: bool,
}

impl Setting {
    pub(super) const fn new(name: &'static str, kind: Kind, doc: &'static str) -> Self {
        Self {
            key: name.split_at("logd.".len()).1,
            name,
            kind,
            applies: Applies::AtRestart,
            meaning: doc.trim_ascii_start(),
            bounds: None,
            range_note: "",
            dynamic_min: 0,
            is_security: false,
        }
    }

    /// Kafka's name for the same setting.
    pub(super) const fn alias(self, name: &'static str) -> Self {
        Self { name, ..self }
    }

    /// The type that DescribeConfigs reports, if it is not [`SettingType::KIND`].
    pub(super) const fn kind(self, kind: Kind) -> Self {
        Self { kind, ..self }
    }

    pub(super) const fn range(mut self, range: RangeInclusive<i64>) -> Self {
        self.bounds = Some((*range.start(), *range.end()));
        self
    }

    pub(super) const fn min(self, min: i64) -> Self {
        self.range(min..=i64::MAX)
    }

    /// Follows the range in messages.
    pub(super) const fn range_note(self, range_note: &'static str) -> Self {
        Self { range_note, ..self }
    }

    /// The setting can change while the broker runs.
    pub(super) const fn dynamic(mut self) -> Self {
        self.applies = Applies::AtOnce;
        self
    }

    /// The setting decides who has access. Those of the sections about security need no such mark.
    pub(super) const fn security(mut self) -> Self {
        self.is_security = true;
        self
    }

    /// Whether the setting decides who has access, and so must never be dropped.
    pub fn restricts_access(&self) -> bool {
        let sections = ["auth.", "kerberos.", "oauth.", "tls."];
        self.is_security || sections.iter().any(|section| self.key.starts_with(section))
    }

    /// A higher minimum for dynamic changes, where a low value could lock out the operator who wants to revert it.
    pub(super) const fn dynamic_min(mut self, min: u64) -> Self {
        self.dynamic_min = min;
        self
    }
}

/// A type that a setting can have.
pub(crate) trait SettingType: Sized {
    const KIND: Kind;
    /// The type in which a declaration gives the default.
    type Literal: Into<Self>;

    fn from_literal(literal: Self::Literal) -> Self {
        literal.into()
    }
}

impl SettingType for String {
    const KIND: Kind = Kind::String;
    type Literal = &'static str;
}

impl<T> SettingType for Vec<T> {
    const KIND: Kind = Kind::List;
    type Literal = Self;
}

macro_rules! scalar_types {
    ($($type:ty: $kind:ident),+) => {$(
        impl SettingType for $type {
            const KIND: Kind = Kind::$kind;
            type Literal = Self;
        }
    )+};
}
scalar_types!(bool: Boolean, i16: Short, i32: Int, u32: Int, usize: Int, i64: Long, u64: Long);

/// Type-erased access to a setting's field, so that serde is instantiated per type and not per section.
pub(crate) trait SettingValue {
    fn get(&self) -> Value;
    fn set(&mut self, value: Value) -> Result<(), toml::de::Error>;
}

impl<T: SettingType + Serialize + DeserializeOwned> SettingValue for T {
    fn get(&self) -> Value {
        // Only an integer beyond TOML's range fails to encode, and no file or variable can supply one.
        Value::try_from(self).unwrap_or(Value::Integer(i64::MAX))
    }

    fn set(&mut self, value: Value) -> Result<(), toml::de::Error> {
        *self = value.try_into()?;
        Ok(())
    }
}
