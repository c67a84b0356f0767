//! The input of `produce`: lines of stdin or of a file, whole files, or one tombstone.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use encoding_rs::Encoding;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::OutputWriter;
use tokio::sync::oneshot;

use super::Options;
use crate::lines::LineSource;
use crate::text::Text;

/// Stands for stdin among files.
const STDIN: &str = "-";

pub(super) enum Input {
    Lines(LineSource),
    /// Each of the files that the options name.
    Files,
    Tombstone,
}

/// Opens the input that the options select.
pub(super) fn input(out: OutputWriter, options: &Options) -> Result<Input, Failure> {
    match (options.tombstone, options.whole.is_empty()) {
        (true, _) => Ok(Input::Tombstone),
        (false, false) => Ok(Input::Files),
        (false, true) => lines(out, options).map(Input::Lines),
    }
}

/// Lines of the file, or of stdin.
fn lines(out: OutputWriter, options: &Options) -> Result<LineSource, Failure> {
    match &options.file {
        Some(path) if path.as_os_str() != STDIN => {
            let file = open(path)?;
            // A named pipe can be read once only.
            match file.metadata() {
                Ok(metadata) if metadata.is_file() => Ok(LineSource::File(file)),
                _ => Ok(LineSource::Stream(Box::new(file))),
            }
        }
        _ => {
            if io::stdin().is_terminal() {
                out.note("a record per line; Ctrl-D ends");
            }
            Ok(stdin())
        }
    }
}

/// Stdin, as a regular file if the shell has redirected it from one.
#[cfg(unix)]
fn stdin() -> LineSource {
    use std::os::fd::AsFd;
    let file = io::stdin().as_fd().try_clone_to_owned().map(File::from);
    match file {
        Ok(file) if file.metadata().is_ok_and(|metadata| metadata.is_file()) => {
            LineSource::File(file)
        }
        _ => LineSource::Stream(Box::new(io::stdin())),
    }
}

#[cfg(not(unix))]
fn stdin() -> LineSource {
    LineSource::Stream(Box::new(io::stdin()))
}

fn open(path: &Path) -> Result<File, Failure> {
    let shown = path.display();
    let file =
        File::open(path).map_err(|error| Failure::io(&format!("cannot read {shown}"), &error))?;
    if file.metadata().is_ok_and(|metadata| metadata.is_dir()) {
        let failure = Failure::usage(format!("{shown} is a directory"));
        return Err(failure.hint(format!(
            "use --whole {shown}/* to produce each file as one record"
        )));
    }
    Ok(file)
}

/// Checks that all files can be opened, before the first is stored.
pub(super) fn check(files: &[PathBuf]) -> Result<(), Failure> {
    for path in files {
        if path.as_os_str() != STDIN {
            open(path)?;
        }
    }
    Ok(())
}

/// Runs on a thread of its own, for which the process does not wait.
pub(super) async fn spawn<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let (send, receive) = oneshot::channel();
    std::thread::spawn(move || send.send(read()).ok());
    let read = receive.await;
    read.unwrap_or_else(|_| Err(Failure::new(Exit::Failed, "reading a file ended early")))
}

/// Reads a whole file. The inner error is its size, if that exceeds `bytes_max`.
pub(super) fn read_whole(
    path: &Path,
    bytes_max: usize,
    exact: bool,
    encoding: Option<&'static Encoding>,
    out: OutputWriter,
) -> Result<Result<Bytes, usize>, Failure> {
    let source: Box<dyn Read> = match path.as_os_str() == STDIN {
        true => Box::new(io::stdin()),
        false => Box::new(open(path)?),
    };
    let source: Box<dyn Read> = match exact {
        true => source,
        false => Box::new(Text::new(source, encoding, out)),
    };
    let mut all = Vec::new();
    let read = source.take(bytes_max as u64 + 1).read_to_end(&mut all);
    read.map_err(|error| {
        let what = format!("cannot read {}: {error}", path.display());
        Failure::new(Exit::Failed, what)
    })?;
    if all.len() <= bytes_max {
        return Ok(Ok(all.into()));
    }
    let bytes = path.metadata().map_or(0, |metadata| metadata.len());
    Ok(Err(usize::try_from(bytes)
        .unwrap_or(usize::MAX)
        .max(all.len())))
}
