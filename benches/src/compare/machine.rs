//! The host: its description for the report, and its free space.

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use std::fs::read_to_string;
use std::path::Path;

/// Above the 256 MiB at which logd rejects writes, so that a full disk is reported as such.
const FREE_MB_MIN: f64 = 512.0;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    pub cpu: String,
    pub cores: usize,
    pub memory_gb: u32,
    pub kernel: String,
    /// The file system type of the data directory.
    pub filesystem: String,
    pub librdkafka: String,
}

impl Machine {
    pub fn detect(data_dir: &Path) -> Result<Self> {
        let cpuinfo = read_to_string("/proc/cpuinfo")?;
        let mounts = read_to_string("/proc/self/mounts")?;
        Ok(Self {
            cpu: proc_field(&cpuinfo, "model name")
                .unwrap_or(std::env::consts::ARCH)
                .into(),
            cores: std::thread::available_parallelism()?.get(),
            memory_gb: (memory_mb("MemTotal")? / 1e3).round() as u32,
            kernel: rustix::system::uname().release().to_string_lossy().into(),
            filesystem: filesystem_of(&data_dir.canonicalize()?, &mounts)
                .unwrap_or("unknown")
                .into(),
            librdkafka: rdkafka::util::get_rdkafka_version().1,
        })
    }

    pub fn check_free_space(&self, data_dir: &Path) -> Result<()> {
        let stat = rustix::fs::statvfs(data_dir)?;
        let mut free_mb = stat.f_bavail as f64 * stat.f_frsize as f64 / 1e6;
        if self.filesystem == "tmpfs" {
            // A RAM disk's nominal size can exceed the memory that is left. Half of that stays with the processes.
            free_mb = free_mb.min(memory_mb("MemAvailable")? / 2.0);
        }
        ensure!(
            free_mb >= FREE_MB_MIN,
            "the disk is full: {free_mb:.0} MB are left in {}, below the minimum of {FREE_MB_MIN}; \
             choose another --data-dir or a shorter --duration",
            data_dir.display()
        );
        Ok(())
    }
}

fn filesystem_of<'a>(path: &Path, mounts: &'a str) -> Option<&'a str> {
    mounts
        .lines()
        .filter_map(|line| {
            let mut fields = line.split(' ').skip(1);
            Some((fields.next()?.replace("\\040", " "), fields.next()?))
        })
        .filter(|(mount_point, _)| path.starts_with(mount_point))
        .max_by_key(|(mount_point, _)| mount_point.len())
        .map(|(_, filesystem)| filesystem)
}

fn memory_mb(name: &str) -> Result<f64> {
    proc_megabytes(&read_to_string("/proc/meminfo")?, name)
        .with_context(|| format!("no {name} in /proc/meminfo"))
}

/// The value of a `name: value` line in a file under /proc.
pub fn proc_field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| {
        Some(
            line.strip_prefix(name)?
                .trim_start()
                .strip_prefix(':')?
                .trim(),
        )
    })
}

pub fn proc_megabytes(text: &str, name: &str) -> Option<f64> {
    let kib: f64 = proc_field(text, name)?.strip_suffix(" kB")?.parse().ok()?;
    Some(kib * 1024.0 / 1e6)
}
