//! Reads the output of `kafka-dump-log.sh --cluster-metadata-decoder`: the newest snapshot, and then the log after it.
//!
//! Any missing record could be the one that deleted a user, so a dump with a gap is refused.

use logd_client_tools::inspect::times;
use logd_proto::scram::Mechanism;
use serde_json::Value;

use super::credentials::{CredentialChange, SourceUsers, credential};

const INCOMPLETE: &str = "records are missing or out of order: pass the whole output of kafka-dump-log.sh --cluster-metadata-decoder";
const DAMAGED: &str = "Kafka's tool could not read all of this file: dump it again, with the tool of the cluster's version";

enum Record {
    Credential(CredentialChange),
    BeginTransaction,
    EndTransaction,
    AbortTransaction,
}

/// One of Kafka's files.
#[derive(Default)]
struct Section {
    /// For a snapshot, the first log offset that it does not include.
    snapshot_end: Option<u64>,
    has_footer: bool,
    start: u64,
    /// The offsets after the last record, and after the last batch.
    end: u64,
    batch_end: u64,
    is_control_batch: bool,
    last_timestamp: Option<i64>,
    records: Vec<(u64, Record)>,
}

#[derive(Default)]
pub struct MetadataDump {
    sections: Vec<Section>,
    /// A file was announced, and its first line has not come yet.
    awaits_section: bool,
}

fn number_after(line: &str, label: &str) -> Option<u64> {
    line.split_once(label)?
        .1
        .split([' ', ','])
        .next()?
        .parse()
        .ok()
}

impl MetadataDump {
    /// Returns whether the line is part of a dump.
    pub fn read_line(&mut self, line: &str) -> Result<bool, &'static str> {
        let starts = |prefixes: &[&str]| prefixes.iter().any(|prefix| line.starts_with(prefix));
        let offset = || number_after(line, "offset: ").ok_or(INCOMPLETE);
        if starts(&["Dumping "]) {
            if self.awaits_section {
                return Err(INCOMPLETE);
            }
            self.awaits_section = line.ends_with(".log") || line.ends_with(".checkpoint");
        } else if starts(&["Log starting offset: ", "Starting offset: "]) {
            self.begin_section(offset()?, None);
        } else if starts(&["Snapshot end offset: "]) {
            self.begin_section(0, Some(offset()?));
        } else if starts(&["KRaft bootstrap snapshot"]) {
            self.begin_section(0, Some(0));
        } else if starts(&["baseOffset: "]) {
            self.sections
                .last_mut()
                .ok_or(INCOMPLETE)?
                .read_batch(line)?;
        } else if starts(&["| offset: "]) {
            self.sections
                .last_mut()
                .ok_or(INCOMPLETE)?
                .read_record(offset()?, line)?;
        } else if starts(&["Exception in thread "])
            || (starts(&["Found "]) && line.contains(" invalid bytes "))
        {
            return Err(DAMAGED);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn begin_section(&mut self, start: u64, snapshot_end: Option<u64>) {
        self.awaits_section = false;
        self.sections.push(Section {
            snapshot_end,
            start,
            end: start,
            batch_end: start,
            ..Section::default()
        });
    }

    pub fn finish(mut self) -> Result<SourceUsers, String> {
        let is_truncated =
            |s: &Section| s.end != s.batch_end || s.snapshot_end.is_some() != s.has_footer;
        if self.awaits_section || self.sections.iter().any(is_truncated) {
            return Err(format!("the dump is truncated, or {INCOMPLETE}"));
        }
        self.sections.sort_by_key(|section| section.start);
        // A snapshot that ends at 0 has only the records that a first controller would write to the log.
        let snapshots = self.sections.iter().filter(|s| s.snapshot_end > Some(0));
        let snapshot = snapshots.max_by_key(|s| s.snapshot_end);
        let from = snapshot.and_then(|s| s.snapshot_end).unwrap_or(0);
        let log: Vec<_> = self
            .sections
            .iter()
            .filter(|s| s.snapshot_end.is_none() && s.end >= from)
            .collect();
        let end = contiguous_end(&log, from)?;

        let after_snapshot = log
            .iter()
            .flat_map(|s| &s.records)
            .filter(|(offset, _)| *offset >= from);
        let mut users = replay(
            snapshot
                .iter()
                .flat_map(|s| &s.records)
                .chain(after_snapshot)
                .map(|(_, record)| record),
        );
        for (_, record) in self.sections.iter().flat_map(|s| &s.records) {
            if let Record::Credential(change) = record {
                users.mention(&change.user);
            }
        }
        let time = log
            .iter()
            .rev()
            .find_map(|s| s.last_timestamp)
            .map(times::format_local_seconds);
        let time = time.map(|time| format!(", at {time}")).unwrap_or_default();
        users.recency_note = Some(format!(
            "the dump ends before offset {end}{time}; it lacks any later change"
        ));
        Ok(users)
    }
}

/// The end of the log, if it has every record from the offset `from`.
fn contiguous_end(log: &[&Section], from: u64) -> Result<u64, String> {
    const ADVICE: &str =
        "dump the newest .checkpoint file and all .log files of one __cluster_metadata-0";
    let Some(first) = log.first() else {
        return Err(format!(
            "the log from offset {from} is missing, and may have deleted users: {ADVICE}"
        ));
    };
    log.iter()
        .try_fold(first.start.min(from), |end, next| match next.start {
            start if start > end => Err(format!(
                "offsets {end} to {} are missing: {ADVICE}",
                start - 1
            )),
            start if start < end => Err(format!("offset {start} is given twice: {ADVICE}")),
            _ => Ok(next.end),
        })
}

/// The changes of a transaction count only when it ends.
fn replay<'a>(records: impl Iterator<Item = &'a Record>) -> SourceUsers {
    let (mut users, mut transaction) = (SourceUsers::default(), None);
    for record in records {
        match (record, &mut transaction) {
            (Record::BeginTransaction, _) => transaction = Some(Vec::new()),
            (Record::Credential(change), Some(pending)) => pending.push(change),
            (Record::Credential(change), None) => users.apply(change),
            (Record::EndTransaction, _) => transaction
                .take()
                .into_iter()
                .flatten()
                .for_each(|change| users.apply(change)),
            (Record::AbortTransaction, _) => transaction = None,
        }
    }
    users
}

impl Section {
    fn read_batch(&mut self, line: &str) -> Result<(), &'static str> {
        if number_after(line, "baseOffset: ") != Some(self.end) {
            return Err(INCOMPLETE);
        }
        self.batch_end = number_after(line, "lastOffset: ")
            .and_then(|last| last.checked_add(1))
            .ok_or(INCOMPLETE)?;
        self.is_control_batch = line.contains("isControl: true");
        line.contains("isvalid: true").then_some(()).ok_or(DAMAGED)
    }

    fn read_record(&mut self, offset: u64, line: &str) -> Result<(), &'static str> {
        if offset != self.end || offset >= self.batch_end {
            return Err(INCOMPLETE);
        }
        self.end += 1;
        self.last_timestamp = number_after(line, "CreateTime: ").and_then(|ms| ms.try_into().ok());
        if self.is_control_batch {
            self.has_footer = line.contains("] SnapshotFooter ");
            return Ok(());
        }
        let (_, payload) = line.split_once(" payload: ").ok_or(INCOMPLETE)?;
        let kind = payload
            .strip_prefix(r#"{"type":""#)
            .and_then(|rest| rest.split_once('"'));
        let record = match kind.ok_or(DAMAGED)?.0 {
            "USER_SCRAM_CREDENTIAL_RECORD" => parse_change(payload, false),
            "REMOVE_USER_SCRAM_CREDENTIAL_RECORD" => parse_change(payload, true),
            "BEGIN_TRANSACTION_RECORD" => Some(Record::BeginTransaction),
            "END_TRANSACTION_RECORD" => Some(Record::EndTransaction),
            "ABORT_TRANSACTION_RECORD" => Some(Record::AbortTransaction),
            _ => return Ok(()),
        };
        self.records.push((
            offset,
            record.ok_or("its SCRAM record is malformed, or has an unknown mechanism")?,
        ));
        Ok(())
    }
}

fn parse_change(payload: &str, is_removal: bool) -> Option<Record> {
    let payload: Value = serde_json::from_str(payload).ok()?;
    let data = &payload["data"];
    let mechanism = Mechanism::from_code(data["mechanism"].as_i64()?.try_into().ok()?)?;
    let keys = ["salt", "storedKey", "serverKey"].map(|name| data[name].as_str());
    let credential = match is_removal {
        true => None,
        false => Some(credential(
            mechanism,
            data["iterations"].as_u64()?.try_into().ok()?,
            keys,
        )?),
    };
    Some(Record::Credential(CredentialChange {
        user: data["name"].as_str()?.to_owned(),
        mechanism,
        credential,
    }))
}
