//! Partitions in both tiers, as `backup status` and `topic describe` show them.

use indicatif::HumanBytes;
use logctl_common::output::{Table, json_fields, or_dash};
use logd_proto::completeness::backup::UploadState;
use logd_proto::rpc::backup::{PartitionStatus, UploadMode};
use serde::{Serialize, Serializer};

use super::{total, upload_time};

#[derive(Debug)]
pub struct RemotePartition(pub PartitionStatus);

impl RemotePartition {
    pub fn all(partitions: Vec<PartitionStatus>) -> Vec<Self> {
        partitions.into_iter().map(Self).collect()
    }

    pub(super) fn name(&self) -> String {
        format!("{}/{}", self.0.topic, self.0.partition)
    }

    pub(super) fn is_uploading(&self) -> bool {
        self.0.mode != UploadMode::Stopped as i32
    }

    fn mode(&self) -> &'static str {
        match UploadMode::try_from(self.0.mode) {
            Ok(UploadMode::Stopped) => "stopped",
            Ok(UploadMode::Backup) => "backup",
            Ok(UploadMode::Tiered) => "tiered",
            Err(_) => "unknown",
        }
    }
}

impl Serialize for RemotePartition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut json = json_fields!(self.0;
            topic, partition, leader, log_start, local_start, remote_start, remote_end, last_stable,
            high_watermark, local_bytes, remote_bytes, lag_bytes, lag_ms, uploaded_ms, error
        );
        json["mode"] = self.mode().into();
        json["state"] = self.0.state().name().into();
        json.serialize(serializer)
    }
}

pub fn lag(bytes: u64, milliseconds: i64) -> String {
    match milliseconds / 1000 {
        0 => HumanBytes(bytes).to_string(),
        seconds => format!("{}, {seconds}s", HumanBytes(bytes)),
    }
}

const TOTAL_HEADERS: [&str; 4] = [">LOCAL", ">REMOTE", ">UPLOAD-LAG", "LAST-UPLOAD"];

/// Empty cells if a leader did not respond, because the sums would be too small.
fn total_cells(partitions: &[RemotePartition]) -> [String; 4] {
    let all = || partitions.iter().map(|p| &p.0);
    if all().any(|p| p.leader.is_none()) {
        return Default::default();
    }
    let lag_ms = all().map(|p| p.lag_ms).max().unwrap_or(0);
    [
        HumanBytes(total(all().map(|p| p.local_bytes))).to_string(),
        HumanBytes(total(all().map(|p| p.remote_bytes))).to_string(),
        lag(total(all().map(|p| p.lag_bytes)), lag_ms),
        upload_time(all().map(|p| p.uploaded_ms).max().unwrap_or(0)),
    ]
}

pub fn table_by_partition<'a>(
    partitions: impl IntoIterator<Item = &'a RemotePartition>,
) -> Option<String> {
    let headers = [
        "PARTITION",
        "MODE",
        ">LOCAL-START",
        ">REMOTE-START",
        ">REMOTE-END",
    ];
    let headers = [&headers[..], &TOTAL_HEADERS, &["STATUS"]].concat();
    let mut table = Table::new(&headers).wide_only(&["MODE", "REMOTE-START", "LAST-UPLOAD"]);
    for partition in partitions {
        let p = &partition.0;
        let offsets = [p.local_start, p.remote_start, p.remote_end];
        let mut cells = vec![partition.name(), partition.mode().to_owned()];
        cells.extend(offsets.map(|offset| or_dash(p.leader.map(|_| offset))));
        cells.extend(total_cells(std::slice::from_ref(partition)));
        cells.push(p.explanation());
        table.row(cells);
    }
    (!table.is_empty()).then(|| table.render())
}

/// A topic has the status of its worst partition.
pub(super) fn table_by_topic(partitions: &[RemotePartition]) -> Option<String> {
    let headers = [&["TOPIC", "MODE"][..], &TOTAL_HEADERS, &["STATUS"]].concat();
    let mut table = Table::new(&headers).wide_only(&["LAST-UPLOAD"]);
    for topic in partitions.chunk_by(|a, b| a.0.topic == b.0.topic) {
        let worst = topic
            .iter()
            .rev()
            .max_by_key(|p| (p.0.state(), !p.0.error.is_empty()))?;
        let mut cells = vec![worst.0.topic.clone(), worst.mode().to_owned()];
        cells.extend(total_cells(topic));
        cells.push(match worst.0.state() {
            UploadState::Current | UploadState::Waiting | UploadState::Stopped => {
                worst.0.explanation()
            }
            _ => worst.0.summary(),
        });
        table.row(cells);
    }
    (!table.is_empty()).then(|| table.render())
}
