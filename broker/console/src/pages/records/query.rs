//! Which records a URL selects. Pure.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use jiff::ZonedDateTime;
use logd_client_tools::inspect::destination::Destination;

use super::super::payload::Format;
use super::filter::Filter;
use super::merge::Order;
use crate::format::{self, Command};
use crate::listing::ListQuery;
use crate::pages::forms::FormError;

/// A cursor has an offset for each partition, and must fit into a URL that proxies accept.
pub(super) const PARTITIONS_MAX: i32 = 200;
pub(super) const PAGE_RECORDS: usize = 50;

#[derive(Debug)]
pub(super) struct Selection {
    pub partitions: Range<i32>,
    pub order: Order,
    /// Where the first page starts, and the user's words for it.
    pub from: Option<(Destination, String)>,
    pub filter: Option<Filter>,
    pub format: Format,
    pub committed_only: bool,
    /// Where this page starts. A partition that is missing starts where the first page does.
    pub cursor: BTreeMap<i32, i64>,
}

impl Selection {
    pub fn parse(
        query: &ListQuery,
        partition_count: i32,
        now: &ZonedDateTime,
    ) -> Result<Self, FormError> {
        let given = |name| query.get(name).filter(|value| !value.is_empty());
        let partitions = match given("partition") {
            None => 0..partition_count.min(PARTITIONS_MAX),
            Some(text) => partition_range(text, partition_count)
                .map_err(|why| FormError::invalid("partition", why))?,
        };
        let from = given("from").map(|text| {
            let text = format::ungrouped(text.trim());
            match Destination::parse(&text, now) {
                Ok(Destination::Shift(1..)) | Err(_) => Err(format!(
                    "“{text}” is not a position. Use an offset, -N for N records before the end, or a time such as \
                     -1h, 2026-12-17 10:00 (UTC) or @SECONDS since 1970."
                )),
                Ok(destination) => Ok((destination, text)),
            }
        });
        let from = from
            .transpose()
            .map_err(|why| FormError::invalid("from", why))?;
        let order = match (given("order"), &from) {
            (Some("oldest"), _) => Order::OldestFirst,
            (Some("newest"), _) | (_, None | Some((Destination::End, _))) => Order::NewestFirst,
            _ => Order::OldestFirst,
        };
        let offsets = given("cursor").unwrap_or_default().split('.');
        let offsets = partitions.clone().zip(offsets);
        let cursor = offsets.filter_map(|(partition, text)| Some((partition, text.parse().ok()?)));
        let format = Format::parse(query.get("format"));
        Ok(Selection {
            cursor: cursor.collect(),
            partitions,
            order,
            from,
            filter: given("q")
                .map(|text| Filter::new(text, format))
                .transpose()
                .map_err(|why| FormError::invalid("q", why))?,
            format,
            committed_only: given("isolation") == Some("committed"),
        })
    }

    pub fn time(&self) -> Option<i64> {
        match self.from {
            Some((Destination::Time(at), _)) => Some(at),
            _ => None,
        }
    }

    /// The timestamps of the records that are shown.
    pub fn timestamps(&self) -> RangeInclusive<i64> {
        match (self.time(), self.order) {
            (None, _) => i64::MIN..=i64::MAX,
            (Some(at), Order::OldestFirst) => at..=i64::MAX,
            (Some(at), Order::NewestFirst) => i64::MIN..=at - 1,
        }
    }

    /// The offsets of `log` that this page and later ones scan. `found` is the partition's offset for a time or a number
    /// of records in `from`.
    pub fn range(&self, partition: i32, log: &Range<i64>, found: Option<i64>) -> Range<i64> {
        let is_newest_first = self.order == Order::NewestFirst;
        let first = self
            .from
            .as_ref()
            .map(|(destination, _)| match *destination {
                Destination::Start => log.start,
                Destination::End => log.end,
                Destination::Offset(offset) => offset.saturating_add(is_newest_first.into()),
                // Older records can follow the first one of that time.
                Destination::Time(_) if is_newest_first => log.end,
                Destination::Shift(_) | Destination::Time(_) => found.unwrap_or(log.end),
            });
        let position = self.cursor.get(&partition).copied().or(first);
        match position.map(|offset| offset.clamp(log.start, log.end)) {
            None => log.clone(),
            Some(offset) if is_newest_first => log.start..offset,
            Some(offset) => offset..log.end,
        }
    }

    /// The value of `cursor` for these positions. Other partitions keep theirs.
    pub fn cursor_with(&self, positions: &BTreeMap<i32, i64>) -> String {
        let offsets = self.partitions.clone().map(|partition| {
            let offset = positions.get(&partition).or(self.cursor.get(&partition));
            offset.map(i64::to_string).unwrap_or_default()
        });
        offsets.collect::<Vec<_>>().join(".")
    }

    pub fn command(
        &self,
        topic: &str,
        partition_count: i32,
        schema_registry: Option<&str>,
    ) -> String {
        let mut command = Command::new("consume").arg(topic);
        if self.partitions != (0..partition_count) {
            for partition in self.partitions.clone() {
                command = command.option("--partition", partition);
            }
        }
        // logctl reads a time without an offset in its own zone.
        let from = self
            .from
            .as_ref()
            .map(|(destination, text)| match destination {
                Destination::Time(at) if !text.starts_with('-') => {
                    logd_client_tools::inspect::times::utc(*at).unwrap_or_else(|| text.clone())
                }
                Destination::Offset(offset) if self.order == Order::NewestFirst => {
                    offset.saturating_add(1).to_string()
                }
                _ => text.clone(),
            });
        command = match (self.order, from) {
            (Order::OldestFirst, Some(from)) => command.option("--offset", from),
            (Order::NewestFirst, Some(from)) => command.option("--until", from),
            (Order::NewestFirst, None) if self.filter.is_none() => {
                command.option("--offset", format!("-{PAGE_RECORDS}"))
            }
            _ => command,
        };
        if !self.committed_only {
            command = command.flag("--uncommitted");
        }
        if let Some(url) = schema_registry {
            command = command.option("--schema-registry", url);
        }
        let command = command.flag("--until-end");
        match &self.filter {
            None => command.to_string(),
            Some(filter) => {
                let command = command.option("--format", r"%p/%o %k %h %v\n");
                format!("{command} | grep -aiF -e {}", format::quote(&filter.text))
            }
        }
    }
}

fn partition_range(text: &str, count: i32) -> Result<Range<i32>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.trim().parse(), last.trim().parse::<i32>()) {
        (Ok(first), Ok(last)) if first <= last && last < count && last - first < PARTITIONS_MAX => {
            Ok(first..last + 1)
        }
        _ => Err(format!(
            "“{text}” is not a partition of this topic. Use a number from 0 to {}, or a range such as 0-9 of at most \
             {PARTITIONS_MAX} partitions.",
            count - 1
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Result<Selection, FormError> {
        let now = "2026-01-01T12:00:00[UTC]".parse().unwrap();
        Selection::parse(&ListQuery::parse(query), 3, &now)
    }

    #[test]
    fn a_position_stays_within_the_log() {
        for (query, expected) in [
            ("", 10..100),
            ("from=42", 42..100),
            ("from=42&order=newest", 10..43),
            ("from=-5", 95..100),
            ("from=3", 10..100),
            ("from=1,000", 100..100),
            ("from=2026-01-01+11:00:00.250+UTC", 95..100),
            ("from=9223372036854775807&order=newest", 10..100),
            ("from=-1h", 95..100),
            ("from=-1h&order=newest", 10..100),
            ("cursor=1.20.3", 10..20),
            ("cursor=1..3&from=50", 50..100),
        ] {
            let range = parse(query).unwrap().range(1, &(10..100), Some(95));
            assert_eq!(range, expected, "{query}");
        }
    }

    #[test]
    fn a_cursor_keeps_the_position_of_an_unavailable_partition() {
        let selection = parse("cursor=5.6.").unwrap();
        assert_eq!(selection.cursor_with(&BTreeMap::from([(0, 1)])), "1.6.");
    }

    #[test]
    fn invalid_input_is_named() {
        for query in [
            "partition=3",
            "partition=-1",
            "partition=2-1",
            "from=soon",
            "from=%2B5",
        ] {
            assert!(parse(query).unwrap_err().message.contains('“'), "{query}");
        }
    }
}
