//! `logctl bucket`: the buckets of the object store, through the operator service.

use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, ExitSummary, Failure};
use logctl_common::output::{Printable, Table, count, or_dash};
use logctl_common::{args, confirm};
use logd_client_tools::inspect::times;
use logd_proto::rpc::s3 as api;
use serde::Serialize;
use tonic::Code;

use crate::object::location;
use crate::operator::{OperatorClient, RpcError, RpcOptions};

/// A broker deletes a bucket's objects within one call.
const DELETE_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Create a bucket
    Create {
        /// Bucket name: 3 to 63 lowercase letters, digits, dots and hyphens
        #[arg(value_parser = location::bucket)]
        bucket: String,
        /// Refuse uploads beyond this size before replication, such as 500GiB
        #[arg(long, value_name = "SIZE", value_parser = SizeLimit::parse, default_value = "none")]
        max_size: SizeLimit,
        /// Succeed if the bucket exists, and leave it unchanged
        #[arg(long)]
        if_not_exists: bool,
    },
    /// List buckets with their sizes
    #[command(visible_alias = "ls")]
    List,
    /// Show a bucket's size, limit and unfinished uploads
    Describe {
        /// Bucket name
        #[arg(value_parser = location::bucket)]
        bucket: String,
    },
    /// Change a bucket's size limit
    Alter {
        /// Bucket name
        #[arg(value_parser = location::bucket)]
        bucket: String,
        /// The new limit, such as 500GiB, or `none`; a limit below the current size deletes nothing
        #[arg(long, value_name = "SIZE", value_parser = SizeLimit::parse)]
        max_size: SizeLimit,
    },
    /// Delete empty buckets, or with --force any
    #[command(visible_alias = "rm")]
    Delete(DeleteOptions),
}

#[derive(Debug, Args)]
pub struct DeleteOptions {
    /// Bucket names
    #[arg(required = true, value_name = "BUCKET", value_parser = location::bucket)]
    buckets: Vec<String>,
    /// First delete the bucket's objects, after confirmation
    #[arg(long)]
    force: bool,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct SizeLimit(Option<u64>);

impl SizeLimit {
    fn parse(text: &str) -> Result<Self, &'static str> {
        match args::byte_count(text) {
            Some(bytes) => Ok(Self(Some(bytes.unsigned_abs()))),
            None if text == "none" => Ok(Self(None)),
            None => Err("expected a size such as 500MiB, 20GiB or 1TiB, or `none`"),
        }
    }
}

#[derive(Debug, Serialize)]
struct Bucket {
    name: String,
    objects: u64,
    size_bytes: u64,
    /// Held by unfinished uploads; counts towards the limit.
    upload_bytes: u64,
    max_size_bytes: Option<u64>,
    /// Milliseconds since 1970.
    created_at: i64,
}

impl From<api::Bucket> for Bucket {
    fn from(bucket: api::Bucket) -> Self {
        Self {
            name: bucket.name,
            objects: bucket.objects,
            size_bytes: bucket.bytes,
            upload_bytes: bucket.upload_bytes,
            max_size_bytes: bucket.max_bytes,
            created_at: bucket.created_ms,
        }
    }
}

impl Bucket {
    fn used_percent(&self) -> Option<u128> {
        let used = u128::from(self.size_bytes) + u128::from(self.upload_bytes);
        (used * 100).checked_div(self.max_size_bytes?.into())
    }

    fn contents(&self) -> String {
        let objects = count(self.objects, "object");
        let size = HumanBytes(self.size_bytes);
        format!("bucket {} has {objects} ({size})", self.name)
    }
}

fn table(buckets: &[Bucket]) -> String {
    let mut table = Table::new(&[
        "BUCKET",
        ">OBJECTS",
        ">SIZE",
        ">UPLOADING",
        ">LIMIT",
        ">USED",
        "CREATED",
    ]);
    for bucket in buckets {
        table.row([
            bucket.name.clone(),
            bucket.objects.to_string(),
            HumanBytes(bucket.size_bytes).to_string(),
            HumanBytes(bucket.upload_bytes).to_string(),
            or_dash(bucket.max_size_bytes.map(HumanBytes)),
            or_dash(bucket.used_percent().map(|percent| format!("{percent}%"))),
            times::format_local_seconds(bucket.created_at),
        ]);
    }
    table.render()
}

impl Printable for Bucket {
    fn table(&self) -> String {
        table(std::slice::from_ref(self))
    }
}

#[derive(Debug, Serialize)]
struct BucketList(Vec<Bucket>);

impl Printable for BucketList {
    fn table(&self) -> String {
        table(&self.0)
    }
}

#[derive(Debug, Serialize)]
struct DeletedBucket<'a> {
    name: &'a str,
    deleted_objects: u64,
}

/// Replaces the operator service's general hints with those for buckets.
fn explain(refused: RpcError) -> Failure {
    let hint = match refused.code {
        Some(Code::NotFound) => "`logctl bucket list` shows the buckets",
        Some(Code::AlreadyExists) => "pass --if-not-exists to accept an existing bucket",
        _ => return refused.into(),
    };
    Failure::from(refused).hint(hint)
}

pub async fn run(context: &Context, rpc: RpcOptions, action: Action) -> Result<Exit, Failure> {
    let (operator, out) = (&mut OperatorClient::new(context, rpc), context.out);
    match action {
        Action::Create {
            bucket: name,
            max_size: SizeLimit(max_bytes),
            if_not_exists,
        } => {
            let what = format!("bucket {name}");
            let request = api::CreateBucketRequest {
                name: name.clone(),
                max_bytes,
            };
            let created = operator.call_s3(&what, |mut client| async move {
                client.create_bucket(request).await
            });
            let (bucket, note) = match created.await {
                Err(refused) if if_not_exists && refused.code == Some(Code::AlreadyExists) => {
                    (describe(operator, &name).await?, format!("{what} exists"))
                }
                created => (created.map_err(explain)?.into(), format!("created {what}")),
            };
            out.show_json(&bucket)?;
            out.note(&note);
        }
        Action::List => {
            let listed = operator.call_s3("buckets", |mut client| async move {
                client.list_buckets(api::ListBucketsRequest {}).await
            });
            let buckets = listed.await?.buckets.into_iter().map(Bucket::from);
            out.show(&BucketList(buckets.collect()))?;
        }
        Action::Describe { bucket } => out.show(&describe(operator, &bucket).await?)?,
        Action::Alter {
            bucket: name,
            max_size: SizeLimit(max_bytes),
        } => {
            let what = format!("bucket {name}");
            let altered = operator.call_s3(&what, |mut client| async move {
                let request = api::SetBucketLimitRequest { name, max_bytes };
                client.set_bucket_limit(request).await
            });
            let bucket = Bucket::from(altered.await.map_err(explain)?);
            out.show(&bucket)?;
            if bucket.used_percent() >= Some(100) {
                out.warn(&format!("{what} is full and refuses uploads"));
            }
        }
        Action::Delete(options) => return Box::pin(delete_all(context, operator, options)).await,
    }
    Ok(Exit::Done)
}

async fn describe(operator: &mut OperatorClient, name: &str) -> Result<Bucket, Failure> {
    let (what, name) = (format!("bucket {name}"), name.to_owned());
    let described = operator.call_s3(&what, |mut client| async move {
        let request = api::DescribeBucketRequest { name };
        client.describe_bucket(request).await
    });
    Ok(described.await.map_err(explain)?.into())
}

async fn delete_all(
    context: &Context,
    operator: &mut OperatorClient,
    options: DeleteOptions,
) -> Result<Exit, Failure> {
    if options.force {
        confirm::require_terminal_or_yes(options.yes, "deleting objects")?;
    }
    let (mut deleted, mut tally) = (Vec::new(), ExitSummary::default());
    for name in &options.buckets {
        match delete(context, operator, name, &options).await {
            Ok(deleted_objects) => {
                context.out.note(&format!("deleted bucket {name}"));
                deleted.push(DeletedBucket {
                    name,
                    deleted_objects,
                });
                tally.record_success();
            }
            Err(failure) => tally.record_failure(context.out.fail(&failure)),
        }
    }
    context.out.show_json(&deleted)?;
    Ok(tally.exit())
}

/// Returns the number of objects that were deleted with the bucket.
async fn delete(
    context: &Context,
    operator: &mut OperatorClient,
    name: &str,
    options: &DeleteOptions,
) -> Result<u64, Failure> {
    let (bucket, what) = (describe(operator, name).await?, format!("bucket {name}"));
    let force = bucket.objects > 0;
    if force && !options.force {
        return Err(Failure::new(Exit::Failed, bucket.contents())
            .hint("only an empty bucket can be deleted; --force deletes its objects first"));
    }
    if force && !options.yes && !confirm::prompt(&(bucket.contents() + "\n"), confirm::DELETE)? {
        let message = format!("{what}: nothing was deleted");
        return Err(Failure::new(Exit::Failed, message));
    }
    let name = bucket.name;
    let deleted = operator.call_s3_with_timeout(
        &what,
        context.timeout_or(DELETE_TIMEOUT),
        |mut client| async move {
            let request = api::DeleteBucketRequest { name, force };
            client.delete_bucket(request).await
        },
    );
    deleted.await.map_err(explain)?;
    Ok(bucket.objects)
}
