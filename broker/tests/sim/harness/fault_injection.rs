//! Injects faults, ends them, and restarts the brokers that they stop.

use super::broker::{DISK_BYTES, QUICK_DISK, ROOT};
use super::faults::{Fault, down_ms};
use super::net::{BROKERS_MAX, LinkQuality};
use super::world::{Event, World};
use logd_storage::OpenError;
use logd_storage::vfs::{Fault as DiskFault, Vfs};
use std::path::Path;
use std::time::Duration;

impl World {
    pub fn next_fault(&mut self) {
        if self.is_fault_free || self.has_scripted_faults {
            return;
        }
        if self.two_replicas.is_some() {
            return self.next_two_replica_fault();
        }
        let wait = self.rng.range(200..3_000);
        self.schedule(wait, Event::Fault);
        let fault = Fault::draw(&mut self.rng, self.brokers.len());
        self.inject(fault);
        if let Some(second) = fault.draw_companion(&mut self.rng, self.brokers.len()) {
            let delay = self.rng.range(1..100);
            self.schedule(delay, Event::FaultBegins(second));
        }
    }

    pub fn inject(&mut self, fault: Fault) {
        self.trace.log(format_args!("-- {fault:?}"));
        match fault {
            Fault::PowerCut { broker } => self.power_cut(broker),
            Fault::PowerAfter { broker, operations } => {
                let fs = &self.brokers[broker].fs;
                fs.inject(DiskFault::PowerAfter(operations));
            }
            Fault::PowerCutEverywhere => (0..self.brokers.len()).for_each(|b| self.power_cut(b)),
            Fault::Kill { broker } => self.crash(broker),
            Fault::TransferLeaders { broker } => {
                drop(self.brokers[broker].spawn(|member| async move {
                    member
                        .cluster
                        .leadership
                        .transfer_all(Duration::from_secs(10))
                        .await
                }))
            }
            Fault::Damage { broker } => self.corrupt_replica(broker),
            Fault::Stop { broker } => {
                if let Some(process) = &self.brokers[broker].process {
                    process.state.sigterm.notify_one();
                }
            }
            Fault::SyncFails { broker, syncs } => {
                let fs = &self.brokers[broker].fs;
                fs.inject(DiskFault::SyncErrorOnce(syncs));
            }
            passing => {
                let lasts = fault.lasts_ms(&mut self.rng);
                self.inject_for(passing, lasts);
                self.schedule(lasts, Event::FaultEnds(fault));
            }
        }
        self.note_isolation();
    }

    pub fn inject_for(&mut self, fault: Fault, lasts_ms: u64) {
        match fault {
            Fault::Pause { broker } => self.brokers[broker].paused_until = self.now + lasts_ms,
            Fault::PacketLoss => {
                self.net.quality = LinkQuality {
                    lost_per_mille: self.rng.range(20..300),
                    slow_ms: self.rng.range(50..1_000),
                };
            }
            Fault::SlowDisk { broker } => {
                let slow = self.rng.range(20..400);
                self.brokers[broker].pace_ms = slow..slow * 2;
            }
            Fault::FullDisk { broker } => {
                let used = self.used(broker);
                let left = self.rng.range(0..200_000);
                let machine = &self.brokers[broker];
                machine
                    .fs
                    .inject(DiskFault::Space(machine.disk_bytes.min(used + left)));
            }
            cut => self.cut(cut, true),
        }
    }

    fn cut(&mut self, fault: Fault, is_cut: bool) {
        let cut = &mut self.net.cut;
        for other in 0..BROKERS_MAX {
            match fault {
                Fault::Isolate { broker } if other != broker => {
                    (cut[broker][other], cut[other][broker]) = (is_cut, is_cut);
                }
                Fault::Deaf { broker } if other != broker => cut[other][broker] = is_cut,
                Fault::Mute { broker } if other != broker => cut[broker][other] = is_cut,
                Fault::Split { a, b } => (cut[a][b], cut[b][a]) = (is_cut, is_cut),
                Fault::CannotCall { broker, peer } if peer.is_none_or(|peer| peer == other) => {
                    self.net.cannot_call[broker][other] = is_cut;
                }
                Fault::SlowReplication { broker, delay_ms }
                    if broker.is_none_or(|b| b == other) =>
                {
                    self.net.append_delay_ms[other] = delay_ms * u64::from(is_cut);
                }
                Fault::HungDisk { broker } => self.brokers[broker].disk_hangs = is_cut,
                _ => {}
            }
        }
    }

    /// Of two overlapping faults of one kind, the first ends both.
    pub fn end_fault(&mut self, fault: Fault) {
        self.trace.log(format_args!("-- over: {fault:?}"));
        match fault {
            Fault::PacketLoss => self.net.quality = crate::harness::net::GOOD_LINKS,
            Fault::SlowDisk { broker } => self.brokers[broker].pace_ms = QUICK_DISK,
            Fault::FullDisk { broker } => self.brokers[broker].restore_disk_size(),
            cut => self.cut(cut, false),
        }
        self.note_isolation();
    }

    pub fn note_isolation(&mut self) {
        for broker in 0..self.brokers.len() {
            let since = &mut self.cut_off_since[broker];
            *since = match (self.net.is_isolated(broker), *since) {
                (true, None) => Some(self.now),
                (true, since) => since,
                (false, _) => None,
            };
        }
    }

    fn used(&self, broker: usize) -> u64 {
        let fs = &self.brokers[broker].fs;
        fs.inject(DiskFault::Space(DISK_BYTES));
        let space = fs.free_space(Path::new(ROOT));
        space.map_or(0, |(free, total)| total - free)
    }

    /// Lets a follower read flipped bits, if the other replicas are an intact majority.
    fn corrupt_replica(&mut self, broker: usize) {
        let (partitions, state) = (self.tracked(), self.metadata());
        let Some(&partition) = partitions.get(self.rng.index(partitions.len())) else {
            return;
        };
        let victim = &self.brokers[broker];
        let Some((replica, log)) = victim.partition(partition).zip(victim.log(partition)) else {
            return;
        };
        let voters = victim.members(partition).unwrap_or_default().voters;
        let replicas = self
            .brokers
            .iter()
            .filter(|b| voters.contains(&b.disk_id))
            .filter_map(|b| b.partition(partition));
        let intact = replicas
            .filter(|replica| !replica.is_damaged() && replica.raft().may_vote())
            .count();
        if intact < voters.len().max(3)
            || replica.election_state().leads
            || state.reassignments().next().is_some()
        {
            return;
        }
        let (folder, mut segments) = (
            Path::new(ROOT).join(format!("logs/{}", log.key())),
            victim.fs.files(),
        );
        segments.retain(|file| {
            file.starts_with(&folder) && file.extension().is_some_and(|e| e == "log")
        });
        let flip = || {
            segments
                .iter()
                .for_each(|file| victim.fs.flip_bit(file, 70, 0))
        };
        flip();
        // A read that fails its checksum fences the log. Cached segments stay readable.
        let bounds = log.bounds();
        drop(log.entries(
            bounds.first_index,
            bounds.last.map_or(0, |last| last.index + 1),
            usize::MAX,
        ));
        for segment in log.base_segments() {
            segment
                .entries()
                .into_iter()
                .flatten()
                .take(3)
                .for_each(drop);
        }
        flip();
        // A simulated map is a copy, which would keep a flipped bit that no read has noticed.
        match log.fenced() {
            Some(_) => _ = self.corrupted.insert((broker, partition)),
            None => self.crash(broker),
        }
    }

    fn power_cut(&mut self, broker: usize) {
        self.brokers[broker].cut_power();
        self.crash(broker);
    }

    /// Ends a broker's process, and does not restart it.
    pub fn kill(&mut self, broker: usize) {
        let machine = &mut self.brokers[broker];
        machine.process = None;
        machine.inbox.clear();
        machine.outbox.take();
        self.bug.went_down(machine);
        self.break_calls(broker);
    }

    fn crash(&mut self, broker: usize) {
        if self.brokers[broker].process.is_some() {
            self.kill(broker);
            self.restart_later(broker);
        }
    }

    fn restart_later(&mut self, broker: usize) {
        let wait = if self.is_fault_free {
            100
        } else {
            down_ms(&mut self.rng)
        };
        self.schedule(wait, Event::Restart { broker });
    }

    /// Ends a process that has exited or lost its power.
    pub fn reap(&mut self, broker: usize) {
        let machine = &self.brokers[broker];
        if !machine.fs.has_power() {
            self.trace.log(format_args!("-- {broker} loses power"));
            self.power_cut(broker);
        } else if let Some(why) = machine
            .process
            .as_ref()
            .and_then(|process| process.exit.get())
        {
            self.trace.log(format_args!("-- {broker} exits: {why}"));
            match machine.fs.has_failed_a_sync() && self.rng.chance(500) {
                true => self.power_cut(broker),
                false => self.crash(broker),
            }
        }
    }

    /// # Errors
    /// If recovery reports corruption: no fault damages what was synced.
    pub fn restart(&mut self, broker: usize) -> Result<(), String> {
        let (seeds, machine) = (self.brokers.len(), &mut self.brokers[broker]);
        if machine.process.is_some() || machine.is_retired {
            return Ok(());
        }
        self.trace.log(format_args!("-- {broker} starts"));
        match machine.start(self.now, seeds, self.bug) {
            Ok(()) => {}
            // The power went during recovery, or the disk is full.
            Err(OpenError::Io { what, source, .. }) => {
                self.trace
                    .log(format_args!("-- it cannot {what}: {source}"));
                machine.cut_power();
                self.restart_later(broker);
            }
            Err(other) => return Err(format!("broker {broker} does not open its disk: {other}")),
        }
        self.log.drain(broker, &mut self.trace)
    }

    /// Ends all faults.
    pub fn heal(&mut self) {
        self.trace.log(format_args!("-- the faults end"));
        self.healed_at = self.now;
        for broker in 0..self.brokers.len() {
            if self.brokers[broker].process.is_none() {
                self.schedule(100, Event::Restart { broker });
            }
        }
        self.is_fault_free = true;
        self.net.heal();
        self.note_isolation();
        for broker in &mut self.brokers {
            broker.restore_disk_size();
            broker.fs.inject(DiskFault::PowerAfter(u64::MAX / 4));
            broker.fs.inject(DiskFault::SyncErrorOnce(u64::MAX / 4));
            broker.pace_ms = QUICK_DISK;
            broker.disk_hangs = false;
            broker.paused_until = broker.paused_until.min(self.now);
        }
    }
}
