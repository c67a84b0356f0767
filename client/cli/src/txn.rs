//! `logctl txn`: lists and describes transactions, and aborts one that its producer has left open.
//!
//! Nothing is aborted until the user has seen the transaction and confirmed, or has passed `--yes`.

use std::time::Duration;

use clap::{Args, Subcommand};
use jiff::Timestamp;
use logctl_common::args;
use logctl_common::confirm;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::lookup;
use logctl_common::output::{Printable, Table, or_dash};
use logd_client_core::error::AdminError;
use logd_client_core::{Admin, ErrorCode, TransactionDescription};
use logd_client_tools::inspect::times;
use serde::Serialize;

use crate::interrupt::Interruptible;

#[derive(Debug, Subcommand)]
pub enum Action {
    /// List transactional ids and the start times of their open transactions
    #[command(visible_alias = "ls")]
    List {
        /// Only transactions that have been open for longer than this, such as 5m
        #[arg(long, value_name = "TIME", value_parser = args::duration)]
        open_for: Option<Duration>,
    },
    /// Show a transaction's state and partitions
    #[command(visible_alias = "desc")]
    Describe {
        /// The producer's transactional.id
        #[arg(value_name = "TRANSACTIONAL-ID")]
        id: String,
    },
    /// Abort an open transaction to unblock read_committed consumers
    Abort(AbortOptions),
}

#[derive(Debug, Args)]
pub struct AbortOptions {
    /// The producer's transactional.id; the producer is fenced until it restarts
    #[arg(value_name = "TRANSACTIONAL-ID")]
    id: String,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct TransactionRow {
    transactional_id: String,
    state: String,
    producer_id: i64,
    /// Milliseconds since 1970.
    open_since: Option<i64>,
    coordinator: String,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct TransactionList(Vec<TransactionRow>);

impl Printable for TransactionList {
    fn table(&self) -> String {
        let headers = [
            "TRANSACTIONAL-ID",
            "STATE",
            ">PRODUCER-ID",
            "OPEN-SINCE",
            "COORDINATOR",
        ];
        let mut table = Table::new(&headers);
        for transaction in &self.0 {
            table.row([
                transaction.transactional_id.clone(),
                transaction.state.clone(),
                transaction.producer_id.to_string(),
                or_dash(transaction.open_since.map(times::format_local)),
                transaction.coordinator.clone(),
            ]);
        }
        table.render()
    }
}

#[derive(Debug, Serialize)]
struct TransactionReport {
    transactional_id: String,
    state: String,
    producer_id: i64,
    producer_epoch: i16,
    timeout_ms: u64,
    /// Milliseconds since 1970.
    open_since: Option<i64>,
    coordinator: String,
    partitions: Vec<PartitionRef>,
}

#[derive(Debug, Serialize)]
struct PartitionRef {
    topic: String,
    partition: i32,
}

#[derive(Debug, Serialize)]
struct AbortResult<'a> {
    transactional_id: &'a str,
    /// `fenced` (the transaction has ended and its producer is fenced) or `not_open`.
    status: &'static str,
}

impl From<TransactionDescription> for TransactionReport {
    fn from(found: TransactionDescription) -> TransactionReport {
        let entries = found.partitions.into_iter();
        let entries = entries.map(|(topic, partition)| PartitionRef { topic, partition });
        TransactionReport {
            transactional_id: found.id,
            state: found.state,
            producer_id: found.producer_id,
            producer_epoch: found.producer_epoch,
            timeout_ms: u64::try_from(found.timeout.as_millis()).unwrap_or(u64::MAX),
            open_since: found.start_time_ms,
            coordinator: found.coordinator,
            partitions: entries.collect(),
        }
    }
}

impl Printable for TransactionReport {
    fn table(&self) -> String {
        let mut head = Table::new(&[
            "TRANSACTIONAL-ID",
            "STATE",
            "OPEN-SINCE",
            ">TIMEOUT-S",
            ">PRODUCER-ID",
            ">EPOCH",
            "COORDINATOR",
        ])
        .wide_only(&["COORDINATOR"]);
        head.row([
            self.transactional_id.clone(),
            self.state.clone(),
            or_dash(self.open_since.map(times::format_local)),
            (self.timeout_ms / 1000).to_string(),
            self.producer_id.to_string(),
            self.producer_epoch.to_string(),
            self.coordinator.clone(),
        ]);
        let mut entries = Table::new(&["TOPIC", ">PARTITION"]);
        for entry in &self.partitions {
            entries.row([entry.topic.clone(), entry.partition.to_string()]);
        }
        match entries.is_empty() {
            true => head.render(),
            false => head.render() + "\n" + &entries.render(),
        }
    }
}

pub async fn run(context: &Context, action: Action) -> Result<Exit, Failure> {
    match action {
        Action::List { open_for } => list(context, open_for).await,
        Action::Describe { id } => {
            let found = find(&context.connect().await?.admin(), &id).await?;
            context.out.show(&TransactionReport::from(found))?;
            Ok(Exit::Done)
        }
        Action::Abort(options) => abort(context, options).await,
    }
}

fn millis(span: Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX / 2)
}

async fn list(context: &Context, open_for: Option<Duration>) -> Result<Exit, Failure> {
    let all = context.connect().await?.admin().list_transactions().await?;
    let latest = open_for.map(|span| Timestamp::now().as_millisecond() - millis(span));
    let is_old_enough = |since: Option<i64>| latest.is_none_or(|at| since.is_some_and(|s| s < at));
    let all = all
        .into_iter()
        .filter(|transaction| is_old_enough(transaction.start_time_ms));
    let list = TransactionList(
        all.map(|transaction| TransactionRow {
            transactional_id: transaction.id,
            state: transaction.state,
            producer_id: transaction.producer_id,
            open_since: transaction.start_time_ms,
            coordinator: transaction.coordinator,
        })
        .collect(),
    );
    context.out.show(&list)?;
    match (list.0.is_empty(), open_for) {
        (true, None) => context.out.note("no transactional ids"),
        (true, Some(_)) => context.out.note("no transaction has been open that long"),
        (false, _) => {}
    }
    Ok(Exit::Done)
}

async fn find(admin: &Admin, id: &str) -> Result<TransactionDescription, Failure> {
    match admin.describe_transaction(id).await {
        Err(error) if error.kafka_code() == Some(ErrorCode::TransactionalIdNotFound) => {
            let all = admin.list_transactions().await.unwrap_or_default();
            let failure = Failure::not_found(format!("transactional id {id:?} does not exist"));
            Err(
                match lookup::likely_intended(
                    id,
                    all.iter().map(|transaction| transaction.id.as_str()),
                ) {
                    Some(suggestion) => failure.hint(format!("did you mean {suggestion:?}?")),
                    None => failure.hint("list transactional ids with `logctl txn list`"),
                },
            )
        }
        found => Ok(found?),
    }
}

/// Whether there is a transaction to abort. Fails if it is being committed, because that cannot be
/// stopped.
fn is_open(found: &TransactionDescription) -> Result<bool, Failure> {
    if found.state != "PrepareCommit" {
        return Ok(found.start_time_ms.is_some());
    }
    let id = &found.id;
    let message = format!("the transaction of {id:?} is being committed, which nothing can undo");
    let hint = "the commit completes when all its partitions have the transaction marker, which requires each to have \
         a leader";
    Err(Failure::new(Exit::Failed, message).hint(hint))
}

async fn abort(context: &Context, options: AbortOptions) -> Result<Exit, Failure> {
    confirm::require_terminal_or_yes(options.yes, "aborting")?;
    let admin = context.connect().await?.admin();
    let id = &options.id;
    let report = |status| {
        let result = AbortResult {
            transactional_id: id,
            status,
        };
        context.out.show_json(&result).map(|()| Exit::Done)
    };
    let found = find(&admin, id).await?;
    if !is_open(&found)? {
        context.out.note("it has no open transaction");
        return report("not_open");
    }
    if !options.yes {
        let opened_at = found.start_time_ms;
        if !confirm::prompt(&TransactionReport::from(found).table(), "Abort it?")? {
            context.out.note("nothing was aborted");
            return Ok(Exit::Failed);
        }
        let now = find(&admin, id).await?;
        if !is_open(&now)? || now.start_time_ms != opened_at {
            context
                .out
                .note("the producer ended the transaction in the meantime");
            return report("not_open");
        }
    }
    let change = async {
        let aborted: Result<(), AdminError> = admin.abort_transaction(id).await;
        aborted.map_err(Failure::from)
    };
    let describe_command = format!("logctl txn describe {id}");
    let what = format!("transactional id {id:?}");
    Interruptible::new()
        .run(&what, &describe_command, change)
        .await?;
    // The transaction was aborted, unless its producer committed it just before.
    let note = "the transaction has ended; its producer is fenced until it restarts";
    context.out.note(note);
    report("fenced")
}
