//! In which line of the file each key stands.

use std::collections::BTreeMap;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Lines by dotted key, counted from 1.
pub(super) struct Lines(BTreeMap<String, usize>);

impl Lines {
    /// Of a text that is valid TOML; empty for any other.
    pub(super) fn of(text: &str) -> Self {
        let mut starts = BTreeMap::new();
        if let Ok(table) = DeTable::parse(text) {
            walk(table.get_ref(), "", &mut starts);
        }
        let line = |start: usize| 1 + text.bytes().take(start).filter(|b| *b == b'\n').count();
        Self(starts.into_iter().map(|(k, at)| (k, line(at))).collect())
    }

    /// The line of a key, or of the nearest above it.
    pub(super) fn line(&self, key: &str) -> usize {
        let mut key = key;
        loop {
            match (self.0.get(key), key.rsplit_once('.')) {
                (Some(line), _) => return *line,
                (None, Some((above, _))) => key = above,
                (None, None) => return 1,
            }
        }
    }
}

fn walk(table: &DeTable<'_>, above: &str, starts: &mut BTreeMap<String, usize>) {
    for (name, value) in table.iter() {
        let key = match above {
            "" => name.get_ref().to_string(),
            above => format!("{above}.{}", name.get_ref()),
        };
        if let DeValue::Table(inner) = Spanned::get_ref(value) {
            walk(inner, &key, starts);
        }
        starts.insert(key, name.span().start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_its_line() {
        let text = "# x\nnode.rack = \"é\"\n\n[kafka]\naddr = \"a\"\n[[kafka.listeners]]\nname = \"b\"\n\
                    [kafka_names]\n\"num.partitions\" = 3\nlog.retention.hours = 1\n";
        let lines = Lines::of(text);
        for (key, line) in [
            ("node.rack", 2),
            ("kafka", 4),
            ("kafka.addr", 5),
            ("kafka.listeners", 6),
            ("kafka.listeners.b.addr", 6),
            ("kafka_names.num.partitions", 9),
            ("kafka_names.log.retention.hours", 10),
        ] {
            assert_eq!(lines.line(key), line, "{key}");
        }
        assert_eq!(Lines::of("[").line("a"), 1);
    }
}
