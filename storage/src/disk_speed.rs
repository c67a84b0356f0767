//! Measures a disk without a broker: the throughput of synced writes by size and queue depth, and
//! the latency of small ones at a fixed rate.
//!
//! The measurement takes seconds, uses an unlinked file of 128 MiB, and writes at most 1.2 GB. It
//! refuses a directory that holds a broker's data.

use crate::identity::FORMAT_FILE;
use crate::mmap::AlignedBuf;
use crate::vfs::{OpenFlags, RealFs, Vfs, VfsFile};
use std::fmt;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

const FILE_BYTES: u64 = 128 << 20;
const SIZES: [usize; 4] = [4 << 10, 64 << 10, 256 << 10, 1 << 20];
const DEPTHS: [usize; 2] = [1, 8];
/// How long each combination of size and depth runs, unless it reaches the end of the file first.
const RUN_DURATION: Duration = Duration::from_millis(600);

const PACED_BYTES: usize = 4 << 10;
const PACED_INTERVAL: Duration = Duration::from_millis(5);
const PACED_WRITES: u32 = 800;

/// Files that mark a data directory of logd or of Apache Kafka.
const BROKER_MARKER_FILES: [&str; 2] = [FORMAT_FILE, "meta.properties"];

/// Writes of one size, each durable before its writer goes on.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SyncedWrites {
    pub bytes: usize,
    /// The number of concurrent writers.
    pub depth: usize,
    pub bytes_per_second: f64,
}

/// The latency of small synced writes at a fixed rate. Each is measured from when it was due, so a
/// stall also delays the following writes, as it would in a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PacedWrites {
    pub bytes: usize,
    pub per_second: u32,
    pub median: Duration,
    pub p99: Duration,
    pub longest: Duration,
}

#[derive(Debug, Clone, PartialEq)]
pub struct DiskSpeed {
    pub synced: Vec<SyncedWrites>,
    pub paced: PacedWrites,
}

impl fmt::Display for DiskSpeed {
    /// Formats a table of throughputs and a line of latencies.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the disk, synced writes, MB/s:")?;
        for writes in self.synced.chunk_by(|a, b| a.bytes == b.bytes) {
            let kib = writes.first().map_or(0, |w| w.bytes >> 10);
            write!(f, "\n{kib:>6} KiB")?;
            for w in writes {
                let mb = w.bytes_per_second / 1e6;
                write!(f, "  {mb:>6.0} ({} at once)", w.depth)?;
            }
        }
        let PacedWrites {
            bytes, per_second, ..
        } = self.paced;
        let [median, p99, longest] =
            [self.paced.median, self.paced.p99, self.paced.longest].map(|d| d.as_secs_f64() * 1e3);
        write!(
            f,
            "\n{} KiB {per_second} times a second, each from when it was due: \
             p50 {median:.2} ms, p99 {p99:.2} ms, longest {longest:.1} ms",
            bytes >> 10
        )
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DiskSpeedError {
    #[error("{path} holds a broker's data: name another folder on the same disk")]
    BrokerDirectory { path: PathBuf },
    #[error("{path} has {free} bytes free, and measuring a disk needs {needed}")]
    Space {
        path: PathBuf,
        free: u64,
        needed: u64,
    },
    #[error("cannot measure the disk under {path}: {source}")]
    Io { path: PathBuf, source: io::Error },
}

/// Measures the disk that holds a directory. Blocks for about ten seconds.
///
/// # Errors
/// If the directory holds a broker's data or has too little space, or a write fails.
pub fn disk_speed(dir: &Path) -> Result<DiskSpeed, DiskSpeedError> {
    let path = dir.to_owned();
    if BROKER_MARKER_FILES
        .iter()
        .any(|name| dir.join(name).exists())
    {
        return Err(DiskSpeedError::BrokerDirectory { path });
    }
    let failed = |source| DiskSpeedError::Io {
        path: path.clone(),
        source,
    };
    let (free, _) = RealFs.free_space(dir).map_err(failed)?;
    let needed = 2 * FILE_BYTES;
    if free < needed {
        return Err(DiskSpeedError::Space { path, free, needed });
    }
    measure(dir).map_err(failed)
}

fn measure(dir: &Path) -> io::Result<DiskSpeed> {
    let file = ProbeFile::create(dir)?;
    let mut synced = Vec::with_capacity(SIZES.len() * DEPTHS.len());
    for bytes in SIZES {
        for depth in DEPTHS {
            synced.push(SyncedWrites {
                bytes,
                depth,
                bytes_per_second: file.measure_throughput(bytes, depth)?,
            });
        }
    }
    let paced = file.measure_latency()?;
    Ok(DiskSpeed { synced, paced })
}

/// An unlinked file that is filled in advance, because the first write to a block costs more.
struct ProbeFile {
    file: Arc<dyn VfsFile>,
    /// Writes are durable when they return.
    direct: bool,
}

impl ProbeFile {
    fn create(dir: &Path) -> io::Result<Self> {
        let path = dir.join(format!("logd-disk-speed.{}", std::process::id()));
        let flags = OpenFlags {
            read: true,
            write: true,
            create_new: true,
            direct: true,
            ..OpenFlags::default()
        };
        let (file, direct) = match RealFs.open(&path, flags) {
            Err(e) if e.kind() == io::ErrorKind::InvalidInput => {
                // Some file systems create the file before they refuse direct I/O.
                let flags = OpenFlags {
                    create: true,
                    create_new: false,
                    direct: false,
                    ..flags
                };
                (RealFs.open(&path, flags)?, false)
            }
            other => (other?, true),
        };
        RealFs.remove_file(&path)?;
        file.allocate(FILE_BYTES)?;
        let probe = Self { file, direct };
        let piece = AlignedBuf::new(1 << 20);
        for at in (0..FILE_BYTES).step_by(piece.len()) {
            probe.write(&piece, at)?;
        }
        Ok(probe)
    }

    fn write(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        if self.direct {
            return self.file.write_aligned_at(bytes, at);
        }
        self.file.write_all_at(&[IoSlice::new(bytes)], at)?;
        self.file.sync_data()
    }

    /// The throughput in bytes per second of `depth` concurrent writers, each in its own part of
    /// the file.
    fn measure_throughput(&self, bytes: usize, depth: usize) -> io::Result<f64> {
        let begun = Instant::now();
        let part = FILE_BYTES / depth as u64;
        let one = |writer: usize| -> io::Result<u64> {
            let buffer = AlignedBuf::new(bytes);
            let mut written = 0;
            while written < part && begun.elapsed() < RUN_DURATION {
                self.write(&buffer, writer as u64 * part + written)?;
                written += buffer.len() as u64;
            }
            Ok(written)
        };
        let written = thread::scope(|scope| {
            let writers: Vec<_> = (0..depth).map(|n| scope.spawn(move || one(n))).collect();
            let ended = writers.into_iter().map(|w| {
                w.join()
                    .unwrap_or_else(|_| Err(io::Error::other("a writer panicked")))
            });
            ended.sum::<io::Result<u64>>()
        })?;
        Ok(written as f64 / begun.elapsed().as_secs_f64())
    }

    fn measure_latency(&self) -> io::Result<PacedWrites> {
        let buffer = AlignedBuf::new(PACED_BYTES);
        let mut took = Vec::with_capacity(PACED_WRITES as usize);
        let begun = Instant::now();
        for n in 0..PACED_WRITES {
            let due = begun + PACED_INTERVAL * n;
            thread::sleep(due.saturating_duration_since(Instant::now()));
            self.write(&buffer, u64::from(n) * buffer.len() as u64)?;
            took.push(due.elapsed());
        }
        took.sort_unstable();
        let at = |share: usize| took[(took.len() - 1) * share / 100];
        Ok(PacedWrites {
            bytes: PACED_BYTES,
            per_second: (1_000 / PACED_INTERVAL.as_millis()) as u32,
            median: at(50),
            p99: at(99),
            longest: at(100),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Next to the test binary, because the temporary directory may be in memory.
    fn folder(name: &str) -> PathBuf {
        let program = std::env::current_exe().unwrap();
        let dir = program.with_file_name(format!("{name}-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    #[test]
    fn a_disk_is_measured_and_nothing_stays() {
        let dir = folder("disk-speed");
        let speed = disk_speed(&dir).unwrap();
        let rows = speed.synced.iter().map(|w| (w.bytes, w.depth));
        assert_eq!(rows.collect::<Vec<_>>().len(), SIZES.len() * DEPTHS.len());
        assert!(speed.synced.iter().all(|w| w.bytes_per_second > 0.0));
        assert!(speed.paced.median <= speed.paced.p99 && speed.paced.p99 <= speed.paced.longest);
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
        fs::remove_dir(dir).unwrap();
    }

    #[test]
    fn a_speed_reads_like_a_table() {
        let synced = |bytes, depth, bytes_per_second| SyncedWrites {
            bytes,
            depth,
            bytes_per_second,
        };
        let speed = DiskSpeed {
            synced: vec![
                synced(4_096, 1, 12e6),
                synced(4_096, 8, 40e6),
                synced(1 << 20, 1, 350e6),
            ],
            paced: PacedWrites {
                bytes: 4_096,
                per_second: 200,
                median: Duration::from_micros(110),
                p99: Duration::from_micros(1_200),
                longest: Duration::from_millis(15),
            },
        };
        let expected = "\
the disk, synced writes, MB/s:
     4 KiB      12 (1 at once)      40 (8 at once)
  1024 KiB     350 (1 at once)
4 KiB 200 times a second, each from when it was due: p50 0.11 ms, p99 1.20 ms, longest 15.0 ms";
        assert_eq!(speed.to_string(), expected);
    }

    #[test]
    fn brokers_folders_are_left_alone() {
        let dir = folder("disk-in-use");
        for name in BROKER_MARKER_FILES {
            fs::write(dir.join(name), "").unwrap();
            let refused = disk_speed(&dir).unwrap_err();
            assert!(
                matches!(refused, DiskSpeedError::BrokerDirectory { .. }),
                "{refused}"
            );
            fs::remove_file(dir.join(name)).unwrap();
        }
        fs::remove_dir(dir).unwrap();
    }
}
