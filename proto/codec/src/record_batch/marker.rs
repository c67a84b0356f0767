//! The record that ends a transaction in a partition, in a control batch of its own.
//!
//! ```text
//! key    version i16 | 0 aborted, 1 committed i16
//! value  version i16 | coordinator epoch i32
//! ```

use bytes::{Buf, Bytes, BytesMut};

use super::{Attributes, BatchBuilder, BuildError, HEADER_BYTES, Records, with_checksum};

const ABORTED: i16 = 0;
const COMMITTED: i16 = 1;

/// How a producer's transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// Whether its records count. Readers of committed data skip those of others.
    pub commits: bool,
    /// Which leader of the coordinator's partition has decided it.
    pub coordinator_epoch: i32,
}

impl Marker {
    /// The size of its batch. Few others have it, so markers are found without reading all batches.
    pub const BYTES: usize = HEADER_BYTES + 17;

    /// The batch that ends the transaction of a producer in this epoch.
    ///
    /// # Errors
    /// None that can happen: one short record always fits.
    pub fn batch(self, producer: (i64, i16), timestamp: i64) -> Result<Bytes, BuildError> {
        let what = if self.commits { COMMITTED } else { ABORTED };
        let key = [[0, 0], what.to_be_bytes()].concat();
        let value = [&[0, 0][..], &self.coordinator_epoch.to_be_bytes()].concat();
        let batch = BatchBuilder::new().producer(producer.0, producer.1, -1);
        let mut batch = batch.transactional().control();
        batch.push(timestamp, Some(&key), Some(&value), &[])?;
        batch.build()
    }

    /// Reads a batch that [`Marker::batch`] has made. `None` if it looks otherwise, which is no proof that it is no marker.
    pub fn as_written(batch: &[u8]) -> Option<Marker> {
        let record: &[u8; 17] = batch.get(HEADER_BYTES..)?.try_into().ok()?;
        let [32, 0, 0, 0, 8, 0, 0, 0, what, 12, 0, 0, epoch @ .., 0] = record else {
            return None;
        };
        let commits = match i16::from(*what) {
            ABORTED => false,
            COMMITTED => true,
            _ => return None,
        };
        Some(Marker {
            commits,
            coordinator_epoch: i32::from_be_bytes(*epoch),
        })
    }

    /// Reads a control batch. `None` if it is about something else.
    pub fn read(batch: &Bytes) -> Option<Marker> {
        let records = Records::open(batch, 0).ok()?;
        let record = records.iter().next()?.ok()?;
        let (mut key, mut value) = (record.key?, record.value?);
        key.try_get_i16().ok()?;
        let commits = match key.try_get_i16().ok()? {
            ABORTED => false,
            COMMITTED => true,
            _ => return None,
        };
        value.try_get_i16().ok()?;
        Some(Marker {
            commits,
            coordinator_epoch: value.try_get_i32().ok()?,
        })
    }
}

/// The same records outside of any transaction: readers need not look for its end any more.
pub fn without_transaction(batch: &[u8]) -> Bytes {
    changed(batch, |flags| flags & !Attributes::TRANSACTIONAL)
}

/// The same batch with the time until which it is kept, where its first timestamp was.
pub fn with_delete_horizon(batch: &[u8], horizon: i64) -> Bytes {
    let mut batch = BytesMut::from(batch);
    if let Some(bytes) = batch.get_mut(27..35) {
        bytes.copy_from_slice(&horizon.to_be_bytes());
    }
    changed(&batch, |flags| flags | Attributes::DELETE_HORIZON)
}

fn changed(batch: &[u8], flags: impl Fn(i16) -> i16) -> Bytes {
    let mut batch = BytesMut::from(batch);
    if let Some(bytes) = batch.get_mut(21..23) {
        let now = (&*bytes).get_i16();
        bytes.copy_from_slice(&flags(now).to_be_bytes());
    }
    with_checksum(batch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record_batch::{BatchHeader, checksum};

    #[test]
    fn a_marker_has_always_the_same_size_and_says_what_it_said() {
        for (commits, coordinator_epoch, timestamp) in
            [(true, 0, 0), (false, i32::MAX, i64::MAX), (true, -1, -1)]
        {
            let marker = Marker {
                commits,
                coordinator_epoch,
            };
            let batch = marker.batch((i64::MAX, i16::MAX), timestamp).unwrap();
            assert_eq!(batch.len(), Marker::BYTES);
            assert_eq!(Marker::read(&batch), Some(marker));
            assert_eq!(Marker::as_written(&batch), Some(marker));
            let header = BatchHeader::parse(&batch).unwrap();
            assert!(header.attributes.is_control() && header.attributes.is_transactional());
            assert_eq!((header.producer_id, header.base_sequence), (i64::MAX, -1));
        }
    }

    #[test]
    fn what_is_changed_of_a_batch_leaves_the_rest_and_its_checksum_right() {
        let mut batch = BatchBuilder::new().producer(7, 1, 2).transactional();
        batch.push(5, Some(b"key"), None, &[]).unwrap();
        let batch = batch.build().unwrap();
        let plain = without_transaction(&batch);
        let mut expected = BatchBuilder::new().producer(7, 1, 2);
        expected.push(5, Some(b"key"), None, &[]).unwrap();
        assert_eq!(plain, expected.build().unwrap());
        let kept = with_delete_horizon(&batch, 99);
        let header = BatchHeader::parse(&kept).unwrap();
        assert_eq!(header.crc, checksum(&kept));
        assert!(header.attributes.has_delete_horizon() && header.attributes.is_transactional());
        assert_eq!((header.base_timestamp, kept.len()), (99, batch.len()));
    }

    #[test]
    fn other_batches_are_no_markers() {
        let mut other = BatchBuilder::new().control();
        other
            .push(0, Some(&[0, 0, 0, 2]), Some(&[0; 6]), &[])
            .unwrap();
        assert_eq!(Marker::read(&other.build().unwrap()), None);
        let mut short = BatchBuilder::new().control();
        short.push(0, Some(&[0]), None, &[]).unwrap();
        assert_eq!(Marker::read(&short.build().unwrap()), None);
        assert_eq!(Marker::read(&Bytes::from_static(b"x")), None);
    }
}
