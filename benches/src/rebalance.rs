//! Replaces some members of a consumer group (KIP-848) under a steady load, and measures how long partitions pause.
//!
//! A partition has moved if its owner after the rebalance is not its owner before. One that is revoked and then
//! returned to the same member therefore counts as a needless revocation.

use crate::Brokers;
use crate::broker::turns;
use crate::compare::topics::{self, Topics};
use crate::compare::wait::TIMEOUT;
use crate::load::percentile;
use crate::report::{Rounds, head, row};
use anyhow::{Context, Result, bail, ensure};
use logd_client::{GroupEvent, GroupProtocol, OffsetAt, Producer, Record};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

/// A group is stable after this long without a change: more than the default heartbeat interval of 5 s.
const QUIET: Duration = Duration::from_secs(6);

#[derive(clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    brokers: Brokers,
    /// Members of the group
    #[arg(long, default_value_t = 100)]
    members: usize,
    /// How many members close; as many new ones then join
    #[arg(long, default_value_t = 10)]
    replace: usize,
    /// Partitions of the topic
    #[arg(long, default_value_t = 300)]
    partitions: u32,
    /// Each partition receives a record this often, so no gap is shorter
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    interval_ms: u64,
    /// Rounds; the median is reported
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

const COLUMNS: [&str; 9] = [
    "broker",
    "longest gap before, ms",
    "not moved: revocations",
    "not moved: longest gap, ms",
    "partitions moved",
    "moved: median gap, ms",
    "moved: longest gap, ms",
    "records redelivered",
    "stable after, ms",
];

pub(crate) async fn run(options: &Options) -> Result<()> {
    ensure!(
        (1..=options.members).contains(&options.replace)
            && options.members <= options.partitions as usize,
        "expected 1 <= --replace <= --members <= --partitions"
    );
    let targets = &options.brokers.targets;
    let mut shown = vec![vec![Rounds::default(); COLUMNS.len() - 1]; targets.len()];
    for round in 0..options.rounds {
        for n in turns(round, targets.len()) {
            let topics = Topics::new(&targets[n].address, 1, options.partitions);
            topics.create(options.brokers.replicas.try_into()?).await?;
            let producer = topics.client.producer().build();
            let figures = tokio::select! {
                figures = replace_members(options, &topics) => figures,
                Err(error) = produce(options, &producer, &topics.names[0]) => Err(error),
            };
            producer.flush().await;
            let deleted = topics.delete().await;
            let figures = figures.with_context(|| targets[n].name.clone())?;
            for (rounds, figure) in shown[n].iter_mut().zip(figures) {
                rounds.push(figure);
            }
            deleted?;
        }
    }
    head(&COLUMNS);
    for (target, shown) in targets.iter().zip(&shown) {
        let mut cells = vec![target.name.clone()];
        cells.extend(shown.iter().map(|rounds| rounds.shown(0)));
        row(&cells);
    }
    Ok(())
}

/// Returns only on failure.
async fn produce(options: &Options, producer: &Producer, topic: &str) -> Result<()> {
    let mut ticks = interval(Duration::from_millis(options.interval_ms));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        let mut deliveries = Vec::new();
        for partition in 0..options.partitions as i32 {
            let record = Record::value(&[b'x'; 100][..]).partition(partition);
            deliveries.push(producer.send(topic, record).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
    }
}

/// One round. Returns the figures in the order of [`COLUMNS`].
async fn replace_members(options: &Options, topics: &Topics) -> Result<[f64; COLUMNS.len() - 1]> {
    let (members, replace) = (options.members, options.replace);
    let partitions = vec![Partition::new(Instant::now()); options.partitions as usize];
    let mut group = Group {
        topics,
        partitions: Arc::new(Mutex::new(partitions)),
        live: watch::Sender::new(0..0),
        tasks: JoinSet::new(),
    };
    group.grow(members);
    group.until_stable().await?;
    group.take_window();
    sleep(Duration::from_secs(2)).await;
    let before = group.take_window();

    let started = Instant::now();
    group.close(replace).await?;
    group.grow(replace);
    let stable_at = group.until_stable().await?;
    let after = group.take_window();
    group.close(members).await?;

    let (moved, kept) = split_moved(&before, &after);
    let gap_ms = |partitions: &[Partition], percent| {
        let gaps: Vec<_> = partitions.iter().map(|p| p.longest_gap).collect();
        percentile(&gaps, percent).as_secs_f64() * 1e3
    };
    Ok([
        gap_ms(&before, 100.0),
        kept.iter().map(|p| f64::from(p.revocations)).sum(),
        gap_ms(&kept, 100.0),
        moved.len() as f64,
        gap_ms(&moved, 50.0),
        gap_ms(&moved, 100.0),
        after.iter().map(|p| f64::from(p.redelivered)).sum(),
        (stable_at - started).as_secs_f64() * 1e3,
    ])
}

/// What the members saw of a partition. The last three fields cover the current window.
#[derive(Clone, Copy)]
struct Partition {
    owner: Option<usize>,
    assigned_at: Instant,
    next_offset: i64,
    last_record_at: Instant,
    longest_gap: Duration,
    revocations: u32,
    redelivered: u32,
}

impl Partition {
    fn new(now: Instant) -> Self {
        Self {
            owner: None,
            assigned_at: now,
            next_offset: 0,
            last_record_at: now,
            longest_gap: Duration::ZERO,
            revocations: 0,
            redelivered: 0,
        }
    }

    /// Only a new record ends a gap.
    fn receive(&mut self, offset: i64, now: Instant) -> Result<()> {
        let expected = self.next_offset;
        ensure!(offset <= expected, "offset {expected} was skipped");
        if offset < expected {
            self.redelivered += 1;
        } else {
            self.longest_gap = self.longest_gap.max(now - self.last_record_at);
            (self.next_offset, self.last_record_at) = (offset + 1, now);
        }
        Ok(())
    }

    /// Ends the window, including a gap that is still open, and starts the next one.
    fn take_window(&mut self, now: Instant) -> Self {
        let mut window = *self;
        window.longest_gap = self.longest_gap.max(now - self.last_record_at);
        (self.longest_gap, self.revocations, self.redelivered) = (Duration::ZERO, 0, 0);
        window
    }
}

/// The partitions of `after` that have another owner than before, and the rest.
fn split_moved(before: &[Partition], after: &[Partition]) -> (Vec<Partition>, Vec<Partition>) {
    let select = |moved: bool| {
        let pairs = before.iter().zip(after);
        let pairs = pairs.filter(|(old, new)| (old.owner != new.owner) == moved);
        pairs.map(|(_, new)| *new).collect()
    };
    (select(true), select(false))
}

/// The time of the last assignment, if the live members own all partitions in equal shares and read them.
fn balanced_since(partitions: &[Partition], live: &Range<usize>) -> Option<Instant> {
    let mut shares = vec![0; live.len()];
    for partition in partitions {
        let is_read = partition.last_record_at >= partition.assigned_at;
        let owner = partition.owner.filter(|_| is_read)?;
        *shares.get_mut(owner.checked_sub(live.start)?)? += 1;
    }
    let is_even = shares.iter().max()? - shares.iter().min()? <= 1;
    let last = partitions.iter().map(|p| p.assigned_at).max();
    last.filter(|_| is_even)
}

/// The members are numbered in the order in which they start.
struct Group<'a> {
    topics: &'a Topics,
    partitions: Arc<Mutex<Vec<Partition>>>,
    live: watch::Sender<Range<usize>>,
    tasks: JoinSet<Result<()>>,
}

impl Group<'_> {
    fn grow(&mut self, count: usize) {
        let first = self.live.borrow().end;
        self.live.send_modify(|live| live.end += count);
        for id in first..first + count {
            self.tasks.spawn(member(
                id,
                self.topics.endpoint.bootstrap.clone(),
                self.topics.names[0].clone(),
                Arc::clone(&self.partitions),
                self.live.subscribe(),
            ));
        }
    }

    /// Closes the oldest members, and waits until they have left.
    async fn close(&mut self, count: usize) -> Result<()> {
        self.live.send_modify(|live| live.start += count);
        for _ in 0..count {
            self.tasks.join_next().await.context("no member left")???;
        }
        Ok(())
    }

    /// Returns the time of the last assignment.
    async fn until_stable(&mut self) -> Result<Instant> {
        let started = Instant::now();
        while started.elapsed() < TIMEOUT {
            if let Some(ended) = self.tasks.try_join_next() {
                ended??;
            }
            let since = balanced_since(&self.partitions.lock(), &self.live.borrow());
            if let Some(since) = since.filter(|since| since.elapsed() >= QUIET) {
                return Ok(since);
            }
            sleep(Duration::from_millis(100)).await;
        }
        bail!("the group is not stable after {TIMEOUT:?}")
    }

    fn take_window(&self) -> Vec<Partition> {
        let (mut partitions, now) = (self.partitions.lock(), Instant::now());
        partitions.iter_mut().map(|p| p.take_window(now)).collect()
    }
}

/// Has its own client and connections, like a separate process.
async fn member(
    id: usize,
    bootstrap: String,
    topic: String,
    partitions: Arc<Mutex<Vec<Partition>>>,
    mut live: watch::Receiver<Range<usize>>,
) -> Result<()> {
    let mut consumer = topics::client(&bootstrap)
        .group_consumer(&topic)
        .subscribe([&topic])
        .protocol(GroupProtocol::Consumer)
        .start_at(OffsetAt::Start)
        .auto_commit(Duration::from_secs(5))
        .build()
        .await?;
    loop {
        let event = tokio::select! {
            event = consumer.next_event() => event.with_context(|| format!("member {id}"))?,
            _ = live.wait_for(|live| !live.contains(&id)) => break,
        };
        observe(&mut partitions.lock(), id, event)?;
    }
    let closed = consumer.close().await;
    closed.with_context(|| format!("cannot close member {id}"))
}

fn observe(partitions: &mut [Partition], member: usize, event: GroupEvent) -> Result<()> {
    let now = Instant::now();
    match event {
        GroupEvent::Records(records) => {
            for record in records {
                partitions[record.partition as usize]
                    .receive(record.offset, now)
                    .with_context(|| format!("partition {}", record.partition))?;
            }
        }
        GroupEvent::Assigned(assigned) => {
            for (_, index) in assigned {
                let partition = &mut partitions[index as usize];
                (partition.owner, partition.assigned_at) = (Some(member), now);
            }
        }
        GroupEvent::Revoked(revoked) | GroupEvent::Lost(revoked) => {
            for (_, index) in revoked {
                let partition = &mut partitions[index as usize];
                partition.owner.take_if(|owner| *owner == member);
                partition.revocations += 1;
            }
        }
        _ => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owned_by(owners: &[usize]) -> Vec<Partition> {
        let unowned = Partition::new(Instant::now());
        let owned = |&owner| Partition {
            owner: Some(owner),
            ..unowned
        };
        owners.iter().map(owned).collect()
    }

    #[test]
    fn only_a_new_record_ends_a_gap() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        let mut partition = Partition::new(start);
        for (offset, at) in [(0, 100), (0, 300), (1, 500)] {
            partition.receive(offset, start + ms(at)).unwrap();
        }
        let window = partition.take_window(start + ms(600));
        assert_eq!((window.longest_gap, window.redelivered), (ms(400), 1));
        assert_eq!(partition.take_window(start + ms(700)).longest_gap, ms(200));
        assert!(partition.receive(3, start + ms(800)).is_err());
    }

    #[test]
    fn a_balanced_group_has_equal_shares_among_its_live_members() {
        let is_balanced = |owners: &[usize]| balanced_since(&owned_by(owners), &(1..3)).is_some();
        assert!(is_balanced(&[1, 2, 2]));
        assert!(!is_balanced(&[2, 2, 2]));
        assert!(!is_balanced(&[0, 1, 2]));
    }

    #[test]
    fn a_partition_has_moved_if_its_owner_differs() {
        let (moved, kept) = split_moved(&owned_by(&[0, 1, 1]), &owned_by(&[2, 1, 1]));
        assert_eq!((moved.len(), moved[0].owner, kept.len()), (1, Some(2), 2));
    }
}
