//! `logctl object get`.
//!
//! A broken download resumes at its last byte, and only from the same version of the object. The bytes are checked
//! against the ETag. A file appears under its name only when it is complete.

use std::fs::{self, File, Permissions};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::ProgressBar;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::Format;
use logctl_common::signals::Signals;
use logctl_common::terminal;
use logctl_records::etag::{self, EtagKind, Md5};
use logd_client_tools::properties::http::{HttpError, Response};
use rusty_s3::Method;
use tempfile::NamedTempFile;

use super::client::{S3Client, S3Request};
use super::location::Location;
use super::{Transfer, connect};

#[derive(Debug, Args)]
pub struct Options {
    /// s3://BUCKET/KEY
    #[arg(value_name = "OBJECT", value_parser = Location::parse)]
    location: Location,
    /// The file to create or replace, a directory to put the key's last segment in, or - for stdout
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Do not escape control characters on a terminal; files and pipes always get the exact bytes
    #[arg(long)]
    raw: bool,
}

/// Where the bytes go.
enum Output {
    Stdout,
    /// Stdout, with escapes. Holds the start of a character whose end has not arrived.
    Terminal(Vec<u8>),
    /// A device or a named pipe, which must not be replaced.
    Special(File),
    /// A temporary file, which is removed when dropped, and its final name.
    File(NamedTempFile, PathBuf),
}

impl Output {
    fn open(options: &Options) -> Result<Self, Failure> {
        let path = &options.file;
        if path == Path::new("-") {
            return Ok(match io::stdout().is_terminal() && !options.raw {
                true => Self::Terminal(Vec::new()),
                false => Self::Stdout,
            });
        }
        let opened = match fs::metadata(path) {
            // The rename replaces a symbolic link of this name, so the key cannot lead out of the directory.
            Ok(metadata) if metadata.is_dir() => {
                let name = options.location.file_name().ok_or_else(|| {
                    Failure::usage(format!("{} does not end in a file name", options.location))
                        .hint("name a file instead of a directory")
                })?;
                Self::replacing(path.join(name))
            }
            Ok(metadata) if metadata.is_file() => fs::canonicalize(path).and_then(Self::replacing),
            Ok(_) => File::create(path).map(Self::Special),
            Err(error) if path.to_string_lossy().ends_with('/') => Err(error),
            Err(_) => Self::replacing(path.clone()),
        };
        opened.map_err(|error| Failure::io(&format!("cannot write {}", path.display()), &error))
    }

    fn replacing(path: PathBuf) -> io::Result<Self> {
        let existing = fs::symlink_metadata(&path).ok();
        let mode = match existing {
            Some(metadata) if metadata.is_dir() => return Err(io::ErrorKind::IsADirectory.into()),
            Some(metadata) if metadata.is_file() => metadata.permissions().mode() & 0o777,
            _ => 0o666,
        };
        let temporary = tempfile::Builder::new()
            .prefix(".logctl-")
            .permissions(Permissions::from_mode(mode))
            .tempfile_in(path.parent().unwrap_or(Path::new(".")))?;
        Ok(Self::File(temporary, path))
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Stdout => io::stdout().write_all(bytes),
            Self::Terminal(pending) => {
                pending.extend_from_slice(bytes);
                let last = pending.utf8_chunks().last();
                let complete = pending.len() - last.map_or(0, |last| last.invalid().len());
                print_escaped(pending.drain(..complete).as_slice())
            }
            Self::Special(file) => file.write_all(bytes),
            Self::File(file, _) => file.write_all(bytes),
        }
    }

    fn finish(self) -> io::Result<()> {
        match self {
            Self::Stdout => io::stdout().flush(),
            Self::Terminal(pending) => print_escaped(&pending),
            Self::Special(_) => Ok(()),
            Self::File(file, path) => {
                file.as_file().sync_data()?;
                file.persist(path)?;
                Ok(())
            }
        }
    }
}

fn print_escaped(bytes: &[u8]) -> io::Result<()> {
    let mut text = Vec::new();
    terminal::escape(bytes, &mut text);
    io::stdout().write_all(&text)?;
    io::stdout().flush()
}

pub async fn run(
    context: &Context,
    server: &connect::Options,
    options: Options,
) -> Result<Exit, Failure> {
    let (location, is_stdout) = (&options.location, options.file == Path::new("-"));
    super::check_addressable(location)?;
    if is_stdout && context.out.format == Format::Json {
        return Err(Failure::usage("-o json and the object cannot share stdout")
            .hint("name a file for the object"));
    }
    let client = &server.client(context).await?;
    let (size, etag) = head(client, location).await?;
    let output = Output::open(&options)?;
    // Only a temporary file needs cleaning up. Writes to anything else may block, and signals must still end the process.
    let signals = matches!(output, Output::File(..)).then(Signals::listen);
    let interrupted = async {
        match signals {
            Some(mut signals) => signals.next().await,
            None => std::future::pending().await,
        }
    };
    let mut download = Download {
        client,
        location,
        etag: &etag,
        output,
        output_name: match is_stdout {
            true => "stdout".to_owned(),
            false => options.file.display().to_string(),
        },
        position: 0,
        progress: match is_stdout && io::stdout().is_terminal() {
            true => ProgressBar::hidden(),
            false => super::progress(context.out, Some(size)),
        },
    };
    let result = tokio::select! {
        result = download.run(size) => result,
        exit = interrupted => Err(Failure::new(exit, format!("{location}: interrupted; no file was changed"))),
    };
    download.progress.finish_and_clear();
    if !result? {
        let text = "only the length was checked: the server's ETag cannot be recomputed";
        context.out.warn(text);
    }
    let finished = download.output.finish();
    finished.map_err(|error| write_failure(&download.output_name, &error))?;
    match is_stdout {
        true => Ok(Exit::Done),
        false => Transfer::new(location, size, etag).report(context.out, "downloaded"),
    }
}

fn write_failure(name: &str, error: &io::Error) -> Failure {
    Failure::io(&format!("cannot write {name}"), error)
}

fn length(response: &Response) -> Option<u64> {
    response.header("content-length")?.parse().ok()
}

/// The object's size and ETag. A refused HEAD has no body, so it is repeated as a GET to learn the reason.
async fn head(client: &S3Client, location: &Location) -> Result<(u64, String), Failure> {
    let request = S3Request::for_object(Method::Head, location);
    let response = match client.send(&request).await {
        Err(error) if matches!(error.status, Some(400..500)) => {
            client
                .send(&S3Request::for_object(Method::Get, location))
                .await?
        }
        response => response?,
    };
    let etag = response.header("etag").map(etag::unquoted);
    length(&response)
        .zip(etag.map(str::to_owned))
        .ok_or_else(|| {
            let message = format!("{location}: the answer has no length or no ETag");
            Failure::new(Exit::Failed, message).hint("check that the endpoint is the S3 port")
        })
}

struct Download<'a> {
    client: &'a S3Client,
    location: &'a Location,
    etag: &'a str,
    output: Output,
    output_name: String,
    position: u64,
    progress: ProgressBar,
}

impl Download<'_> {
    /// Returns whether the bytes could be checked against the ETag.
    async fn run(&mut self, size: u64) -> Result<bool, Failure> {
        let computed = match etag::kind(self.etag) {
            EtagKind::Object => Some(etag::of_object(self.copy_until(size).await?)),
            EtagKind::Parts(count) => self.copy_parts(count, size).await?,
            EtagKind::Opaque => None,
        };
        self.copy_until(size).await?;
        if let Some(computed) = &computed {
            super::check_etag(self.location, self.etag, computed)?;
        }
        Ok(computed.is_some())
    }

    /// Returns the computed ETag, or stops early with `None` if the server does not tell the sizes of the parts.
    async fn copy_parts(&mut self, count: u16, size: u64) -> Result<Option<String>, Failure> {
        let mut md5s = Vec::new();
        for number in 1..=count {
            let request = self.request(Method::Head).query("partNumber", number);
            let part_size = match self.client.send(&request).await {
                Ok(response) => response
                    .header("x-amz-mp-parts-count")
                    .and(length(&response)),
                Err(error) if matches!(error.status, Some(400 | 416 | 501)) => None,
                Err(error) => return Err(error.into()),
            };
            let Some(part_size) = part_size else {
                return Ok(None);
            };
            let end = size.min(self.position.saturating_add(part_size));
            md5s.push(self.copy_until(end).await?);
        }
        Ok(Some(etag::of_parts(&md5s)))
    }

    fn request(&self, method: Method) -> S3Request {
        S3Request::for_object(method, self.location)
            .header("if-match", format!("\"{}\"", self.etag))
    }

    /// Copies the bytes from the current position to `end`, and returns their MD5.
    async fn copy_until(&mut self, end: u64) -> Result<[u8; 16], Failure> {
        let (mut md5, mut retry) = (Md5::default(), self.client.retry());
        while self.position < end {
            let start = self.position;
            let range = format!("bytes={start}-{}", end - 1);
            let request = self.request(Method::Get).header("range", range);
            let error = match self.client.attempt(&request, &retry).await {
                Ok(response) => match self.copy_body(response, end, &mut md5).await? {
                    Ok(()) => continue,
                    Err(error) => error.into(),
                },
                Err(error) => error,
            };
            if self.position > start {
                retry = self.client.retry();
            }
            self.client.back_off(&request, &mut retry, error).await?;
        }
        Ok(md5.finalize())
    }

    /// The outer error is the output's, the inner one the connection's.
    async fn copy_body(
        &mut self,
        mut response: Response,
        end: u64,
        md5: &mut Md5,
    ) -> Result<Result<(), HttpError>, Failure> {
        if length(&response) != Some(end - self.position) {
            let why = "the answer is not the range that was requested";
            return Ok(Err(HttpError::Invalid(why.to_owned())));
        }
        loop {
            let chunk = match response.chunk().await {
                Ok(Some(chunk)) => chunk,
                other => return Ok(other.map(drop)),
            };
            md5.update(&chunk);
            let written = self.output.write(&chunk);
            written.map_err(|error| write_failure(&self.output_name, &error))?;
            self.position += chunk.len() as u64;
            self.progress.set_position(self.position);
        }
    }
}
