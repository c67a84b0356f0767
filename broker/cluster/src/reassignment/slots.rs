//! Which of a leader's partitions may begin a copy. Pure.

use logd_proto::Uuid;
use std::collections::BTreeMap;

/// The partitions of one leader that are copied at once. Repairs may begin although moves take up this number.
pub const CONCURRENT_COPIES_MAX: usize = 16;

/// Ordered by urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CopyKind {
    /// The partition lacks a voter.
    Repair,
    Move,
}

pub(crate) struct CopySlots<T> {
    repairs: usize,
    moves: usize,
    waiting: BTreeMap<(CopyKind, (Uuid, i32)), T>,
}

impl<T> Default for CopySlots<T> {
    fn default() -> Self {
        Self {
            repairs: 0,
            moves: 0,
            waiting: BTreeMap::new(),
        }
    }
}

impl<T> CopySlots<T> {
    /// Counts a copy that can make progress. One that waits for a broker or for disk space holds no slot.
    pub fn occupy(&mut self, kind: CopyKind) {
        match kind {
            CopyKind::Repair => self.repairs += 1,
            CopyKind::Move => self.moves += 1,
        }
    }

    pub fn request(&mut self, kind: CopyKind, partition: (Uuid, i32), copy: T) {
        self.waiting.insert((kind, partition), copy);
    }

    pub fn admitted(mut self) -> Vec<T> {
        let mut admitted = Vec::new();
        while let Some(((kind, _), copy)) = self.waiting.pop_first() {
            let ahead = self.repairs
                + if kind == CopyKind::Move {
                    self.moves
                } else {
                    0
                };
            if ahead >= CONCURRENT_COPIES_MAX {
                break;
            }
            self.occupy(kind);
            admitted.push(copy);
        }
        admitted
    }
}

#[cfg(test)]
mod tests {
    use super::CopyKind::{Move, Repair};
    use super::*;

    #[test]
    fn moves_wait_for_repairs_but_repairs_not_for_moves() {
        for (running, count, expected) in [
            (Move, 13, &[1, 3, 0][..]),
            (Move, 16, &[1, 3]),
            (Repair, 15, &[1]),
            (Repair, 16, &[]),
        ] {
            let mut slots = CopySlots::default();
            (0..count).for_each(|_| slots.occupy(running));
            for (kind, index) in [Move, Repair, Move, Repair].into_iter().zip(0..) {
                slots.request(kind, (Uuid::from_bytes([1; 16]), index), index);
            }
            assert_eq!(slots.admitted(), expected);
        }
    }
}
