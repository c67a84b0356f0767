//! The consume loop. It prints records until a stop condition is met, and explains what it waits
//! for.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use logctl_common::failure::{Exit, Failure};
use logctl_common::output::Out;
use logd_client_core::Client;

use super::added::PartitionWatcher;
use super::ends::{Ends, Until};
use super::look::Look;
use super::source::{Key, Source};
use super::time_range::TimeRange;

/// The maximum number of records printed at a time. Signals are handled between batches.
const BATCH_RECORDS: usize = 10_000;

/// The number of empty polls before a wait is explained.
const LOOKS_SILENT: u32 = 5;

const IDLE: &str = "no records yet; waiting for some, Ctrl-C ends";
const OPEN: &str = "waiting for the end of open transactions, which `logctl txn list` names";

/// How long joining a group may take before the wait is explained.
const JOIN_SILENT: Duration = Duration::from_secs(1);

pub struct Reading<'a> {
    pub client: &'a Client,
    pub look: Look<'a>,
    pub out: Out,
    pub times: TimeRange,
    silence: Silence,
    watcher: Option<PartitionWatcher>,
}

impl<'a> Reading<'a> {
    pub fn new(client: &'a Client, look: Look<'a>, out: Out) -> Reading<'a> {
        Reading {
            client,
            look,
            out,
            times: TimeRange::default(),
            silence: Silence::default(),
            watcher: None,
        }
    }

    /// Also reads partitions that are added to the topics of `known` later.
    pub fn watch_for_partitions(&mut self, known: &[Key]) {
        self.watcher = Some(PartitionWatcher::start(self.client.admin(), known));
    }

    /// Prints the header, if the format has one.
    pub fn begin(&self) -> Result<(), Failure> {
        self.look.begin()
    }

    /// Prints records until `count` are printed, or every partition has reached `until`.
    pub async fn all(
        &mut self,
        source: &mut Source,
        count: Option<u64>,
        until: Until,
        partitions: &[Key],
    ) -> Result<Exit, Failure> {
        let mut ends = match until.end || until.at.is_some() {
            true => Ends::find(self.client, partitions, until, now()).await?,
            false => Ends::default(),
        };
        let mut partitions = partitions.to_vec();
        loop {
            let left = count.map_or(u64::MAX, |max| max.saturating_sub(self.look.printed));
            let limit = usize::try_from(left).unwrap_or(usize::MAX);
            if left == 0 {
                return Ok(Exit::Done);
            }
            // Join first, because a member without an assignment would appear to have read
            // everything.
            self.join(source).await?;
            if let Some(watcher) = &mut self.watcher
                && !ends.are_known()
            {
                for key in watcher.take_added() {
                    self.out
                        .note(&format!("reading new partition {}/{}", key.0, key.1));
                    source.add(&key);
                    partitions.push(key);
                }
            }
            if ends.are_due(now()) {
                ends = Ends::find(self.client, &partitions, until, now()).await?;
            }
            if ends.are_reached(source) {
                return Ok(Exit::Done);
            }
            ends.check_transactions(self.client, source).await?;
            // A group, which has no time range, commits every record that it takes.
            let batch = match self.times.is_unbounded() {
                true => limit.min(BATCH_RECORDS),
                false => BATCH_RECORDS,
            };
            let mut records = source.next(batch).await?;
            match records.is_empty() {
                true => self.wait(source, ends.await_transactions()),
                false => self.silence = Silence::default(),
            }
            if let Some(ended) = ends.cut(&mut records) {
                source.leave_out(&ended);
            }
            self.times.select(&mut records);
            records.truncate(limit);
            self.look.print(&records).await?;
        }
    }

    async fn join(&self, source: &mut Source) -> Result<(), Failure> {
        let mut join = std::pin::pin!(source.join());
        if let Ok(joined) = tokio::time::timeout(JOIN_SILENT, &mut join).await {
            return Ok(joined?);
        }
        if self.out.is_watched() {
            self.out.note("waiting for the group to rebalance");
        }
        Ok(join.await?)
    }

    /// Explains a wait after an empty poll. `is_held_up` means that the remaining records belong to
    /// open transactions.
    fn wait(&mut self, source: &Source, is_held_up: bool) {
        let trouble = source.trouble().map(ToString::to_string);
        let reason = match is_held_up {
            true => Some(OPEN),
            false => (self.look.printed == 0 && self.out.is_watched()).then_some(IDLE),
        };
        if let Some(text) = self.silence.goes_on(trouble, reason) {
            self.out.note(&text);
        }
    }
}

/// Tracks which notes were printed during the current idle period. Pure.
#[derive(Debug, Default)]
struct Silence {
    looks: u32,
    explained: bool,
    troubled: bool,
}

impl Silence {
    /// Counts an empty poll, and returns the note to print, if any.
    fn goes_on(&mut self, trouble: Option<String>, reason: Option<&str>) -> Option<String> {
        self.looks = self.looks.saturating_add(1);
        if self.looks < LOOKS_SILENT {
            return None;
        }
        match (trouble, reason) {
            (Some(error), _) if !self.troubled => {
                self.troubled = true;
                Some(format!("{error}; trying again"))
            }
            (None, Some(reason)) if !self.explained => {
                self.explained = true;
                Some(reason.to_owned())
            }
            _ => None,
        }
    }
}

/// Milliseconds since 1970, by the clock of this machine.
fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silence_is_explained_once() {
        let mut silence = Silence::default();
        let mut said = Vec::new();
        for look in 0..30 {
            let trouble = (look > 10).then(|| "no broker".to_owned());
            said.extend(silence.goes_on(trouble, Some(IDLE)));
        }
        let expected = [IDLE, "no broker; trying again"];
        assert_eq!(said, expected);
        assert_eq!(
            Silence::default().goes_on(Some("x".into()), Some(IDLE)),
            None,
            "a blink"
        );
    }
}
