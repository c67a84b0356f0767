//! The record batches that a read returns.
//!
//! Storage returns byte slices whose boundaries are not batch boundaries: a mapped segment yields
//! many batches in one slice, and a batch still in memory yields two, its header and its records.
//! [`RecordBatches`] keeps the slices private, so that no caller parses one on its own.

use bytes::{Bytes, BytesMut};
use logd_proto::record_batch::{BatchError, BatchHeader, HEADER_BYTES};
use std::collections::VecDeque;

/// Consecutive record batches. Iterating yields each one whole; a truncated batch is an error.
#[derive(Debug, Clone, Default)]
pub struct RecordBatches(VecDeque<Bytes>);

impl RecordBatches {
    /// `slices`, concatenated, must be whole batches.
    pub fn from_slices(slices: Vec<Bytes>) -> Self {
        Self(slices.into())
    }

    /// The bytes for a vectored socket write, without a copy. Not for parsing.
    pub fn into_wire_slices(self) -> Vec<Bytes> {
        self.0.into()
    }

    /// As [`Iterator::next`], with the batch as slices for a socket, which need no copy.
    pub fn next_wire_slices(&mut self) -> Option<Result<(BatchHeader, Vec<Bytes>), BatchError>> {
        if self.0.iter().all(Bytes::is_empty) {
            return None;
        }
        Some(self.pop_batch().inspect_err(|_| self.0.clear()))
    }

    /// The first `length` bytes, or all if there are fewer. Copies only across a slice boundary.
    fn peek(&self, length: usize) -> Bytes {
        if let Some(first) = self.0.front().filter(|first| first.len() >= length) {
            return first.slice(..length);
        }
        let mut joined = BytesMut::new();
        for slice in &self.0 {
            joined.extend_from_slice(&slice[..slice.len().min(length - joined.len())]);
            if joined.len() == length {
                break;
            }
        }
        joined.freeze()
    }

    fn pop_batch(&mut self) -> Result<(BatchHeader, Vec<Bytes>), BatchError> {
        let header = BatchHeader::parse(&self.peek(HEADER_BYTES))?;
        let (needed, mut got, mut slices) = (header.size(), 0, Vec::with_capacity(2));
        while got < needed {
            let mut slice = self
                .0
                .pop_front()
                .ok_or(BatchError::Truncated { needed, got })?;
            if slice.len() > needed - got {
                self.0.push_front(slice.split_off(needed - got));
            }
            got += slice.len();
            slices.push(slice);
        }
        Ok((header, slices))
    }
}

impl Iterator for RecordBatches {
    type Item = Result<(BatchHeader, Bytes), BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let batch = self.next_wire_slices()?;
        Some(batch.map(|(header, slices)| (header, one_piece(slices))))
    }
}

pub(super) fn one_piece(slices: Vec<Bytes>) -> Bytes {
    match <[Bytes; 1]>::try_from(slices) {
        Ok([only]) => only,
        Err(several) => several.concat().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::record_batch::BatchBuilder;
    use proptest::prelude::*;

    fn batch(value_bytes: usize) -> Bytes {
        let mut batch = BatchBuilder::new();
        let value = vec![2; value_bytes];
        batch.push(0, None, Some(&value), &[]).unwrap();
        batch.build().unwrap()
    }

    proptest! {
        #[test]
        fn batches_are_whole_wherever_the_slices_end(
            sizes in prop::collection::vec(0..300_usize, 0..6),
            cuts in prop::collection::vec(0..200_usize, 0..12),
        ) {
            let written: Vec<Bytes> = sizes.into_iter().map(batch).collect();
            let mut rest = Bytes::from(written.concat());
            let mut slices: Vec<Bytes> = cuts.iter().map(|n| rest.split_to(rest.len().min(*n))).collect();
            slices.push(rest);
            let read: Vec<Bytes> = RecordBatches::from_slices(slices).map(|b| b.unwrap().1).collect();
            prop_assert_eq!(read, written);
        }
    }

    #[test]
    fn a_truncated_batch_is_an_error() {
        let whole = batch(20);
        for length in 1..whole.len() {
            let slices = vec![whole.clone(), whole.slice(..length)];
            let read = RecordBatches::from_slices(slices).map(|batch| batch.is_ok());
            assert_eq!(read.collect::<Vec<_>>(), [true, false], "{length} bytes");
        }
    }
}
