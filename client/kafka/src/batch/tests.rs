//! Tests batch decoding, with batches from the Java client and with corrupt ones.
use bytes::{BufMut, Bytes};
use millstream_cluster::internal::RecordBatch;
use millstream_record::{Headers, RawRecord};

use super::{
    compression::{Codec, Compressor, Decompressor},
    fetched::{AbortedTransaction, Chunk, summarize},
    header::{CHECKSUMMED_FROM, HEADER_BYTES, Header},
};
use crate::replay::decode_everything;

/// A test record: its offset delta, its key, its value, and the value of its only header, if it has a header.
type TestRecord = (i64, Option<&'static str>, Option<String>, Option<&'static str>);

/// The description of a test batch.
#[derive(Clone)]
pub(crate) struct Batch {
    base: i64,
    attributes: i16,
    producer: i64,
    codec: Codec,
    records: Vec<TestRecord>,
    /// The number of offsets that the batch spans.
    covers: i32,
}

pub(crate) fn batch(base: i64, values: &[&str]) -> Batch {
    let records = values.iter().enumerate();
    Batch {
        base,
        attributes: 0,
        producer: -1,
        codec: Codec::None,
        records: records
            .map(|(i, v)| (i as i64, None, Some((*v).to_owned()), None))
            .collect(),
        covers: values.len() as i32,
    }
}

fn varint(out: &mut Vec<u8>, value: i64) {
    let mut value = ((value << 1) ^ (value >> 63)) as u64;
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn text(out: &mut Vec<u8>, text: Option<&str>) {
    varint(out, text.map_or(-1, |text| text.len() as i64));
    out.extend_from_slice(text.unwrap_or_default().as_bytes());
}

impl Batch {
    pub(crate) fn bytes(&self) -> Vec<u8> {
        let mut records = Vec::new();
        for (offset, key, value, header) in &self.records {
            let mut record = vec![0];
            varint(&mut record, *offset * 10);
            varint(&mut record, *offset);
            text(&mut record, *key);
            text(&mut record, value.as_deref());
            varint(&mut record, i64::from(header.is_some()));
            if header.is_some() {
                text(&mut record, Some("h"));
                text(&mut record, *header);
            }
            varint(&mut records, record.len() as i64);
            records.extend(record);
        }
        let mut compressed = Vec::new();
        let codec = Compressor::new(self.codec, None).compress(&records, &mut compressed);
        assert_eq!(codec, self.codec);
        if codec == Codec::None {
            compressed = records;
        }
        let mut out = Vec::new();
        out.put_i64(self.base);
        out.put_i32((HEADER_BYTES - 12 + compressed.len()) as i32);
        out.put_i32(5);
        out.put_u8(2);
        out.put_u32(0);
        out.put_i16(self.attributes | codec as i16);
        out.put_i32(self.covers - 1);
        out.put_i64(1_000);
        out.put_i64(2_000);
        out.put_i64(self.producer);
        out.put_i16(0);
        out.put_i32(0);
        out.put_i32(self.records.len() as i32);
        out.extend(compressed);
        fix_checksum(&mut out);
        out
    }
}

/// Corrects the checksum of the first batch.
fn fix_checksum(bytes: &mut [u8]) {
    let Ok(Some(header)) = Header::read(bytes) else { return };
    let checksum = crc32c::crc32c(&bytes[CHECKSUMMED_FROM..header.bytes]);
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
}

fn chunk(batches: &[Batch], from: i64, aborted: &[(i64, i64)]) -> Chunk {
    let bytes: Vec<u8> = batches.iter().flat_map(Batch::bytes).collect();
    let aborted = aborted.iter().map(|&(producer_id, first_offset)| AbortedTransaction {
        producer_id,
        first_offset,
    });
    Chunk::new(bytes.into(), from, aborted.collect())
}

fn line(record: &RawRecord<'_>) -> String {
    format!(
        "{}@{}:{}",
        record.offset,
        record.timestamp,
        String::from_utf8_lossy(record.value.unwrap_or(b"null"))
    )
}

/// Reads the whole chunk, `max` records at a time. Returns the records and the number of reads.
fn read(mut chunk: Chunk, max: usize) -> (Vec<String>, usize) {
    let mut lines = Vec::new();
    let mut pieces = 0;
    while let Some(records) = chunk.take(max, &mut Decompressor::default()).unwrap() {
        assert!((1..=max).contains(&records.len()));
        lines.extend((0..records.len()).map(|index| line(&records.get(index))));
        let last = records.get(records.len() - 1).offset;
        assert_eq!(records.next_offset(), last + 1);
        pieces += 1;
    }
    (lines, pieces)
}

#[test]
fn take_spans_batches_up_to_the_requested_count() {
    let batches = [batch(10, &["a", "b", "c"]), batch(13, &["d"]), batch(20, &["e", "f"])];
    let expected = [
        "10@1000:a",
        "11@1010:b",
        "12@1020:c",
        "13@1000:d",
        "20@1000:e",
        "21@1010:f",
    ];
    for (max, pieces) in [(100, 1), (6, 1), (4, 2), (2, 3), (1, 6)] {
        let read = read(chunk(&batches, 0, &[]), max);
        assert_eq!(
            (read.0.as_slice(), read.1),
            (&expected.map(String::from)[..], pieces),
            "{max} at a time"
        );
    }
    assert_eq!(read(chunk(&batches, 12, &[]), 100).0, expected[2..]);
    assert_eq!(read(chunk(&batches, 21, &[]), 100).0, expected[5..]);
}

#[test]
fn compacting_a_chunk_preserves_its_records() {
    let batches = [batch(10, &["a", "b", "c"]), batch(13, &["d"])];
    for before in 0..4 {
        let mut chunk = chunk(&batches, 0, &[]);
        let take = |chunk: &mut Chunk| {
            let records = chunk.take(1, &mut Decompressor::default()).unwrap()?;
            Some(line(&records.get(0)))
        };
        let mut lines: Vec<String> = (0..before).filter_map(|_| take(&mut chunk)).collect();
        chunk.compact();
        lines.extend(std::iter::from_fn(|| take(&mut chunk)));
        assert_eq!(
            lines,
            ["10@1000:a", "11@1010:b", "12@1020:c", "13@1000:d"],
            "after {before}"
        );
    }
}

#[test]
fn every_compression_gives_the_same_records() {
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let long = ["x".repeat(500), "y".repeat(700)];
        let mut one = batch(3, &[&long[0], &long[1]]);
        one.codec = codec;
        let expected: Vec<String> = vec![
            format!("3@1000:{}", long[0]),
            format!("4@1010:{}", long[1]),
            "5@1000:z".into(),
        ];
        assert_eq!(
            read(chunk(&[one.clone(), batch(5, &["z"])], 0, &[]), 100).0,
            expected,
            "{codec:?}"
        );
        assert_eq!(
            read(chunk(&[one, batch(5, &["z"])], 0, &[]), 1).0,
            expected,
            "{codec:?}"
        );
    }
}

#[test]
fn nulls_headers_and_log_append_time_are_decoded() {
    let mut one = batch(0, &[]);
    one.records = vec![(0, Some("k"), None, Some("v")), (2, None, Some(String::new()), None)];
    one.covers = 3;
    let mut chunk = chunk(&[one.clone()], 0, &[]);
    let records = chunk.take(10, &mut Decompressor::default()).unwrap().unwrap();
    let (first, second) = (records.get(0), records.get(1));
    assert_eq!((first.key, first.value), (Some(&b"k"[..]), None));
    assert_eq!((second.offset, second.key, second.value), (2, None, Some(&b""[..])));
    let headers = Headers::new();
    first.headers.read_into(&headers);
    let mut seen = Vec::new();
    headers.for_each(|name, value| seen.push((name.to_owned(), value.map(<[u8]>::to_vec))));
    assert_eq!(seen, [("h".to_owned(), Some(b"v".to_vec()))]);
    one.attributes = 8;
    assert_eq!(
        read(super::tests::chunk(&[one], 0, &[]), 10).0,
        ["0@2000:null", "2@2000:"]
    );
}

#[test]
fn aborted_transactions_and_markers_are_skipped() {
    let producer_batch = |base, producer, values: &[&str]| Batch {
        attributes: 16,
        producer,
        ..batch(base, values)
    };
    let marker = |base, producer| Batch {
        attributes: 48,
        ..producer_batch(base, producer, &["marker"])
    };
    // Producer 1 aborts at 3 and commits at 7; producer 2 commits at 5.
    let batches = [
        producer_batch(0, 1, &["a1"]),
        producer_batch(1, 2, &["b1"]),
        batch(2, &["plain"]),
        marker(3, 1),
        producer_batch(4, 2, &["b2"]),
        marker(5, 2),
        producer_batch(6, 1, &["a2"]),
        marker(7, 1),
    ];
    let (seen, pieces) = read(chunk(&batches, 0, &[(1, 0)]), 100);
    let listed_twice = read(chunk(&batches, 0, &[(1, 0), (1, 0)]), 100).0;
    assert_eq!(listed_twice, seen, "the producer's next transaction is committed");
    assert_eq!(
        (seen, pieces),
        (
            ["1@1000:b1", "2@1000:plain", "4@1000:b2", "6@1000:a2"]
                .map(String::from)
                .to_vec(),
            1
        )
    );
    let bytes: Vec<u8> = batches.iter().flat_map(Batch::bytes).collect();
    let summary = summarize(&bytes);
    assert_eq!(
        (summary.next, summary.leader_epoch, summary.is_corrupt),
        (Some(8), 5, false),
        "markers have offsets, too"
    );
    assert_eq!(
        summarize(&bytes[..bytes.len() - 1]).next,
        Some(7),
        "a truncated last batch is ignored"
    );
}

#[test]
fn corruption_is_reported_with_its_offset_after_earlier_records() {
    let whole = [batch(0, &["a", "b"]), batch(2, &["c"])];
    let mut bytes: Vec<u8> = whole.iter().flat_map(Batch::bytes).collect();
    *bytes.last_mut().unwrap() ^= 1;
    let mut chunk = Chunk::new(bytes.into(), 0, Vec::new());
    let mut take = || {
        chunk
            .take(10, &mut Decompressor::default())
            .map(|records| records.map(|records| records.len()))
    };
    assert_eq!(take().unwrap(), Some(2));
    for _ in 0..2 {
        let corruption = take().unwrap_err();
        assert_eq!(
            (corruption.offset, corruption.reason, corruption.is_permanent),
            (2, "its checksum is wrong", false)
        );
    }
    // The checksum is valid, but a record is malformed.
    let mut bytes = batch(0, &["a", "b"]).bytes();
    let second = bytes.len() - 8;
    bytes[second] = 0x7e;
    fix_checksum(&mut bytes);
    let mut chunk = Chunk::new(bytes.into(), 0, Vec::new());
    assert_eq!(chunk.take(10, &mut Decompressor::default()).unwrap().unwrap().len(), 1);
    assert!(chunk.take(10, &mut Decompressor::default()).err().unwrap().is_permanent);
    let mut old = batch(0, &["a"]).bytes();
    old[16] = 1;
    let corruption = Chunk::new(old.into(), 0, Vec::new())
        .take(1, &mut Decompressor::default())
        .err()
        .unwrap();
    assert!(corruption.to_string().contains("before Kafka 0.11"), "{corruption}");
}

#[test]
fn batch_decoder_never_panics() {
    decode_everything("record-batches", |bytes| {
        let mut repaired = bytes.to_vec();
        fix_checksum(&mut repaired);
        for bytes in [bytes.to_vec(), repaired] {
            let summary = summarize(&bytes);
            let mut chunk = Chunk::new(Bytes::from(bytes), 0, Vec::new());
            let mut decompressor = Decompressor::default();
            while let Ok(Some(records)) = chunk.take(3, &mut decompressor) {
                assert!(records.len() <= 3 && summary.next.is_some());
                for index in 0..records.len() {
                    let record = records.get(index);
                    record.headers.read_into(&Headers::new());
                }
            }
        }
    });
}

/// Each file holds batches from the Java producer: six records with headers, a tombstone, and a record without key or
/// value.
#[test]
fn decodes_java_batches_in_every_compression() {
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let file = std::path::Path::new("../../tests/corpus/record-batches").join(codec);
        let mut chunk = Chunk::new(std::fs::read(&file).unwrap().into(), 0, Vec::new());
        let mut seen = Vec::new();
        while let Some(records) = chunk.take(100, &mut Decompressor::default()).unwrap() {
            for index in 0..records.len() {
                let record = records.get(index);
                let headers = Headers::new();
                record.headers.read_into(&headers);
                let text = |part: Option<&[u8]>| part.map(|part| String::from_utf8_lossy(part).into_owned());
                seen.push((record.offset, text(record.key), text(record.value), headers.len()));
            }
        }
        assert_eq!(seen.len(), 8, "{codec}");
        for (index, (offset, key, value, headers)) in seen.iter().take(6).enumerate() {
            let number = index + 1;
            let expected = format!("the same words again and again and again {number}");
            assert_eq!((*offset, *headers), (index as i64, 2), "{codec}");
            assert_eq!(
                (key.as_deref(), value.as_ref()),
                (Some(&*format!("key{number}")), Some(&expected)),
                "{codec}"
            );
        }
    }
}
