//! Each case was also given to the decoders of kafka-clients 4.3.1 and 4.4.0, with the result that is expected here.

use std::io::Write;

use bytes::{Bytes, BytesMut};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use crate::record_batch::Compression::{self, Gzip, Lz4, Snappy, Zstd};
use crate::record_batch::{
    BatchBuilder, HEADER_BYTES, RecordRules, RecordStream, Records, compress, validate_records,
    with_checksum,
};

const RULES: RecordRules = RecordRules {
    keys_required: false,
    timestamp_max: i64::MAX,
    timestamp_min: 0,
};

/// A batch with one record of zeros, whose bytes `pack` compresses.
fn batch(codec: Compression, value_bytes: usize, pack: impl Fn(&[u8]) -> Vec<u8>) -> Bytes {
    let mut plain = BatchBuilder::new();
    plain
        .push(1, None, Some(&vec![0; value_bytes]), &[])
        .unwrap();
    let plain = plain.build().unwrap();
    let mut batch = BytesMut::from(&plain[..HEADER_BYTES]);
    batch.extend_from_slice(&pack(&plain[HEADER_BYTES..]));
    let length = batch.len() as i32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[22] |= codec.id();
    with_checksum(batch)
}

#[track_caller]
fn assert_accepted(batch: &Bytes) {
    validate_records(batch, &RULES, &|_| true).unwrap();
}

/// A batch that an earlier release has stored must stay readable.
#[track_caller]
fn assert_refused_but_readable(batch: &Bytes, reason: &str) {
    let error = validate_records(batch, &RULES, &|_| true).unwrap_err();
    assert!(error.to_string().contains(reason), "{error}");
    let records = Records::open(batch, usize::MAX).unwrap();
    assert_eq!(records.iter().flatten().count(), 1);
    let mut stream = RecordStream::open(batch, &|_| true).unwrap();
    stream.next(|_, _| {}).unwrap().unwrap();
    assert!(stream.next(|_, _| {}).is_none());
}

fn lz4_frame(info: FrameInfo, records: &[u8]) -> Vec<u8> {
    let info = info.block_size(BlockSize::Max64KB);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(records).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn lz4_frames_may_have_every_option_but_linked_blocks() {
    for bytes in [100, 100_000, 1_000_000] {
        let linked =
            |records: &[u8]| lz4_frame(FrameInfo::new().block_mode(BlockMode::Linked), records);
        assert_refused_but_readable(&batch(Lz4, bytes, linked), "linked blocks");
        assert_accepted(&batch(Lz4, bytes, |records| {
            let info = FrameInfo::new()
                .block_checksums(true)
                .content_checksum(true);
            lz4_frame(info.content_size(Some(records.len() as u64)), records)
        }));
    }
}

#[test]
fn an_empty_lz4_block_ends_a_frame_but_does_not_replace_its_checksum() {
    let with_empty_block = |has_checksum: bool| {
        batch(Lz4, 100, move |records| {
            let mut frame = lz4_frame(FrameInfo::new().content_checksum(has_checksum), records);
            frame.truncate(frame.len() - if has_checksum { 8 } else { 4 });
            [frame, vec![0, 0, 0, 0x80]].concat()
        })
    };
    assert_accepted(&with_empty_block(false));
    assert_refused_but_readable(&with_empty_block(true), "its checksum");
}

#[test]
fn an_lz4_block_ends_with_five_literals() {
    let ending_with = |literals: u8| {
        batch(Lz4, 100, move |records| {
            let more = records.len() as u8 - 14 - 19 - literals;
            let zeros = vec![0; literals.into()];
            let block = [
                &[0xef],
                &records[..14],
                &[1, 0, more, literals << 4],
                &zeros[..],
            ]
            .concat();
            // Independent blocks of 64 KiB, without a content size.
            let header = &b"\x04\x22\x4d\x18\x60\x40\x82"[..];
            [header, &(block.len() as u32).to_le_bytes(), &block, &[0; 4]].concat()
        })
    };
    assert_accepted(&ending_with(5));
    assert_refused_but_readable(&ending_with(0), "too close");
    assert_refused_but_readable(&ending_with(1), "too close");
}

/// Compresses two halves separately, and puts `between` between them.
fn halves(codec: Compression, between: &[u8]) -> Bytes {
    batch(codec, 100, |records| {
        let [first, second] =
            [&records[..50], &records[50..]].map(|half| compress(codec, half).unwrap());
        [&first, between, &second].concat()
    })
}

#[test]
fn gzip_members_and_snappy_streams_may_follow_each_other_but_not_thousands_of_empty_ones() {
    for codec in [Gzip, Snappy] {
        let empty = compress(codec, b"").unwrap();
        assert_accepted(&halves(codec, &empty.repeat(90)));
        assert_refused_but_readable(&halves(codec, &empty.repeat(40_000)), "so many");
    }
}

#[test]
fn a_further_snappy_stream_has_a_version() {
    let header = b"\x82SNAPPY\0\0\0\0\0\0\0\0\x01";
    assert_refused_but_readable(&halves(Snappy, header), "version below 1");
}

#[test]
fn zstd_frames_may_follow_each_other_and_be_skippable() {
    assert_accepted(&halves(Zstd, b"\x50\x2a\x4d\x18\x01\0\0\0x"));
}

#[test]
fn the_window_of_a_zstd_frame_counts_even_if_the_frame_is_small() {
    let with_window = |window: u8| {
        batch(Zstd, 20_000, move |records| {
            let bytes = records.len() as u32;
            let header = [0x28, 0xb5, 0x2f, 0xfd, 0x80, window];
            let mut frame = [&header[..], &bytes.to_le_bytes()].concat();
            // zstd itself refuses a block that is larger than the window.
            for raw_block in records[..records.len() - 3].chunks(1 << 10) {
                frame.extend(&(raw_block.len() << 3).to_le_bytes()[..3]);
                frame.extend(raw_block);
            }
            // The last block copies three zeros from 16,381 bytes back.
            frame.extend([0x45, 0, 0, 0, 1, 0x54, 0, 14, 0, 0, 0x40]);
            frame
        })
    };
    assert_accepted(&with_window(17 << 3));
    for (window, reason) in [(18 << 3, "above 128 MiB"), (0, "its own window")] {
        let batch = with_window(window);
        let error = validate_records(&batch, &RULES, &|_| true).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
        let mut stream = RecordStream::open(&batch, &|_| true).unwrap();
        stream.next(|_, _| {}).unwrap().unwrap();
    }
}
