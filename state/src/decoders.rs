//! Fuzzes the decoders. Changelogs and state files can hold any bytes, so no decoder may panic or trust a length field.

#[path = "../../tests/corpus/replay.rs"]
mod replay;

use replay::decode_everything;

use crate::database::layout::Layout;
use crate::instance::directory::Directory;
use crate::rows::append_only::unpacked;
use crate::stores::suppress::value::{BufferValue, encode};
use crate::stores::versioned::Version;
use crate::{ChangelogRecord, StateEngine, StoreBackend, StoreIndex, StoreKind, StoreSpec};

const DUPLICATES: StoreKind = StoreKind::Window {
    timestamped: false,
    window_size_ms: 10_000,
    retention_ms: 100_000,
    segment_interval_ms: 50_000,
    retain_duplicates: true,
};

fn spec(kind: StoreKind) -> StoreSpec {
    StoreSpec::logged("store", kind, StoreBackend::InMemory)
}

/// Restores the bytes as a key and as a value, first into an empty store and then over existing rows.
fn restore(kind: &StoreKind, bytes: &[u8]) {
    let specs = [spec(kind.clone())];
    let mut database = StateEngine::in_memory().open_task("0_0", &specs).unwrap();
    for round in 0..2 {
        for (key, value) in [
            (bytes, Some(&b"v"[..])),
            (b"key-of-sixteen-bytes!", Some(bytes)),
            (bytes, None),
        ] {
            let record = ChangelogRecord {
                key,
                value,
                timestamp: 1_700_000_000_000 + round,
                offset: round,
                headers: None,
            };
            // Malformed records are rejected with an error.
            let _refused = database.restore(StoreIndex(0), &[record], round + 1);
        }
    }
    database.rows(StoreIndex(0)).unwrap();
}

#[test]
fn key_value_changelog_decoders_never_panic() {
    decode_everything("changelog-plain", |bytes| {
        for kind in [
            StoreKind::KeyValue { timestamped: true },
            StoreKind::KeyValue { timestamped: false },
            StoreKind::Lru {
                timestamped: true,
                max_entries: 2,
            },
            StoreKind::Raw,
        ] {
            restore(&kind, bytes);
        }
    });
}

#[test]
fn window_changelog_decoders_never_panic() {
    decode_everything("changelog-window", |bytes| {
        restore(&DUPLICATES, bytes);
        restore(
            &StoreKind::Window {
                timestamped: true,
                window_size_ms: 10_000,
                retention_ms: 100_000,
                segment_interval_ms: 50_000,
                retain_duplicates: false,
            },
            bytes,
        );
    });
}

#[test]
fn chunk_decoders_never_panic() {
    let key = [
        &[0; 8][..],
        b"k",
        &1_700_000_000_000_u64.to_be_bytes(),
        &[0x80, 0, 0, 9],
    ]
    .concat();
    decode_everything("chunk", |bytes| {
        let Ok(rows) = unpacked(&spec(DUPLICATES), vec![(key[..].into(), bytes.into())]) else {
            return;
        };
        let values: usize = rows.iter().map(|(_, value)| value.len()).sum();
        assert_eq!(values + 12 * rows.len() + 8, bytes.len());
    });
    let written = std::fs::read("../tests/corpus/chunk/three-rows").unwrap();
    let rows = unpacked(&spec(DUPLICATES), vec![(key[..].into(), written.into())]).unwrap();
    assert!(
        rows.into_iter()
            .map(|(_, value)| value)
            .eq([&b"one"[..], b"", b"a longer value"].map(Box::from))
    );
}

#[test]
fn stream_join_log_decoders_never_panic() {
    let key = [&[u8::MAX; 8][..], &[0; 12]].concat();
    let unpack = |bytes: &[u8]| unpacked(&spec(DUPLICATES), vec![(key[..].into(), bytes.into())]);
    decode_everything("log-piece", |bytes| {
        let Ok(rows) = unpack(bytes) else { return };
        // The 8-byte segment number of each decoded key replaces two 4-byte length fields, so the totals are equal.
        let lengths = rows.iter().map(|(key, value)| key.len() + value.len());
        assert_eq!(lengths.sum::<usize>(), bytes.len());
    });
    let written = std::fs::read("../tests/corpus/log-piece/three-rows").unwrap();
    let values: Vec<Box<[u8]>> = unpack(&written).unwrap().into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, [&b""[..], b"one", b"a longer value"].map(Box::from));
}

#[test]
fn session_changelog_decoders_never_panic() {
    decode_everything("changelog-session", |bytes| {
        restore(
            &StoreKind::Session {
                retention_ms: 100_000,
                segment_interval_ms: 50_000,
            },
            bytes,
        );
    });
}

#[test]
fn versioned_row_decoders_never_panic() {
    decode_everything("changelog-versioned", |bytes| {
        restore(
            &StoreKind::Versioned {
                history_retention_ms: 100_000,
                segment_interval_ms: 50_000,
            },
            bytes,
        );
        if let Some(version) = Version::decode(bytes) {
            let mut row = Vec::new();
            version.encode(&mut row);
            assert_eq!(Version::decode(&row), Some(version));
        }
    });
}

#[test]
fn suppress_changelog_decoders_never_panic() {
    decode_everything("changelog-suppress", |bytes| {
        restore(&StoreKind::Suppress, bytes);
        restore(&StoreKind::RecordBuffer, bytes);
        let Some(value) = BufferValue::parse(bytes) else { return };
        let mut written = Vec::new();
        encode(&value.origin.context(), value.values, value.time, &mut written);
        let reparsed = BufferValue::parse(&written).unwrap();
        assert_eq!((reparsed.values, reparsed.time), (value.values, value.time));
    });
}

#[test]
fn layout_decoders_never_panic() {
    decode_everything("layout", |bytes| {
        let known = Layout::of(&StoreKind::KeyValue { timestamped: true });
        // A corrupt layout never equals the one that was written.
        assert_eq!(Layout::read(bytes) == known, bytes == known.to_string().as_bytes());
    });
}

#[test]
fn process_id_decoders_never_panic() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path(), "app").unwrap();
    let file = directory.path().join("kafka-streams-process-metadata");
    decode_everything("process-identity", |bytes| {
        std::fs::write(&file, bytes).unwrap();
        // The result is either an ID or an error that names the file.
        if let Err(error) = directory.process_id() {
            assert!(error.to_string().contains("kafka-streams-process-metadata"));
        }
    });
}
