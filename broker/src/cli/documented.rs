//! `logd config print --docs`: the settings as a file that explains itself.
//!
//! Promise: it is a valid file that means what the settings say now. What is at its default is
//! commented out, in the form in which it can be set.

use crate::config::live::{Applies, SETTINGS, Setting};
use crate::config::start::{KAFKA_NAMES, LoadedConfig, RawConfig, range_of};
use crate::config::units::Unit;
use std::collections::BTreeMap;
use toml::{Table, Value};

/// Comments end before this column.
const COLUMNS: usize = 100;

const HEAD: &str = "\
# logd configuration, with defaults. To change a setting, uncomment it and restart the broker.
# Unless noted otherwise, `logctl cluster config set` also changes it dynamically.
# Times and sizes may have a unit: \"7d\", \"12h\", \"90s\", \"500ms\", \"64MiB\", \"1.5GiB\".
# `logd --config FILE config check` validates it. In the environment, node.rack is LOGD_NODE__RACK.
";

const KAFKAS: &str = "
# This section accepts properties from Kafka's server.properties, such as num.partitions. A name that is a prefix
# of another needs quotes. Properties without effect in logd are logged at start-up.
";

const KAFKAS_EXAMPLE: &str = "#\"log.retention.hours\" = 168\n";

/// # Errors
/// Never in practice: settings encode.
pub(super) fn print(loaded: &LoadedConfig) -> anyhow::Result<String> {
    let (now, usual) = (
        Table::try_from(&loaded.raw)?,
        Table::try_from(RawConfig::default())?,
    );
    let mut text = HEAD.to_owned();
    let mut section = "";
    for row in SETTINGS {
        let (of, name) = row.key.split_once('.').unwrap_or_default();
        if of != section {
            section = of;
            text.push_str(&format!("\n[{section}]"));
        }
        let value = |table: &Table| table.get(of).and_then(|s| s.get(name)).cloned();
        if let (Some(now), Some(usual)) = (value(&now), value(&usual)) {
            text.push_str(&explained(row, &loaded.raw));
            text.push_str(&line(row.key, name, &now, now == usual));
        }
    }
    text.push_str(KAFKAS);
    text.push_str(&format!("[{KAFKA_NAMES}]\n"));
    text.push_str(&kafkas(&loaded.raw.kafka_names));
    Ok(text)
}

/// What a setting does, what it takes, and whether a change needs a restart.
fn explained(row: &Setting, raw: &RawConfig) -> String {
    let range = range_of(row.key, raw).map(|range| format!(" Takes {range}."));
    let applies = match row.applies {
        Applies::AtOnce => "",
        Applies::AtRestart => "Needs a restart.",
    };
    let said = format!("{}{} {applies}", row.meaning, range.unwrap_or_default());
    let mut lines = String::new();
    let mut column = COLUMNS;
    for word in said.split_whitespace() {
        if column + 1 + word.chars().count() >= COLUMNS {
            lines.push_str("\n#");
            column = 1;
        }
        lines.push(' ');
        lines.push_str(word);
        column += 1 + word.chars().count();
    }
    format!("{lines}\n")
}

fn line(key: &str, name: &str, value: &Value, is_default: bool) -> String {
    let number = value.as_integer();
    let shown = number.and_then(|number| Unit::of(key)?.shown(number));
    let shown = shown.map_or_else(String::new, |shown| format!(" # {shown}"));
    let hidden = if is_default { "#" } else { "" };
    format!("{hidden}{name} = {value}{shown}\n")
}

fn kafkas(set: &BTreeMap<String, String>) -> String {
    if set.is_empty() {
        return KAFKAS_EXAMPLE.to_owned();
    }
    let value = |text: &String| Value::String(text.clone());
    let lines = set
        .iter()
        .map(|(name, text)| format!("\"{name}\" = {}\n", value(text)));
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::start::load;

    fn read(text: &str) -> LoadedConfig {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        load(Some(file.path()), std::iter::empty(), vec![]).unwrap()
    }

    #[test]
    fn it_is_a_file_that_sets_nothing_and_names_everything() {
        let text = print(&read("")).unwrap();
        assert_eq!(read(&text).raw, RawConfig::default());
        let settings = text
            .lines()
            .filter(|l| !l.is_empty() && !l.starts_with('#'));
        assert!(settings.into_iter().all(|l| l.starts_with('[')), "{text}");
        assert!(
            text.lines().all(|line| line.chars().count() <= 120),
            "{text}"
        );
        // Without its signs, every line is a setting that is taken.
        let example = ["#\"log", "# "];
        let all = text
            .lines()
            .filter(|l| !example.iter().any(|e| l.starts_with(e)));
        let all: Vec<&str> = all.map(|l| l.strip_prefix('#').unwrap_or(l)).collect();
        let all = read(&all.join("\n"));
        assert_eq!(all.raw, RawConfig::default());
        let set = all.origins.values().filter(|o| o.to_string() != "default");
        assert_eq!(set.count(), SETTINGS.len());
    }

    #[test]
    fn what_is_set_stays_set() {
        let file = "[topics]\nretention_ms = \"3d\"\n[[kafka.listeners]]\nname = \"in\"\naddr = \"127.0.0.1:1\"\n\
                    max_frame_bytes = \"1MiB\"\n[kafka_names]\nlog.cleanup.policy = \"compact\"\n";
        let loaded = read(file);
        assert_eq!(loaded.raw.kafka.listeners[0].max_frame_bytes, 1 << 20);
        let text = print(&loaded).unwrap();
        assert!(text.contains("\nretention_ms = 259200000 # 3d\n"), "{text}");
        assert_eq!(read(&text).raw, loaded.raw);
    }

    #[test]
    fn ranges_are_said_with_units() {
        let text = print(&read("")).unwrap();
        assert!(text.contains("Takes from 1MiB to 1GiB."), "{text}");
        assert!(text.contains("Takes from 1 to 10000."), "{text}");
    }
}
