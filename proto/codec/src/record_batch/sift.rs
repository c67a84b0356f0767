//! What [`super::retain`] does, for batches that grow too large for memory when they are decompressed.
//!
//! The batch is read once to learn what stays. If it has to be written anew, it is read twice more at the same time:
//! one reader goes ahead and has seen a record's key when the other one copies or leaves the record.
//!
//! Invariant: what is held is two readers' windows, and the outcome as it is stored.

use super::inflate::Wanted;
use super::pack::{Load, Packing};
use super::retain::Survey;
use super::{Codec, HEADER_BYTES, Part, Passed, RecordStream, RecordsError, RetainError, Retained};
use bytes::Bytes;

/// Decides which records stay. It is asked up to twice for each, and must give the same answer.
pub trait Sieve {
    /// Some bytes of the next record's key.
    fn key(&mut self, piece: &[u8]);
    /// Whether the record stays whose key was just passed to [`Sieve::key`].
    fn keeps(&mut self, record: &Passed) -> bool;
}

/// As [`super::retain`], in bounded memory, and for as long as it is `wanted`.
///
/// # Errors
/// As [`super::retain`].
pub fn sift(
    batch: &Bytes,
    horizon: i64,
    sieve: &mut dyn Sieve,
    wanted: Wanted<'_>,
) -> Result<Retained, RetainError> {
    let (mut records, mut survey) = (RecordStream::open(batch, wanted)?, Survey::default());
    let header = *records.header();
    while let Some(decided) = decided(&mut records, sieve) {
        let (record, stays) = decided?;
        survey.count(stays, record.timestamp, record.has_value);
    }
    drop(records);
    survey.retained(batch, &header, horizon, |base_timestamp| {
        let codec = Codec {
            compression: header.attributes.compression().unwrap_or_default(),
            level: None,
        };
        let load = Load {
            bytes: None,
            packed: batch.get(HEADER_BYTES..),
        };
        let packing = Packing::new(codec, load, usize::MAX);
        let mut packing = packing.map_err(RecordsError::from)?;
        let mut ahead = RecordStream::open(batch, wanted)?;
        let mut behind = RecordStream::open(batch, wanted)?;
        while let Some(decided) = decided(&mut ahead, sieve) {
            let (_record, stays) = decided?;
            if stays {
                behind.copy(base_timestamp, &mut packing).transpose()?;
            } else {
                behind.next(|_, _| {}).transpose()?;
            }
        }
        Ok(packing.finish().map_err(RecordsError::from)?)
    })
}

fn decided(
    records: &mut RecordStream<'_>,
    sieve: &mut dyn Sieve,
) -> Option<Result<(Passed, bool), RecordsError>> {
    let passed = records.next(|part, piece| {
        if part == Part::Key {
            sieve.key(piece);
        }
    })?;
    Some(passed.map(|record| (record, sieve.keeps(&record))))
}
