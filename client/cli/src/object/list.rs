//! `logctl object ls`. Prints each page as it arrives, so a listing of any length takes little memory.

use clap::Args;
use indicatif::HumanBytes;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{self, Format, or_dash};
use logd_client_tools::inspect::times;
use rusty_s3::actions::ListObjectsV2Response;
use serde::Serialize;

use super::client::S3Client;
use super::etag;
use super::location::Location;

#[derive(Debug, Args)]
pub struct Options {
    /// s3://BUCKET, or s3://BUCKET/PREFIX for the keys that start with PREFIX
    #[arg(value_name = "PREFIX", value_parser = Location::parse)]
    location: Location,
    /// List every key; otherwise keys with a further slash are grouped as a prefix
    #[arg(short, long)]
    recursive: bool,
}

#[derive(Debug, Default, Serialize)]
pub struct Entry {
    pub key: String,
    /// A group of keys, which has none of the following.
    is_prefix: bool,
    pub size_bytes: Option<u64>,
    /// Milliseconds since 1970.
    modified_at: Option<i64>,
    etag: Option<String>,
}

/// A listing in progress.
pub struct Listing<'a> {
    client: &'a S3Client,
    prefix: &'a Location,
    recursive: bool,
    token: Option<String>,
    is_done: bool,
}

impl<'a> Listing<'a> {
    pub fn new(client: &'a S3Client, prefix: &'a Location, recursive: bool) -> Self {
        Self {
            client,
            prefix,
            recursive,
            token: None,
            is_done: false,
        }
    }

    /// Up to 1,000 entries, ordered by key.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Entry>>, Failure> {
        if self.is_done {
            return Ok(None);
        }
        let delimiter = (!self.recursive).then(|| ("delimiter", "/".to_owned()));
        let token = self.token.take().map(|token| ("continuation-token", token));
        let parameters = delimiter.into_iter().chain(token);
        let mut page = self.client.list(self.prefix, parameters).await?;
        self.token = page.next_continuation_token.take();
        self.is_done = self.token.is_none();
        Ok(Some(entries(page)))
    }
}

fn entries(page: ListObjectsV2Response) -> Vec<Entry> {
    let objects = page.contents.into_iter().map(|object| Entry {
        key: object.key,
        is_prefix: false,
        size_bytes: object.size,
        modified_at: object.last_modified.map(jiff::Timestamp::as_millisecond),
        etag: object.etag.map(|text| etag::unquoted(&text).to_owned()),
    });
    let prefixes = page.common_prefixes.into_iter().map(|group| Entry {
        key: group.prefix,
        is_prefix: true,
        ..Entry::default()
    });
    let mut entries: Vec<Entry> = objects.chain(prefixes).collect();
    entries.sort_by(|a, b| a.key.cmp(&b.key));
    entries
}

/// The columns have fixed widths, so that all pages line up.
fn row(modified: &str, size: &str, key: &str) -> String {
    format!("{modified:<25}  {size:>11}  {}\n", output::escaped(key))
}

pub async fn run(context: &Context, client: &S3Client, options: Options) -> Result<Exit, Failure> {
    let mut listing = Listing::new(client, &options.location, options.recursive);
    let (mut text, end) = match context.out.format {
        Format::Table => (row("MODIFIED", "SIZE", "KEY"), ""),
        Format::Json => ("[".to_owned(), "\n]\n"),
    };
    let mut separator = "\n";
    while let Some(page) = listing.next_page().await? {
        for entry in page {
            text += &match context.out.format {
                Format::Table => row(
                    &or_dash(entry.modified_at.map(times::format_local_seconds)),
                    &or_dash(entry.size_bytes.map(HumanBytes)),
                    &entry.key,
                ),
                Format::Json => separator.to_owned() + &output::json(&entry)?,
            };
            separator = ",\n";
        }
        context.out.data(std::mem::take(&mut text).as_bytes())?;
    }
    context.out.data(end.as_bytes())?;
    Ok(Exit::Done)
}
