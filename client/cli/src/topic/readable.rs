//! Sizes, and values of settings, as people read them: `604800000 (7 days)`.

use indicatif::HumanBytes;
use logd_client_tools::display::config_meaning;

/// A size, such as `1.50 MiB`.
pub fn bytes(bytes: u64) -> String {
    HumanBytes(bytes).to_string()
}

/// A setting's value, with what it means where that is not obvious.
pub fn setting(name: &str, value: &str) -> String {
    match config_meaning(name, value, bytes) {
        Some(meaning) => format!("{value} ({meaning})"),
        None => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_get_a_meaning_where_they_need_one() {
        for (name, value, shown) in [
            ("retention.ms", "604800000", "604800000 (7 days)"),
            ("retention.ms", "129600000", "129600000 (1 day 12 hours)"),
            ("retention.ms", "-1", "-1 (no limit)"),
            ("retention.bytes", "1073741824", "1073741824 (1.00 GiB)"),
            (
                "max.compaction.lag.ms",
                "9223372036854775807",
                "9223372036854775807 (no limit)",
            ),
            ("flush.ms", "0", "0"),
            ("local.retention.ms", "-2", "-2"),
            ("cleanup.policy", "compact", "compact"),
            ("min.insync.replicas", "2", "2"),
        ] {
            assert_eq!(setting(name, value), shown);
        }
    }
}
