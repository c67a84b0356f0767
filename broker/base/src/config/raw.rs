//! All sections together: the values as configured, and the definitions of all settings.

use super::sections;
use super::setting::{Setting, SettingValue};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use toml::{Table, Value};

macro_rules! raw_config {
    ($($section:ident: $type:ident,)+) => {
        /// The settings as configured. Their types are checked, their values are not.
        #[derive(Debug, Clone, Default, PartialEq, Serialize)]
        pub struct RawConfig {
            $(pub $section: sections::$section::$type,)+
            /// Validated topic defaults that have no key of their own, by Kafka's name.
            #[serde(skip_serializing_if = "BTreeMap::is_empty")]
            pub kafka_names: BTreeMap<String, String>,
        }

        pub(super) const SECTION_NAMES: &[&str] = &[$(stringify!($section)),+];

        /// Every setting, in the order of the file and the manual.
        pub const SETTINGS: &[Setting] = &flatten::<{ 0 $(+ sections::$section::$type::SETTINGS.len())+ }>(
            &[$(sections::$section::$type::SETTINGS),+],
        );

        impl RawConfig {
            pub(super) fn entries(&self) -> impl Iterator<Item = (&'static Setting, &dyn SettingValue)> {
                SETTINGS.iter().zip([$(self.$section.values()),+].into_iter().flatten())
            }

            pub(super) fn value_mut(&mut self, key: &str) -> Option<&mut dyn SettingValue> {
                let index = SETTINGS.iter().position(|setting| setting.key == key)?;
                [$(self.$section.values_mut()),+].into_iter().flatten().nth(index)
            }
        }
    };
}

raw_config! {
    node: RawNode,
    kafka: RawKafka,
    topics: TopicsConfig,
    admin: RawAdmin,
    console: RawConsole,
    rpc: RawRpc,
    tls: RawTls,
    auth: RawAuth,
    oauth: RawOAuth,
    kerberos: RawKerberos,
    group: RawGroup,
    share: ShareConfig,
    balance: BalanceConfig,
    transactions: TransactionsConfig,
    zookeeper: RawZooKeeper,
    s3: RawS3,
    schema_registry: RawSchemaRegistry,
    resources: RawResources,
    storage: RawStorage,
    remote: RawRemote,
    mirror: RawMirror,
    limits: RawLimits,
    log: RawLog,
    compat: CompatConfig,
}

const fn flatten<const N: usize>(mut sections: &[&[Setting]]) -> [Setting; N] {
    let mut all = [sections[0][0]; N];
    let mut free = all.as_mut_slice();
    while let [section, others @ ..] = sections {
        let (target, rest) = free.split_at_mut(section.len());
        target.copy_from_slice(section);
        (sections, free) = (others, rest);
    }
    all
}

/// Reads what `Serialize` writes. Units, aliases and suggestions need `start::load`.
impl<'de> Deserialize<'de> for RawConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut raw = Self::default();
        let mut tables = BTreeMap::<String, Table>::deserialize(deserializer)?;
        if let Some(names) = tables.remove("kafka_names") {
            raw.kafka_names = Value::Table(names).try_into().map_err(D::Error::custom)?;
        }
        for (section, values) in tables {
            for (name, value) in values {
                let key = format!("{section}.{name}");
                let unknown = || D::Error::custom(format!("unknown key `{key}`"));
                let field = raw.value_mut(&key).ok_or_else(unknown)?;
                field.set(value).map_err(D::Error::custom)?;
            }
        }
        Ok(raw)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn each_key_reaches_its_own_field() {
        let mut raw = RawConfig::default();
        for (index, setting) in (0..).zip(SETTINGS) {
            // Only numbers accept this.
            let _ = raw
                .value_mut(setting.key)
                .unwrap()
                .set(Value::Integer(index));
        }
        let file = Table::try_from(&raw).unwrap();
        for (setting, value) in raw.entries() {
            let (section, name) = setting.key.split_once('.').unwrap();
            assert_eq!(file[section][name], value.get(), "{}", setting.key);
        }
        assert_eq!(file.try_into(), Ok(raw));
    }

    #[test]
    fn names_are_unique_and_only_numbers_have_ranges() {
        let mut names = BTreeSet::new();
        for (setting, value) in RawConfig::default().entries() {
            assert!(names.insert(setting.name), "{setting:?}");
            let own = setting.name.strip_prefix("logd.");
            assert!(own.is_none_or(|key| key == setting.key), "{setting:?}");
            assert!(setting.bounds.is_none() || value.get().is_integer());
        }
    }
}
