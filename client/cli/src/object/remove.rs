//! `logctl object rm`.

use clap::Args;
use indicatif::HumanBytes;
use logctl_common::confirm;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, ExitSummary, Failure};
use logctl_common::output::count;
use rusty_s3::Method;
use rusty_s3::actions::{DeleteObjectsResponse, ObjectIdentifier};
use serde::Serialize;

use super::client::{S3Client, S3Request};
use super::connect;
use super::list::Listing;
use super::location::{self, Location};

#[derive(Debug, Args)]
pub struct Options {
    /// s3://BUCKET/KEY
    #[arg(required = true, value_name = "OBJECT", value_parser = Location::parse)]
    locations: Vec<Location>,
    /// Delete the objects below KEY/, or all objects of a bucket, after confirmation
    #[arg(short, long)]
    recursive: bool,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct Removal {
    bucket: String,
    key: String,
    deleted_objects: u64,
}

pub async fn run(
    context: &Context,
    server: &connect::Options,
    options: Options,
) -> Result<Exit, Failure> {
    if options.recursive {
        confirm::require_terminal_or_yes(options.yes, "deleting recursively")?;
    }
    let client = &server.client(context).await?;
    let (mut removals, mut tally) = (Vec::new(), ExitSummary::default());
    for location in options.locations {
        let (location, result) = match options.recursive {
            true => {
                let prefix = location.as_directory();
                let result = remove_tree(client, &prefix, options.yes).await;
                (prefix, result)
            }
            false => {
                let result = remove_object(client, &location).await;
                (location, result.map(|()| 1))
            }
        };
        match result {
            Ok(deleted_objects) => {
                context.out.note(&match options.recursive {
                    true => format!("deleted {} in {location}", count(deleted_objects, "object")),
                    false => format!("deleted {location}"),
                });
                removals.push(Removal {
                    bucket: location.bucket,
                    key: location.key,
                    deleted_objects,
                });
                tally.record_success();
            }
            Err(failure) => tally.record_failure(context.out.fail(&failure)),
        }
    }
    context.out.show_json(&removals)?;
    Ok(tally.exit())
}

async fn remove_object(client: &S3Client, location: &Location) -> Result<(), Failure> {
    if location.key.is_empty() {
        return Err(Failure::usage(format!("{location} is a bucket"))
            .hint("-r deletes its objects, and `logctl bucket delete` the bucket"));
    }
    // S3 reports success for a missing key. A user who may delete but not list gets that answer.
    match client.list(location, [("max-keys", "1".to_owned())]).await {
        Ok(page) if page.contents.iter().all(|first| first.key != location.key) => {
            let failure = Failure::not_found(format!("there is no object {location}"));
            return Err(failure.hint("-r deletes the objects below a prefix"));
        }
        Err(error) if error.status != Some(403) => return Err(error.into()),
        _ => {}
    }
    match location::fits_in_url(&location.key) {
        true => delete_by_url(client, location).await,
        false => delete_keys(client, location, vec![location.key.clone()]).await,
    }
}

/// Returns the number of deleted objects.
async fn remove_tree(client: &S3Client, prefix: &Location, yes: bool) -> Result<u64, Failure> {
    let nothing = || Failure::not_found(format!("there are no objects in {prefix}"));
    if !yes {
        let (mut listing, mut objects, mut bytes) = (Listing::new(client, prefix, true), 0, 0);
        while let Some(page) = listing.next_page().await? {
            objects += page.len() as u64;
            bytes += page
                .iter()
                .filter_map(|entry| entry.size_bytes)
                .sum::<u64>();
        }
        if objects == 0 {
            return Err(nothing());
        }
        let (objects, bytes) = (count(objects, "object"), HumanBytes(bytes));
        if !confirm::prompt(
            &format!("{prefix} has {objects} ({bytes})\n"),
            confirm::DELETE,
        )? {
            let message = format!("{prefix}: nothing was deleted");
            return Err(Failure::new(Exit::Failed, message));
        }
    }
    match delete_prefix(client, prefix).await? {
        0 => Err(nothing()),
        deleted => Ok(deleted),
    }
}

/// Deletes the objects whose keys start with the prefix, and returns their number.
async fn delete_prefix(client: &S3Client, prefix: &Location) -> Result<u64, Failure> {
    let (mut listing, mut deleted) = (Listing::new(client, prefix, true), 0);
    while let Some(page) = listing.next_page().await? {
        deleted += page.len() as u64;
        let keys = page.into_iter().map(|entry| entry.key);
        delete_keys(client, prefix, keys.collect()).await?;
    }
    Ok(deleted)
}

async fn delete_by_url(client: &S3Client, location: &Location) -> Result<(), Failure> {
    super::check_addressable(location)?;
    let request = S3Request::for_object(Method::Delete, location);
    client.send(&request).await?;
    Ok(())
}

/// Deletes up to 1,000 keys in the bucket of `within`.
async fn delete_keys(
    client: &S3Client,
    within: &Location,
    keys: Vec<String>,
) -> Result<(), Failure> {
    let (bulk, single): (Vec<_>, Vec<_>) =
        keys.into_iter().partition(|key| location::fits_in_xml(key));
    if !bulk.is_empty() {
        let objects: Vec<_> = bulk.into_iter().map(ObjectIdentifier::new).collect();
        let bucket = client.bucket(within)?;
        let body = bucket.delete_objects(None, objects.iter()).body_with_md5();
        let (document, _) = body.map_err(|error| {
            Failure::new(Exit::Failed, format!("cannot delete in {within}: {error}"))
        })?;
        let request = S3Request::for_bucket(Method::Post, within).query("delete", "");
        let request = request.document(document);
        let response = client.fetch(&request, DeleteObjectsResponse::parse).await?;
        if let Some(error) = response.errors.first() {
            let (first, failed) = (within.with_key(&error.key), response.errors.len() as u64);
            let (code, why, failed) = (&error.code, &error.message, count(failed, "object"));
            let message = format!("cannot delete {failed}; {first}: {code}: {why}");
            return Err(Failure::new(Exit::Failed, message));
        }
    }
    for key in single {
        delete_by_url(client, &within.with_key(key)).await?;
    }
    Ok(())
}
