//! The brokers' load, as `logctl top` and `logctl node list` fetch and show it.

use indicatif::HumanBytes;
use logctl_common::failure::Failure;
use logctl_common::output::or_dash;
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::operator::OperatorClient;

/// The headers of [`Load::cells`].
pub const HEADERS: [&str; 8] = [
    ">DATA", ">DISK", ">IN/S", ">OUT/S", ">CPU", ">FSYNC", ">AGE", "ALARMS",
];

pub async fn fetch(operator: &mut OperatorClient) -> Result<api::DescribeLoadResponse, Failure> {
    let response = operator.call_admin("load", |mut client| async move {
        client.describe_load(api::DescribeLoadRequest {}).await
    });
    Ok(response.await?)
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Load {
    age_ms: u64,
    stale: bool,
    disk_total_bytes: u64,
    disk_free_bytes: u64,
    disk_used_bytes: u64,
    bytes_in_per_second: u64,
    bytes_out_per_second: u64,
    cpu_millicores: u32,
    cpu_cores: u32,
    fsync_micros: Option<u64>,
    pub version: String,
    alarms: Vec<String>,
}

impl From<api::LoadSample> for Load {
    fn from(sample: api::LoadSample) -> Load {
        Load {
            age_ms: sample.age_ms,
            stale: sample.stale,
            disk_total_bytes: sample.disk_total_bytes,
            disk_free_bytes: sample.disk_free_bytes,
            disk_used_bytes: sample.disk_used_bytes,
            bytes_in_per_second: sample.bytes_in_per_second,
            bytes_out_per_second: sample.bytes_out_per_second,
            cpu_millicores: sample.cpu_millicores,
            cpu_cores: sample.cpu_cores,
            fsync_micros: sample.fsync_micros,
            version: sample.version,
            alarms: sample.alarms,
        }
    }
}

impl Load {
    /// Table cells, all empty if the load is unknown.
    pub fn cells(load: Option<&Load>) -> [String; HEADERS.len()] {
        let Some(load) = load else {
            return Default::default();
        };
        let occupied = load.disk_total_bytes.saturating_sub(load.disk_free_bytes);
        let percent = occupied
            .saturating_mul(100)
            .checked_div(load.disk_total_bytes);
        let fsync = load.fsync_micros.map(|micros| micros as f64 / 1_000.0);
        let alarms = load.alarms.iter().map(String::as_str);
        let alarms: Vec<&str> = load
            .stale
            .then_some("stale")
            .into_iter()
            .chain(alarms)
            .collect();
        [
            HumanBytes(load.disk_used_bytes).to_string(),
            or_dash(percent.map(|percent| format!("{percent}%"))),
            HumanBytes(load.bytes_in_per_second).to_string(),
            HumanBytes(load.bytes_out_per_second).to_string(),
            format!("{:.1}%", f64::from(load.cpu_millicores) / 10.0),
            or_dash(fsync.map(|millis| format!("{millis:.1}ms"))),
            age(load.age_ms / 1_000),
            alarms.join(","),
        ]
    }
}

fn age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        _ => format!("{}h", seconds / 3_600),
    }
}
