//! `logctl consume --share-group`: a record is accepted once it is printed.

use std::collections::VecDeque;

use futures_util::FutureExt;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{OutputWriter, count};
use logctl_common::signals::{Signals, reader_gone};
use logd_client_core::{Client, Confirmation, ShareConsumer};

use super::printer::RecordPrinter;

const FETCH_RECORDS_MAX: usize = 500;

pub(super) async fn run(
    client: &Client,
    (group, topics): (&str, &[String]),
    limit: Option<u64>,
    (mut record_printer, out): (RecordPrinter<'_>, OutputWriter),
) -> Result<Exit, Failure> {
    if client.admin().list_group_offsets(group).await?.is_empty() {
        out.note("a new share group starts at the end, unless `logctl group config` has set its share.auto.offset.reset");
    }
    let records_max = limit
        .and_then(|limit| limit.try_into().ok())
        .unwrap_or(usize::MAX);
    let builder = client.share_consumer(group).subscribe(topics);
    let mut reader = ShareReader {
        consumer: builder
            .max_records(FETCH_RECORDS_MAX)
            .limit(records_max)
            .build()?,
        unconfirmed: VecDeque::new(),
        failed: 0,
    };
    let mut signals = Signals::listen();
    let end = tokio::select! {
        end = reader.print(limit, &mut record_printer) => end,
        exit = signals.next() => Ok(exit),
        () = reader_gone() => Err(Failure::ClosedPipe),
    };
    let left = tokio::select! {
        left = reader.consumer.close() => left,
        exit = signals.next() => return Ok(exit),
    };
    let exit = end?;
    for confirmation in reader.unconfirmed {
        reader.failed += u64::from(confirmation.await.is_err());
    }
    out.note(&format!("read {}", count(record_printer.printed, "record")));
    if reader.failed > 0 {
        let records = count(reader.failed, "record");
        out.warn(&format!(
            "the broker did not confirm {records}, which may be delivered again"
        ));
    }
    left?;
    Ok(exit)
}

struct ShareReader {
    consumer: ShareConsumer,
    unconfirmed: VecDeque<Confirmation>,
    failed: u64,
}

impl ShareReader {
    async fn print(
        &mut self,
        limit: Option<u64>,
        record_printer: &mut RecordPrinter<'_>,
    ) -> Result<Exit, Failure> {
        record_printer.print_header()?;
        while limit.is_none_or(|limit| record_printer.printed < limit) {
            let record = self.consumer.next().await?;
            record_printer.print(std::slice::from_ref(&*record)).await?;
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
