//! Tests the batch encoder against the decoder of the `kafka-protocol` crate.
use bytes::Bytes;
use kafka_protocol::records::{Record, RecordBatchDecoder, RecordSet};
use millstream_cluster::Headers;

use super::{
    compression::{Codec, Compressor, Decompressor},
    encode::{Builder, ProducerIdentity, SealedBatch, stamp},
    split::split,
};

const LIMIT: usize = 1 << 24;

fn decode(batch: &[u8]) -> RecordSet {
    RecordBatchDecoder::decode_with_custom_compression(
        &mut Bytes::copy_from_slice(batch),
        Some(|packed: &mut Bytes, codec: kafka_protocol::records::Compression| {
            let mut out = Vec::new();
            let codec = Codec::from_attributes(codec as i16).unwrap();
            Decompressor::default()
                .decompress(codec, packed, LIMIT, &mut out)
                .unwrap();
            Ok(Bytes::from(out))
        }),
    )
    .unwrap()
}

fn sealed(builder: Builder, codec: Codec) -> SealedBatch {
    builder.seal(&mut Compressor::new(codec, None), &mut Vec::new())
}

fn contents(record: &Record) -> (i64, Option<&[u8]>, Option<&[u8]>) {
    (record.timestamp, record.key.as_deref(), record.value.as_deref())
}

#[test]
fn kafka_protocol_decodes_encoded_batches() {
    let long = vec![b'x'; 70_000];
    let records = [
        (1_700_000_000_000, Some(&b"key"[..]), Some(&b"value"[..])),
        // A timestamp before that of the first record.
        (5, None, Some(&b""[..])),
        (-1, Some(&b""[..]), None),
        (1_700_000_000_500, None, None),
        (i64::MAX, Some(&long[..]), Some(&long[..64])),
        (0, Some(&long[..63]), Some(&long[..8_192])),
    ];
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let mut builder = Builder::new(b"what was there".to_vec());
        for (timestamp, key, value) in records {
            builder.push(timestamp, key, value, None);
        }
        let mut batch = sealed(builder, codec);
        assert_eq!(batch.count, 6);
        let producer = ProducerIdentity { id: 4_711, epoch: 3 };
        // A later stamp overwrites this one.
        stamp(&mut batch.bytes, ProducerIdentity { id: 1, epoch: 1 }, 9, true);
        for transactional in [true, false] {
            stamp(&mut batch.bytes, producer, 20, transactional);
            let read = decode(&batch.bytes);
            assert_eq!(read.compression as i16, codec as i16);
            assert_eq!(read.records.iter().map(contents).collect::<Vec<_>>(), records);
            for (at, record) in read.records.iter().enumerate() {
                assert_eq!(record.offset, at as i64);
                assert_eq!(record.sequence, 20 + at as i32);
                assert_eq!((record.producer_id, record.producer_epoch), (4_711, 3));
                assert_eq!((record.transactional, record.control), (transactional, false));
            }
        }
    }
}

#[test]
fn headers_keep_their_order_and_null_values() {
    let headers = Headers::new();
    headers.add("trace", Some(b"42"));
    headers.add("null", None);
    headers.add("", Some(b""));
    let mut builder = Builder::new(Vec::new());
    builder.push(1, Some(b"k"), None, Some(&headers));
    builder.push(1, Some(b"k"), None, Some(&Headers::new()));
    let mut batch = sealed(builder, Codec::None);
    stamp(&mut batch.bytes, ProducerIdentity { id: 1, epoch: 0 }, 0, false);
    let read = decode(&batch.bytes);
    let headers = read.records[0]
        .headers
        .iter()
        .map(|(name, value)| (&**name, value.as_deref()));
    assert_eq!(
        headers.collect::<Vec<_>>(),
        [("trace", Some(&b"42"[..])), ("null", None), ("", Some(&b""[..]))]
    );
    assert!(read.records[1].headers.is_empty());
}

#[test]
fn splitting_preserves_records_down_to_single_ones() {
    let value = |n: i64| vec![n as u8; 100 + n as usize];
    for codec in [Codec::None, Codec::Lz4] {
        let mut builder = Builder::new(Vec::new());
        for n in 0..9 {
            builder.push(1_000 - n * 70, Some(&[n as u8]), Some(&value(n)), None);
        }
        let mut batches = vec![sealed(builder, codec)];
        let mut steps = 0;
        while let Some(at) = batches.iter().position(|batch| batch.count > 1) {
            let parts = split(&batches[at].bytes, LIMIT, &mut Compressor::new(codec, None)).unwrap();
            batches.splice(at..=at, parts);
            steps += 1;
        }
        assert!((4..=8).contains(&steps), "{steps}");
        assert_eq!(batches.len(), 9);
        for (n, batch) in (0_i64..).zip(&mut batches) {
            stamp(&mut batch.bytes, ProducerIdentity { id: 1, epoch: 0 }, n as i32, false);
            let read = decode(&batch.bytes);
            assert_eq!(
                contents(&read.records[0]),
                (1_000 - n * 70, Some(&[n as u8][..]), Some(&value(n)[..]))
            );
            assert!(split(&batch.bytes, LIMIT, &mut Compressor::new(codec, None)).is_none());
        }
    }
}
