//! `logctl debug`: inspects a data directory or one segment without a broker.
//!
//! Nothing is written to the directory, and one that a running broker uses is refused without
//! `--running`. Output is streamed: `-o json` prints one object per line, each with its `kind`. The
//! files are read by `logd_storage::inspect`.

mod batch;
mod dump;
mod print;
mod verify;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::anyhow;
use clap::{Args, Subcommand};
use logctl_common::output::Format;
use logd_storage::inspect::{DataDirectory, IfRunning};
use logd_storage::vfs::{RealFs, Vfs};
use logd_storage::{LogKey, OpenError};
use print::LinePrinter;

#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Print the contents of a data directory or of one segment
    Dump(DumpOptions),
    /// Verify all files in a data directory; exits with 6 if any is corrupt
    Verify(VerifyOptions),
}

#[derive(Debug, Args)]
pub struct DumpOptions {
    /// A data directory, or a segment's .log or .idx file
    #[arg(value_name = "DIR|SEGMENT_FILE")]
    path: PathBuf,
    /// Only this log, by its directory name: TOPIC_ID-PARTITION
    #[arg(long, value_name = "KEY")]
    log: Option<LogKey>,
    /// Print every segment index entry and every write-ahead log operation
    #[arg(long)]
    rows: bool,
    /// Print every record instead of index entries
    #[arg(long, conflicts_with = "rows")]
    records: bool,
    /// Read even if a broker is running; the output may be inconsistent
    #[arg(long)]
    running: bool,
}

#[derive(Debug, Args)]
pub struct VerifyOptions {
    /// A data directory
    #[arg(value_name = "DIR")]
    path: PathBuf,
    /// Read even if a broker is running; this may report false errors
    #[arg(long)]
    running: bool,
}

/// The result of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Integrity {
    Intact,
    Damaged,
}

/// Runs a command. Blocks on the disk.
///
/// # Errors
/// If the directory does not exist or is in use, or writing to `out` fails.
pub(crate) fn run(
    command: DebugCommand,
    format: Format,
    out: &mut impl Write,
) -> anyhow::Result<Integrity> {
    match command {
        DebugCommand::Dump(options) => match print(format, out, |p| dump::run(&options, p)) {
            // The reader has seen enough, which is no failure.
            Err(error) if is_broken_pipe(&error) => Ok(Integrity::Intact),
            other => other,
        },
        // The exit code is about the whole directory, so a closed pipe must not end the check.
        DebugCommand::Verify(options) => {
            let mut out = IgnoreClosedPipe(out);
            print(format, &mut out, |p| verify::run(&options, p))
        }
    }
}

fn print(
    format: Format,
    out: &mut impl Write,
    command: impl FnOnce(&mut LinePrinter<'_>) -> anyhow::Result<Integrity>,
) -> anyhow::Result<Integrity> {
    let mut printer = LinePrinter::new(format, out);
    let integrity = command(&mut printer)?;
    printer.finish()?;
    Ok(integrity)
}

/// Discards the output once its reader has left.
struct IgnoreClosedPipe<W>(W);

impl<W: Write> Write for IgnoreClosedPipe<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(bytes.len()),
            other => other,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self.0.flush() {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            other => other,
        }
    }
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let io = error.downcast_ref::<io::Error>();
    io.is_some_and(|e| e.kind() == io::ErrorKind::BrokenPipe)
}

fn disk() -> Arc<dyn Vfs> {
    Arc::new(RealFs)
}

fn open(path: &Path, running: bool) -> anyhow::Result<DataDirectory> {
    let if_running = match running {
        true => IfRunning::ReadAnyway,
        false => IfRunning::Refuse,
    };
    DataDirectory::open(disk(), path, if_running).map_err(|error| match error {
        OpenError::Locked { path } => anyhow!(
            "{} is in use by a running broker: stop it, or read anyway with --running",
            path.display()
        ),
        other => other.into(),
    })
}

#[cfg(test)]
mod tests;
