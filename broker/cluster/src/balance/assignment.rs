//! The assignment that the planner edits, and the rules that every edit obeys: racks, disk space, pinned
//! partitions and the limit on moves. Pure. Brokers and partitions are indexes into the model.

use super::model::{BrokerUsage, LoadModel};
use crate::metadata::command::{Move, TopicId};
use crate::metadata::placement::space::spare_bytes;
use std::collections::BTreeMap;

pub(super) struct Assignment<'a> {
    pub model: &'a LoadModel,
    /// The node ids of each partition's replicas, as planned so far.
    replicas: Vec<Vec<i32>>,
    broker_of: BTreeMap<i32, usize>,
    /// The bytes that each broker can still receive.
    spare_bytes: Vec<u64>,
    moves_left: usize,
}

impl<'a> Assignment<'a> {
    pub fn new(model: &'a LoadModel, max_moves: usize) -> Self {
        let brokers = model.brokers.iter();
        let spare = brokers
            .clone()
            .map(|broker| spare_bytes(broker.capacity_bytes, broker.free_bytes));
        let partitions = model.partitions.iter();
        Self {
            model,
            replicas: partitions.map(|p| p.replicas.clone()).collect(),
            broker_of: brokers.map(|broker| broker.node).zip(0..).collect(),
            spare_bytes: spare.collect(),
            moves_left: max_moves,
        }
    }

    /// The brokers of the model that hold a partition. The first one leads it: a drained broker passes leadership
    /// to the next replica.
    pub fn holders(&self, partition: usize) -> impl Iterator<Item = usize> {
        let nodes = self.replicas[partition].iter();
        nodes.filter_map(|node| self.broker_of.get(node).copied())
    }

    fn node(&self, broker: usize) -> i32 {
        self.model.brokers[broker].node
    }

    fn is_changed(&self, partition: usize) -> bool {
        self.replicas[partition] != self.model.partitions[partition].replicas
    }

    /// Whether the limit on moves allows changing all of these partitions.
    pub fn may_change(&self, partitions: &[usize]) -> bool {
        let unchanged = partitions.iter().filter(|p| !self.is_changed(**p));
        unchanged.count() <= self.moves_left
    }

    /// The bytes to copy for a replica on this broker: none if it has one today.
    pub fn copy_bytes(&self, partition: usize, broker: usize) -> u64 {
        let partition = &self.model.partitions[partition];
        match partition.replicas.contains(&self.node(broker)) {
            true => 0,
            false => partition.bytes,
        }
    }

    pub fn can_move_replica(&self, partition: usize, from: usize, to: usize) -> bool {
        let (replicas, racks) = (&self.replicas[partition], &self.model.racks);
        let in_rack = |broker: usize| {
            let rack = racks.get(&self.node(broker));
            let others = replicas.iter().filter(|node| **node != self.node(from));
            others
                .filter(|node| rack.is_some() && racks.get(*node) == rack)
                .count()
        };
        self.can_receive(partition, to)
            && !replicas.contains(&self.node(to))
            && self.copy_bytes(partition, to) <= self.spare_bytes[to]
            && in_rack(to) <= in_rack(from)
    }

    pub fn can_move_leader(&self, partition: usize, from: usize, to: usize) -> bool {
        let replicas = &self.replicas[partition];
        self.can_receive(partition, to)
            && replicas.first() == Some(&self.node(from))
            && replicas.contains(&self.node(to))
    }

    fn can_receive(&self, partition: usize, broker: usize) -> bool {
        !self.model.partitions[partition].pinned && self.model.brokers[broker].accepts_load
    }

    pub fn move_replica(&mut self, partition: usize, from: usize, to: usize) {
        self.spare_bytes[from] += self.copy_bytes(partition, from);
        self.spare_bytes[to] -= self.copy_bytes(partition, to);
        let (from, to) = (self.node(from), self.node(to));
        self.edit(partition, |node| if node == from { to } else { node });
    }

    pub fn move_leader(&mut self, partition: usize, from: usize, to: usize) {
        let (from, to) = (self.node(from), self.node(to));
        self.edit(partition, |node| match node {
            _ if node == from => to,
            _ if node == to => from,
            _ => node,
        });
    }

    fn edit(&mut self, partition: usize, replace: impl Fn(i32) -> i32) {
        let was_changed = self.is_changed(partition);
        for node in &mut self.replicas[partition] {
            *node = replace(*node);
        }
        match (was_changed, self.is_changed(partition)) {
            (false, true) => self.moves_left -= 1,
            (true, false) => self.moves_left += 1,
            _ => {}
        }
    }

    /// The load on each broker of the model.
    pub fn usage(&self) -> Vec<BrokerUsage> {
        let mut usage = vec![BrokerUsage::default(); self.model.brokers.len()];
        for (index, partition) in self.model.partitions.iter().enumerate() {
            for (position, broker) in self.holders(index).enumerate() {
                usage[broker].disk_bytes += partition.bytes;
                usage[broker].inbound_bytes_per_second += partition.bytes_per_second;
                if position == 0 {
                    usage[broker].leader_bytes_per_second += partition.bytes_per_second;
                }
            }
        }
        usage
    }

    pub fn bytes_to_copy(&self) -> u64 {
        let copies = |p| self.holders(p).map(move |b| self.copy_bytes(p, b));
        (0..self.replicas.len()).flat_map(copies).sum()
    }

    pub fn into_moves(self) -> Vec<Move> {
        let planned = self.model.partitions.iter().zip(self.replicas);
        let changed = planned.filter(|(partition, target)| partition.replicas != *target);
        let moves = changed.map(|(partition, target)| Move {
            topic: TopicId(partition.topic),
            partition: partition.index,
            target: Some(target),
        });
        moves.collect()
    }
}
