//! `logctl object put`.
//!
//! At most [`PARTS_IN_FLIGHT`] + 2 parts are in memory. The server checks each part's MD5, and the client checks the
//! object's ETag. A multipart upload that fails or is interrupted is aborted.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use clap::Args;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use indicatif::ProgressBar;
use logctl_common::args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::signals::Signals;
use logctl_records::etag::{self, Md5};
use rusty_s3::Method;
use rusty_s3::actions::{CompleteMultipartUploadResponse, CreateMultipartUpload};
use tokio::sync::mpsc;

use super::client::{S3Client, S3Request};
use super::location::Location;
use super::{Transfer, connect};
use crate::interrupt;

const PARTS_IN_FLIGHT: usize = 4;
const PARTS_MAX: usize = 10_000;
const PART_BYTES_MIN: usize = 5 << 20;
const PART_BYTES_DEFAULT: usize = 8 << 20;

/// Short, because the user who pressed Ctrl-C is waiting.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub struct Options {
    /// The file to upload, or - for stdin
    file: PathBuf,
    /// s3://BUCKET/KEY; after a bucket or a final slash, the file's name is appended
    #[arg(value_name = "OBJECT", value_parser = Location::parse)]
    location: Location,
    /// The object's Content-Type
    #[arg(long, value_name = "TYPE", value_parser = header_value)]
    content_type: Option<String>,
    /// Size of the parts of a multipart upload; stdin can fill 10,000 of them [default: 8MiB, or what a larger file
    /// needs]
    #[arg(long, value_name = "SIZE", value_parser = part_size)]
    part_size: Option<usize>,
}

fn part_size(text: &str) -> Result<usize, String> {
    match args::size(text)? {
        bytes @ PART_BYTES_MIN.. => Ok(bytes),
        _ => Err("a part has at least 5MiB".to_owned()),
    }
}

fn header_value(text: &str) -> Result<String, &'static str> {
    match text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        true => Ok(text.to_owned()),
        false => Err("expected printable ASCII, such as application/json"),
    }
}

struct Part {
    data: Bytes,
    md5: [u8; 16],
}

/// The parts of the input, in order. There is at least one, and the last is the first that is not full.
type Parts = mpsc::Receiver<Result<Part, Failure>>;

/// An open file or stdin.
struct Input {
    name: String,
    file: Option<File>,
    /// Length and modification time of a regular file.
    version: Option<(u64, SystemTime)>,
}

impl Input {
    fn open(path: &Path) -> Result<Self, Failure> {
        let (name, file) = match path == Path::new("-") {
            true => ("stdin".to_owned(), None),
            false => (path.display().to_string(), Some(File::open(path))),
        };
        let file = file.transpose();
        let file = file.map_err(|error| Failure::io(&format!("cannot read {name}"), &error))?;
        if file.is_some() && path.is_dir() {
            return Err(Failure::usage(format!("{name} is a directory"))
                .hint("upload a tree with `aws s3 sync` or `rclone sync`"));
        }
        let version = file.as_ref().and_then(version_of);
        Ok(Self {
            name,
            file,
            version,
        })
    }

    fn read_part(&mut self, part_bytes: usize) -> Result<Part, Failure> {
        let mut data = Vec::with_capacity(part_bytes);
        let read = match &mut self.file {
            Some(file) => file.take(part_bytes as u64).read_to_end(&mut data),
            None => io::stdin().take(part_bytes as u64).read_to_end(&mut data),
        };
        read.map_err(|error| Failure::io(&format!("cannot read {}", self.name), &error))?;
        if self.file.as_ref().and_then(version_of) != self.version {
            let message = format!("{} changed during the upload", self.name);
            return Err(Failure::new(Exit::Failed, message).hint("upload a copy of it"));
        }
        let md5 = Md5::digest(&data);
        let data = data.into();
        Ok(Part { data, md5 })
    }

    /// Reads on a thread that the process does not wait for, because a pipe may block forever.
    fn into_parts(mut self, part_bytes: usize) -> Parts {
        let (sender, receiver) = mpsc::channel(1);
        std::thread::spawn(move || {
            loop {
                let part = self.read_part(part_bytes);
                let is_full = matches!(&part, Ok(part) if part.data.len() == part_bytes);
                if sender.blocking_send(part).is_err() || !is_full {
                    break;
                }
            }
        });
        receiver
    }
}

fn version_of(file: &File) -> Option<(u64, SystemTime)> {
    let metadata = file.metadata().ok().filter(|metadata| metadata.is_file())?;
    Some((metadata.len(), metadata.modified().ok()?))
}

fn destination(options: &Options) -> Result<Location, Failure> {
    let location = &options.location;
    if !location.is_directory() {
        return Ok(location.clone());
    }
    match options.file.file_name().and_then(|name| name.to_str()) {
        Some(name) if options.file != Path::new("-") => {
            Ok(location.with_key(format!("{}{name}", location.key)))
        }
        _ => Err(
            Failure::usage(format!("{location} does not name an object"))
                .hint(format!("add a key, such as {location}NAME")),
        ),
    }
}

pub async fn run(
    context: &Context,
    server: &connect::Options,
    options: Options,
) -> Result<Exit, Failure> {
    let input = Input::open(&options.file)?;
    let location = destination(&options)?;
    super::check_addressable(&location)?;
    let size = input.version.map(|(size, _)| size);
    let needed = size.unwrap_or_default().div_ceil(PARTS_MAX as u64) as usize;
    let part_bytes = options.part_size.unwrap_or(PART_BYTES_DEFAULT).max(needed);
    let mut upload = Upload {
        client: &server.client(context).await?,
        location: &location,
        content_type: options.content_type,
        progress: super::progress(context.out, size),
        upload_id: None,
    };
    let mut signals = Signals::listen();
    let result = interrupt::run_unless_interrupted(
        signals.next(),
        &location.to_string(),
        "logctl object ls",
        upload.run(input.into_parts(part_bytes), part_bytes),
    )
    .await;
    let size_bytes = upload.progress.position();
    upload.progress.finish_and_clear();
    if result.is_err() {
        let aborted = tokio::select! {
            aborted = tokio::time::timeout(ABORT_TIMEOUT, upload.abort()) => aborted == Ok(true),
            _ = signals.next() => false,
        };
        if !aborted {
            let text = "the multipart upload was not aborted; its parts use space until an S3 client aborts it, or s3.upload_expiry_ms does";
            context.out.warn(text);
        }
    }
    Transfer::new(&location, size_bytes, result?).report(context.out, "uploaded")
}

struct Upload<'a> {
    client: &'a S3Client,
    location: &'a Location,
    content_type: Option<String>,
    /// Counts the bytes that the server has acknowledged.
    progress: ProgressBar,
    /// Set while there is a multipart upload to abort.
    upload_id: Option<String>,
}

impl Upload<'_> {
    /// Returns the object's ETag.
    async fn run(&mut self, mut parts: Parts, part_bytes: usize) -> Result<String, Failure> {
        let first = parts.recv().await;
        let first = first.ok_or_else(|| Failure::new(Exit::Failed, "cannot read the input"))??;
        if first.data.len() < part_bytes {
            let request = self.with_metadata(S3Request::for_object(Method::Put, self.location));
            return Ok(etag::of_object(self.send_part(request, first).await?));
        }
        let create = S3Request::for_object(Method::Post, self.location).query("uploads", "");
        let create = self.with_metadata(create);
        let created = self
            .client
            .fetch(&create, CreateMultipartUpload::parse_response);
        let id = created.await?.upload_id().to_owned();
        self.upload_id = Some(id.clone());
        let rest = stream::poll_fn(|cx| parts.poll_recv(cx));
        let md5s: Vec<_> = stream::iter([Ok(first)])
            .chain(rest)
            .try_filter(|part| std::future::ready(!part.data.is_empty()))
            .enumerate()
            .map(|(index, part)| self.upload_part(&id, index + 1, part))
            .buffered(PARTS_IN_FLIGHT)
            .try_collect()
            .await?;
        let etag = self.complete(&id, &md5s).await?;
        self.upload_id = None;
        Ok(etag)
    }

    fn with_metadata(&self, request: S3Request) -> S3Request {
        match &self.content_type {
            Some(content_type) => request.header("content-type", content_type),
            None => request,
        }
    }

    async fn upload_part(
        &self,
        id: &str,
        number: usize,
        part: Result<Part, Failure>,
    ) -> Result<[u8; 16], Failure> {
        if number > PARTS_MAX {
            let message = format!("{}: more than {PARTS_MAX} parts", self.location);
            return Err(Failure::new(Exit::Failed, message).hint("increase --part-size"));
        }
        let request = S3Request::for_object(Method::Put, self.location)
            .query("partNumber", number)
            .query("uploadId", id);
        self.send_part(request, part?).await
    }

    async fn send_part(&self, request: S3Request, part: Part) -> Result<[u8; 16], Failure> {
        let size = part.data.len() as u64;
        let response = self.client.send(&request.body(part.data, part.md5)).await?;
        let stored = response.header("etag").unwrap_or_default();
        super::check_etag(self.location, stored, &etag::of_object(part.md5))?;
        self.progress.inc(size);
        Ok(part.md5)
    }

    /// A broker answers a repeated completion like the first, so this can be retried.
    async fn complete(&self, id: &str, md5s: &[[u8; 16]]) -> Result<String, Failure> {
        let etags = md5s.iter().map(|md5| etag::of_object(*md5));
        let etags: Vec<_> = etags.map(|etag| format!("\"{etag}\"")).collect();
        let bucket = self.client.bucket(self.location)?;
        let etags = etags.iter().map(String::as_str);
        let action = bucket.complete_multipart_upload(None, &self.location.key, id, etags);
        let document = action.body().map_err(|error| {
            Failure::new(
                Exit::Failed,
                format!("cannot complete {}: {error}", self.location),
            )
        })?;
        let request = S3Request::for_object(Method::Post, self.location)
            .query("uploadId", id)
            .document(document);
        let parse = CompleteMultipartUploadResponse::parse;
        let completed = self.client.fetch(&request, parse).await?;
        let expected = etag::of_parts(md5s);
        super::check_etag(self.location, completed.etag(), &expected)?;
        Ok(expected)
    }

    /// Returns whether no multipart upload is left.
    async fn abort(&self) -> bool {
        let Some(id) = &self.upload_id else {
            return true;
        };
        let request = S3Request::for_object(Method::Delete, self.location).query("uploadId", id);
        match self.client.send(&request).await {
            Ok(_) => true,
            Err(error) => error.status == Some(404),
        }
    }
}
