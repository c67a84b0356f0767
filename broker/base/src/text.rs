//! Wording that messages share.

use std::fmt::Display;

/// `1 partition`, `2 partitions`. The noun must form its plural with an s.
pub fn plural(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        assert_eq!(plural(0, "partition"), "0 partitions");
        assert_eq!(plural(1, "partition"), "1 partition");
        assert_eq!(plural(11, "other broker"), "11 other brokers");
    }
}
