//! Copies a topic exactly once, until SIGINT or SIGTERM.
//!
//! ```sh
//! cargo run --example copier -- localhost:9092 GROUP TRANSACTIONAL-ID FROM TO
//! ```
//!
//! Several copiers can share a group if each has its own transactional id. Read the copy with `read_committed`.

use std::error::Error;
use std::process::ExitCode;

use logd_client::{BatchOutcome, Client, GroupProtocol, OffsetAt, Record};
use tokio::signal::unix::{SignalKind, signal};

const RECORDS_PER_TRANSACTION: usize = 1_000;

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [brokers, group, transactional_id, from, to] = arguments.as_slice() else {
        return Err("usage: copier BROKERS GROUP TRANSACTIONAL-ID FROM TO".into());
    };
    let (mut terminate, mut interrupt) = (
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
    );

    let client = Client::builder(brokers.split(','))
        .client_id("copier")
        .connect()
        .await?;
    let mut processor = client
        .group_consumer(group)
        .subscribe([from])
        .protocol(GroupProtocol::Consumer)
        .start_at(OffsetAt::Start)
        .processor(client.producer().transactional(transactional_id))
        .await?;

    loop {
        let batch = tokio::select! {
            batch = processor.next_batch(RECORDS_PER_TRANSACTION) => batch,
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
        };
        let batch = match batch {
            Err(error) if error.is_retriable() => {
                eprintln!("{error}");
                continue;
            }
            batch => batch?,
        };
        for record in batch.records() {
            batch.send(to, Record::from(record.clone())).await?;
        }
        if let BatchOutcome::Retrying(error) = batch.commit().await? {
            eprintln!("retrying: {error}");
        }
    }
    Ok(processor.close().await?)
}
