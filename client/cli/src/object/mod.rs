//! `logctl object`: a small S3 client.

mod client;
pub mod connect;
pub mod location;

mod get;
mod list;
mod put;
mod remove;

use std::time::Duration;

use clap::Subcommand;
use indicatif::{HumanBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};
use location::Location;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::OutputWriter;
use logctl_records::etag;
use serde::Serialize;

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Upload a file or stdin; the object appears, or replaces another, only when it is complete
    Put(put::Options),
    /// Download an object to a file or stdout; exits with 6 if the bytes do not match its ETag
    Get(get::Options),
    /// List objects
    #[command(visible_alias = "list")]
    Ls(list::Options),
    /// Delete objects
    #[command(visible_alias = "delete")]
    Rm(remove::Options),
}

pub async fn run(
    context: &Context,
    server: connect::Options,
    action: Action,
) -> Result<Exit, Failure> {
    match action {
        Action::Put(options) => Box::pin(put::run(context, &server, options)).await,
        Action::Get(options) => Box::pin(get::run(context, &server, options)).await,
        Action::Ls(options) => list::run(context, &server.client(context).await?, options).await,
        Action::Rm(options) => Box::pin(remove::run(context, &server, options)).await,
    }
}

/// A finished upload or download.
#[derive(Debug, Serialize)]
struct Transfer {
    bucket: String,
    key: String,
    size_bytes: u64,
    etag: String,
}

impl Transfer {
    fn new(location: &Location, size_bytes: u64, etag: String) -> Self {
        Self {
            bucket: location.bucket.clone(),
            key: location.key.clone(),
            size_bytes,
            etag,
        }
    }

    fn report(self, out: OutputWriter, verb: &str) -> Result<Exit, Failure> {
        out.show_json(&self)?;
        let (bucket, key, size) = (self.bucket, self.key, HumanBytes(self.size_bytes));
        out.note(&format!("{verb} {} ({size})", Location { bucket, key }));
        Ok(Exit::Done)
    }
}

/// Refuses what does not name an object in a URL.
fn check_addressable(location: &Location) -> Result<(), Failure> {
    match location.key.as_str() {
        key if location::fits_in_url(key) => Ok(()),
        "" => Err(Failure::usage(format!("{location} does not name an object"))
            .hint(format!("`logctl object ls {location}` lists the keys"))),
        _ => Err(Failure::usage(format!(
            "{location}: logctl cannot address a key with a `.` or `..` segment"
        ))
        .hint("keys are not paths, so such segments are not resolved; the AWS CLI can address these keys")),
    }
}

fn check_etag(location: &Location, stored: &str, computed: &str) -> Result<(), Failure> {
    let stored = etag::unquoted(stored);
    if stored.eq_ignore_ascii_case(computed) {
        return Ok(());
    }
    let message = format!(
        "{location}: the data is corrupt: the server has the ETag {stored:?}, but the bytes have {computed:?}"
    );
    Err(Failure::new(Exit::CheckFailed, message)
        .hint("try again; if it persists, run `logctl cluster health`"))
}

/// Counts bytes, and draws them if stderr is a terminal.
fn progress(out: OutputWriter, total: Option<u64>) -> ProgressBar {
    if !out.shows_progress() {
        return ProgressBar::hidden();
    }
    let template = match total {
        Some(_) => "{wide_bar} {bytes}/{total_bytes}, {bytes_per_sec}, {eta} left",
        None => "{spinner} {bytes}, {bytes_per_sec}, {elapsed}",
    };
    let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr());
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}
