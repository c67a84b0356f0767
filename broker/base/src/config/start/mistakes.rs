//! Everything that is wrong with settings, at once.

use super::resolve::Config;
use crate::config::error::ConfigError;
use crate::config::raw::RawConfig;
use std::fmt;

/// Mistakes in settings: each with the key, and what to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mistakes(pub Vec<String>);

impl fmt::Display for Mistakes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

impl std::error::Error for Mistakes {}

/// All mistakes in the settings: finds the first, replaces its value, finds the next, and so on.
pub fn mistakes(raw: &RawConfig) -> Vec<ConfigError> {
    let (mut raw, mut found, mut given_up) = (raw.clone(), Vec::new(), false);
    while let Err(error) = Config::try_from(raw.clone()) {
        if !found.contains(&error) {
            replace_invalid(&mut raw, &error);
            found.push(error);
        } else if given_up {
            break;
        } else {
            // A default conflicts with another value of its section, or a listener has a value of its own.
            (raw.limits, raw.group, given_up) = (Default::default(), Default::default(), true);
            raw.zookeeper.min_session_timeout_ms = 1;
            (raw.tls, raw.auth) = (Default::default(), Default::default());
            for listener in &mut raw.kafka.listeners {
                (listener.tls, listener.client_certificates) = (None, None);
                (listener.mechanisms, listener.session_ms) = (None, None);
                listener.required = None;
            }
        }
    }
    found
}

/// Replaces a wrong value with one that can do no harm.
fn replace_invalid(raw: &mut RawConfig, error: &ConfigError) {
    match error {
        ConfigError::Address { key, value } if key == "node.seeds" => {
            raw.node.seeds.retain(|seed| seed != value);
        }
        ConfigError::Address { key, .. } | ConfigError::Exposed { key, .. } => {
            let listeners = raw.kafka.listeners.iter_mut();
            for listener in listeners {
                let own = |field| *key == format!("kafka.listeners.{}.{field}", listener.name);
                if own("addr") {
                    listener.addr = "127.0.0.1:0".into();
                } else if own("advertise") {
                    listener.advertise = String::new();
                }
            }
            reset(raw, key);
        }
        ConfigError::Range { key, .. } => {
            let key = *key;
            if key == "kafka.listeners.max_frame_bytes" {
                let listeners = raw.kafka.listeners.iter_mut();
                listeners.for_each(|l| l.max_frame_bytes = 0);
            } else if key == super::listeners::LISTENER_PROXIES {
                let listeners = raw.kafka.listeners.iter_mut();
                listeners.for_each(|l| l.proxy_protocol_from = None);
            } else {
                reset(raw, key);
            }
        }
        ConfigError::ListenerTwice(name) => {
            let same = raw.kafka.listeners.iter_mut().filter(|l| l.name == *name);
            for (at, listener) in same.enumerate().skip(1) {
                listener.name = format!("{name} ({})", at + 1);
            }
        }
        ConfigError::Security { key, .. } => reset(raw, key),
        ConfigError::NoRpcAdvertise(_) => raw.rpc.advertise = "localhost:0".into(),
    }
}

/// Gives a key its default.
fn reset(raw: &mut RawConfig, key: &str) {
    if let (Some(field), Some(default)) = (raw.value_mut(key), RawConfig::default().value_mut(key))
    {
        // A default always fits its own field.
        let _ = field.set(default.get());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::start::load;

    #[test]
    fn every_mistake_is_said_once() {
        let mut raw = RawConfig::default();
        assert_eq!(mistakes(&raw), []);
        raw.topics.default_partitions = 0;
        raw.topics.segment_bytes = 1;
        raw.kafka.addr = "0.0.0.0:9092".into();
        raw.admin.addr = "nowhere".into();
        raw.node.seeds = vec!["a".into(), "b:1".into(), "c".into()];
        raw.log.format = "xml".into();
        raw.log.level = "=/=".into();
        let found = mistakes(&raw);
        assert_eq!(found.len(), 8, "{found:#?}");
    }

    #[test]
    fn listeners_have_mistakes_of_their_own() {
        let text = "a=x,a=127.0.0.1:1/y,b=127.0.0.1:2/z";
        let flags = vec![("kafka.listeners", "--x", text.to_owned())];
        let raw = load(None, std::iter::empty(), flags).unwrap().raw;
        let found = mistakes(&raw);
        assert_eq!(found.len(), 4, "{found:#?}");
    }

    #[test]
    fn what_its_default_does_not_mend_is_said_once_too() {
        let mut raw = RawConfig::default();
        raw.limits.max_frame_bytes = 1 << 30;
        raw.log.format = "xml".into();
        let found = mistakes(&raw);
        let said: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(found.len(), 2, "{said:?}");
        assert!(said[0].contains("limits.in_flight_bytes") && said[1].contains("log.format"));
    }
}
