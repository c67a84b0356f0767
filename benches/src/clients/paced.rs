//! Latency at an equal offered load. At full speed it would only show how long each client's buffer takes to drain.
//!
//! A record's latency counts from when it was due, so a stalled producer cannot hide its delay. Both consumers read at
//! the same time, so that they see the same delays of producer and broker.

use super::drivers::{CONNECT_TIME, RDKAFKA, consume, logd_producer, rdkafka_producer_config};
use super::workload::{Progress, Workload};
use crate::broker::Target;
use crate::compare::wait::TIMEOUT;
use anyhow::{Context, Result};
use rdkafka::ClientContext;
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// A record's number, and when it was acknowledged or received.
type Arrival = (usize, Instant);

/// In milliseconds.
pub struct P99 {
    pub produce: f64,
    /// By client.
    pub consume: Vec<f64>,
}

#[derive(Clone, Copy)]
pub struct Pace {
    pub rate: usize,
    pub seconds: usize,
}

impl Pace {
    /// Records that are not measured. They last until the consumers have connected and all partitions know the producer.
    fn warm_up(self) -> usize {
        1 + self.rate * 3 * CONNECT_TIME.as_millis() as usize / 1000
    }

    fn records(self) -> usize {
        self.warm_up() + self.rate * self.seconds
    }

    /// Records are due on whole milliseconds.
    fn due(self, start: Instant, number: usize) -> Instant {
        start + Duration::from_millis((number * 1000 / self.rate) as u64)
    }

    fn p99_ms(self, start: Instant, arrivals: &[Arrival]) -> f64 {
        let measured = arrivals
            .iter()
            .filter(|(number, _)| *number >= self.warm_up());
        let mut latencies =
            Vec::from_iter(measured.map(|(number, at)| *at - self.due(start, *number)));
        latencies.sort_unstable();
        latencies[(latencies.len() * 99).div_ceil(100) - 1].as_secs_f64() * 1e3
    }

    /// Appends to a topic whose partitions end at `ends`. Blocks.
    pub fn measure(
        self,
        producer: usize,
        workload: &Workload,
        ends: &[i64],
        target: &Target,
        topic: &str,
    ) -> Result<P99> {
        let runtime = &Handle::current();
        let read = move |client: usize| {
            let _runtime = runtime.enter();
            let mut arrivals = Vec::with_capacity(self.records());
            let mut note = |number: usize| arrivals.push((number, Instant::now()));
            let progress = Progress::new(workload, ends.to_vec(), self.records());
            consume(client, progress.verifying(&mut note), target, topic)?;
            anyhow::Ok(arrivals)
        };
        std::thread::scope(|scope| {
            let readers = [0, RDKAFKA].map(|client| scope.spawn(move || read(client)));
            let (start, acknowledged) = match producer {
                RDKAFKA => self.produce_rdkafka(workload, target, topic)?,
                _ => self.produce_logd(workload, target, topic)?,
            };
            let mut p99 = P99 {
                produce: self.p99_ms(start, &acknowledged),
                consume: Vec::new(),
            };
            for reader in readers {
                let arrivals = reader.join().ok().context("a consumer panicked")??;
                if arrivals[0].1 > self.due(start, self.warm_up()) {
                    eprintln!(
                        "warning: a consumer connected late, which raises its p99 in this round"
                    );
                }
                p99.consume.push(self.p99_ms(start, &arrivals));
            }
            Ok(p99)
        })
    }

    /// Starts the schedule once record 0 is acknowledged, and returns that time.
    fn drive(
        self,
        reports: &Receiver<Result<Arrival>>,
        send: impl Fn(usize) -> Result<()>,
    ) -> Result<(Instant, Vec<Arrival>)> {
        let report = || -> Result<Arrival> {
            reports
                .recv_timeout(TIMEOUT)
                .context("a delivery report is missing")?
        };
        send(0)?;
        let (_, start) = report()?;
        for number in 1..self.records() {
            std::thread::sleep(
                self.due(start, number)
                    .saturating_duration_since(Instant::now()),
            );
            send(number)?;
        }
        let arrivals: Result<Vec<_>> = (1..self.records()).map(|_| report()).collect();
        Ok((start, arrivals?))
    }

    fn produce_logd(
        self,
        workload: &Workload,
        target: &Target,
        topic: &str,
    ) -> Result<(Instant, Vec<Arrival>)> {
        let (runtime, (reporter, reports)) = (Handle::current(), channel::<Result<Arrival>>());
        let producer = logd_producer(workload, target);
        self.drive(&reports, |number| {
            let delivery = runtime.block_on(producer.send(topic, workload.record(number)))?;
            let reporter = reporter.clone();
            runtime.spawn(async move {
                let arrival = delivery.await.map(|_| (number, Instant::now()));
                drop(reporter.send(arrival.context("logd-client did not deliver")));
            });
            Ok(())
        })
    }

    fn produce_rdkafka(
        self,
        workload: &Workload,
        target: &Target,
        topic: &str,
    ) -> Result<(Instant, Vec<Arrival>)> {
        let (reporter, reports) = channel();
        let producer: ThreadedProducer<Reporter> =
            rdkafka_producer_config(workload, target).create_with_context(Reporter(reporter))?;
        producer.client().fetch_metadata(Some(topic), TIMEOUT)?;
        self.drive(&reports, |number| {
            let mut record = BaseRecord::<[u8], [u8], usize>::with_opaque_to(topic, number);
            record.key = workload.key(number).map(|key| &key[..]);
            record.payload = Some(&workload.value(number)[..]);
            let sent = producer.send(record).map_err(|(error, _)| error);
            sent.context("rdkafka did not send; is --latency-rate too high?")
        })
    }
}

struct Reporter(Sender<Result<Arrival>>);

impl ClientContext for Reporter {}

impl ProducerContext for Reporter {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, number: usize) {
        let arrival = match result {
            Ok(_) => Ok((number, Instant::now())),
            Err((error, _)) => Err(error.clone()),
        };
        drop(self.0.send(arrival.context("rdkafka did not deliver")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_counts_for_every_measured_record_that_was_due() {
        let (pace, start) = (
            Pace {
                rate: 1000,
                seconds: 1,
            },
            Instant::now(),
        );
        let end = pace.due(start, pace.records());
        let arrivals = Vec::from_iter((0..pace.records()).map(|number| (number, end)));
        assert_eq!(pace.p99_ms(start, &arrivals).round(), 990.0);
    }
}
