//! `logctl consume --share-group`: a record is accepted once it is printed.

use std::collections::VecDeque;

use futures_util::FutureExt;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Out, count};
use logctl_common::signals::{Signals, reader_gone};
use logd_client_core::{Client, Confirmation, ShareConsumer};

use super::look::Look;

const FETCH_RECORDS_MAX: usize = 500;

pub(super) async fn run(
    client: &Client,
    (group, topics): (&str, &[String]),
    limit: Option<u64>,
    (mut look, out): (Look<'_>, Out),
) -> Result<Exit, Failure> {
    if client.admin().group_offsets(group).await?.is_empty() {
        out.note("a new share group starts at the end, unless `logctl group config` has set its share.auto.offset.reset");
    }
    let in_all = limit
        .and_then(|limit| limit.try_into().ok())
        .unwrap_or(usize::MAX);
    let builder = client.share_consumer(group).subscribe(topics);
    let mut printer = Printer {
        consumer: builder
            .max_records(FETCH_RECORDS_MAX)
            .limit(in_all)
            .build()?,
        unconfirmed: VecDeque::new(),
        failed: 0,
    };
    let mut signals = Signals::listen();
    let end = tokio::select! {
        end = printer.print(limit, &mut look) => end,
        exit = signals.next() => Ok(exit),
        () = reader_gone() => Err(Failure::ClosedPipe),
    };
    let left = tokio::select! {
        left = printer.consumer.close() => left,
        exit = signals.next() => return Ok(exit),
    };
    let exit = end?;
    for confirmation in printer.unconfirmed {
        printer.failed += u64::from(confirmation.await.is_err());
    }
    out.note(&format!("read {}", count(look.printed, "record")));
    if printer.failed > 0 {
        let records = count(printer.failed, "record");
        out.warn(&format!(
            "the broker did not confirm {records}, which may be delivered again"
        ));
    }
    left?;
    Ok(exit)
}

struct Printer {
    consumer: ShareConsumer,
    unconfirmed: VecDeque<Confirmation>,
    failed: u64,
}

impl Printer {
    async fn print(&mut self, limit: Option<u64>, look: &mut Look<'_>) -> Result<Exit, Failure> {
        look.begin()?;
        while limit.is_none_or(|limit| look.printed < limit) {
            let record = self.consumer.next().await?;
            look.print(std::slice::from_ref(&*record)).await?;
            self.unconfirmed.push_back(record.accept());
            while let Some(outcome) = self
                .unconfirmed
                .front_mut()
                .and_then(FutureExt::now_or_never)
            {
                self.failed += u64::from(outcome.is_err());
                self.unconfirmed.pop_front();
            }
        }
        Ok(Exit::Done)
    }
}
