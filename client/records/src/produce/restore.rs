//! Checks that a topic has the partitions of a dump, before `--keep-partitions` writes any of it.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};

use logctl_common::failure::{Exit, Failure};
use logctl_common::output::count;
use logd_client_core::TopicInfo;

use super::encoding::Encoders;
use super::json;
use crate::lines::{self, Reading, Source};

pub(super) async fn check_partitions(
    file: &File,
    reading: Reading,
    encoders: &Encoders,
    topic: &TopicInfo,
) -> Result<(), Failure> {
    let needed = partitions_needed(file, reading, encoders).await;
    let needed = needed.map_err(|error| Failure::io("cannot read lines", &error))?;
    let (name, existing) = (&topic.name, topic.partitions.len() as u64);
    if needed <= existing {
        return Ok(());
    }
    let existing = count(existing, "partition");
    let message =
        format!("topic {name:?} has {existing}, but the file needs {needed}; nothing was stored");
    Err(Failure::new(Exit::Failed, message).hint(format!(
        "run `logctl topic add-partitions {name} --to {needed}`, or omit --keep-partitions"
    )))
}

/// Restores the file's position. Invalid lines are reported later, when the file is produced.
async fn partitions_needed(
    mut file: &File,
    mut reading: Reading,
    encoders: &Encoders,
) -> io::Result<u64> {
    let start = file.stream_position()?;
    reading.out.quiet = true;
    let mut chunks = lines::spawn(Source::File(file.try_clone()?), reading);
    let mut needed = 0;
    while let Some(chunk) = chunks.recv().await {
        for text in chunk?.into_iter().filter_map(|line| line.text.ok()) {
            let parsed = json::parse(&text, 0, encoders);
            if encoders.has_timed_out() {
                return Ok(needed);
            }
            if let Ok(Some((_, Some(partition @ 0..)))) = parsed {
                needed = needed.max(partition as u64 + 1);
            }
        }
    }
    file.seek(SeekFrom::Start(start))?;
    Ok(needed)
}
