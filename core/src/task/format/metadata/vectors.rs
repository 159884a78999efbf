//! Metadata that earlier versions have committed. It must stay readable, so the texts never change.

use super::{CommittedMetadata, HeldCount, OffsetMetadata};
use crate::{
    dsl::internal::{SavedClock, Stamp},
    task::format::{Lineage, LogId, LogPosition, LoggedStores, Pending, TableMarker, checkpoint::processed_below},
};

/// Release 3e764761: offset 25 of the ordered source `in`, whose task holds two async calls.
const SOURCE: &str = "\
    AgAAAYvP5cXAAAAABgAAAAUjaGVsZAAAAAAAAgAAAAAAEW1pbGxzdHJlYW0tY29tbWl0fcM0KFE8pbwAAAAZbWlsbHN0cmVhbS1sb2dnZWQvKmd1\
    ckR0dwAAAAAAAAABAAAAi21pbGxzdHJlYW0tbG9ncy9YTno1dEFBQUFhS3pwOUJtdmV0enVRQUFBQUVBQUFBQUFBQUFHY3pUZnI0QUFBQUVBQUFB\
    QUFBQUFBSkNGSXhHQUFBQUFRQUFBQUFBQUFBQnJWSjQyQUFBQUFNQUFBQUFBQUFBQWZvVzNYNEFBQUFGQUFBQUFBQUFBQUUAAAAAAAAAAAAAAA9t\
    aWxsc3RyZWFtLXNlZW4AAAGLz+XFwAAAABJtaWxsc3RyZWFtLXN0YW1wZWQAAAGLz+XFwA==";
/// Release 3e764761: offset 1 of the table `rows`.
const TABLE: &str = "\
    AgAAAYvP5WgAAAAAAwAAABltaWxsc3RyZWFtLWxvZ2dlZC8qVXEySEp3AAAAAAAAAAEAAACLbWlsbHN0cmVhbS1sb2dzLzBLejlsUUFBQWFLenA3\
    di9VcTJISndBQUFBTUFBQUFBQUFBQUFZaW8yR1VBQUFBR0FBQUFBQUFBQUFGQ0ZJeEdBQUFBQVFBQUFBQUFBQUFCclZKNDJBQUFBQU1BQUFBQUFB\
    QUFBUTYzS1BJQUFBQUVBQUFBQUFBQUFBRQAAAAAAAAAAAAAAEG1pbGxzdHJlYW0tdGFibGUAAAAAAAAAAA==";
/// Release 3e764761: offset 45 of an ordered topic that feeds the final windows `sales`.
const MERGE: &str = "\
    AgAAAYvP5cXAAAAABwAAAAgjcGVuZGluZwAAAAAAAAACAAAACiNyODVmOWZmZTgAAAGLz+XFwAAAABltaWxsc3RyZWFtLWxvZ2dlZC8qTkZJM3Vn\
    AAAAAAAAAAEAAACLbWlsbHN0cmVhbS1sb2dzL1hOejV0QUFBQWFLenA5Qm1CZWtpZ1FBQUFBVUFBQUFBQUFBQUxhcTlhN1FBQUFBSEFBQUFBQUFB\
    QUJ0Q0ZJeEdBQUFBQVFBQUFBQUFBQUFCclZKNDJBQUFBQU1BQUFBQUFBQUFBZm9XM1g0QUFBQUZBQUFBQUFBQUFBRQAAAAAAAAAAAAAAYW1pbGxz\
    dHJlYW0tbWVyZ2UvQUFBQmk4L2x4Y0FBQUFBQUFBQUFHQUFBQUFBQUFBQUFBQUFBS2dBQUFBQUFBQUF0QUFBQmk4L2x4Y0FBQUFBQUFBQUFHQUFB\
    QUFBQUFBQUEAAAAAAAAALQAAAA9taWxsc3RyZWFtLXNlZW4AAAGLz+XFwAAAAAVzYWxlcwAAAYvP5cXA";
/// Like `MERGE`, but written by the last version without packed fields.
const MERGE_WITH_DUE_TIME: &str = "\
    AgAAAYvP5cXAAAAACAAAAAQjZHVlAAABi8/lxcEAAAAII3BlbmRpbmcAAAAAAAAAAgAAAAojcjg1ZjlmZmU4AAABi8/lxcAAAAAZbWlsbHN0cmVh\
    bS1sb2dnZWQvKk5GSTN1ZwAAAAAAAAABAAAAi21pbGxzdHJlYW0tbG9ncy9xdURmK2dBQUFhS3pwMEJzQmVraWdRQUFBQVVBQUFBQUFBQUFMYXE5\
    YTdRQUFBQUhBQUFBQUFBQUFCdENGSXhHQUFBQUFRQUFBQUFBQUFBQnJWSjQyQUFBQUFNQUFBQUFBQUFBQWZvVzNYNEFBQUFGQUFBQUFBQUFBQUUA\
    AAAAAAAAAAAAAGFtaWxsc3RyZWFtLW1lcmdlL0FBQUJpOC9seGNBQUFBQUFBQUFBR0FBQUFBQUFBQUFBQUFBQUtnQUFBQUFBQUFBdEFBQUJpOC9s\
    eGNBQUFBQUFBQUFBR0FBQUFBQUFBQUFBAAAAAAAAAC0AAAAPbWlsbHN0cmVhbS1zZWVuAAABi8/lxcAAAAAFc2FsZXMAAAGLz+XFwA==";

const LAST_MS: i64 = 1_700_000_024_000;
const UNKNOWN: SavedClock = SavedClock {
    newest: -1,
    now: -1,
    stamp: None,
    next: 0,
    rows: 0,
};

fn has_records(text: &str, store: &str) -> bool {
    LoggedStores::in_metadata([text].into_iter()).contains(store)
}

#[test]
fn decodes_metadata_of_releases_4763476_and_cd8736c() {
    for (text, time) in [("AgAAAaKP03uS", 0x01a2_8fd3_7b92), ("AgAAAaKqoxUf", 0x01a2_aaa3_151f)] {
        let expected = OffsetMetadata {
            partition_time: Some(time),
            ..OffsetMetadata::default()
        };
        assert_eq!(OffsetMetadata::decode(text), expected);
        assert_eq!(expected.encode(), text);
    }
    let named = "AgAAAAAAAAAFAAAAAgAAABhtaWxsc3RyZWFtLWxvZ2dlZC9jb3VudHMAAAAAAAAAAQAAAApwZXItbWludXRlAAAAAAAAAE0=";
    assert!(has_records(named, "counts"));
    assert_eq!(
        OffsetMetadata::decode(named).operators.named,
        [("per-minute".into(), 77)]
    );
}

#[test]
fn decodes_source_metadata_of_release_3e764761() {
    let metadata = OffsetMetadata::decode(SOURCE);
    assert_eq!(
        [metadata.partition_time, metadata.max_fetched_ms, metadata.last_stamp_ms],
        [Some(LAST_MS); 3]
    );
    assert_eq!(
        metadata.work.held,
        Some(HeldCount {
            records: 2,
            subtopology: 0
        })
    );
    assert!(metadata.signature.is_some() && metadata.operators.named.is_empty());
    assert!(has_records(SOURCE, "call-held-records") && !has_records(SOURCE, "rows"));
    let lineage = Lineage::of_offset("in", 25, SOURCE).unwrap();
    assert_eq!((lineage.leader_epoch, lineage.logs.len()), (Some(0), 5));
    assert_eq!(lineage.position("in").unwrap().id, LogId::from_bits(1));
    assert_eq!(lineage.coverage("rows").unwrap().offset, 1);
    let changelog = lineage.changelog("call-held-records", "shop-call-held-records-changelog");
    assert_eq!(changelog.unwrap().offset, 2);
}

#[test]
fn decodes_table_metadata_of_release_3e764761() {
    assert_eq!(OffsetMetadata::decode(TABLE).table, Some(TableMarker::default()));
    assert!(has_records(TABLE, "rows"));
}

#[test]
fn decodes_ordered_input_metadata_of_earlier_versions() {
    for (text, due) in [(MERGE, None), (MERGE_WITH_DUE_TIME, Some(LAST_MS + 1))] {
        let metadata = OffsetMetadata::decode(text);
        assert_eq!(metadata.operators.named, [("sales".into(), LAST_MS)]);
        let clock = metadata.operators.clocks.get("sales/0", UNKNOWN);
        assert_eq!(
            (clock.newest, clock.now, metadata.work.next_due),
            (LAST_MS, LAST_MS, due)
        );
        assert_eq!(
            metadata.work.pending,
            Some(Pending {
                is_due: false,
                open_stage: 1
            })
        );
        assert_eq!(
            (metadata.checkpoint.unwrap().read_offset, processed_below(45, text)),
            (45, 45)
        );
    }
}

#[test]
fn the_names_of_clocks_never_change() {
    let mut metadata = OffsetMetadata::default();
    let clock = SavedClock {
        newest: 9,
        now: 7,
        stamp: Some(Stamp::from_bits((1 << 64) | 2)),
        next: 5,
        rows: 3,
    };
    metadata.operators.clocks.insert("sales/0", clock);
    metadata
        .operators
        .clocks
        .insert("foobar", SavedClock { now: 8, ..UNKNOWN });
    metadata.operators.clocks.stream_time = Some(4);
    (metadata.keys_checked, metadata.work.rewound) = (true, Some(6));
    let expected = [
        ("#b85f9ffe8", 7),
        ("#nbf9cf968", 8),
        ("#p85f9ffe8", 2),
        ("#r85f9ffe8", 9),
        ("#rbf9cf968", -1),
        ("#scbfd0250", 3),
        ("#t85f9ffe8", 1),
        ("#time", 4),
        ("#went-back", 6),
        ("millstream-keys", 1),
    ];
    let entries = CommittedMetadata::decode(&metadata.encode()).processors;
    assert_eq!(entries, expected.map(|(name, value)| (name.to_owned(), value)));
}

#[test]
fn the_packed_fields_never_change() {
    let own = LogPosition::new("foobar", LogId::from_bits(7), 300);
    let metadata = OffsetMetadata {
        lineage: Some(Lineage {
            cluster: 1,
            generation: 2,
            leader_epoch: Some(3),
            logs: vec![own, own.with_committed_partition_count(4)],
        }),
        changelogs: vec![LogPosition::of_store("counts", None, 5)],
        ..OffsetMetadata::default()
    };
    let text = "Av//////////AAAABQAAAAIjMGK1KKoHAmSlAAAAAiMxf3gAAAAACgAAAAACIzIAAAEEBgJyrQAAAAIjMyaZAAAAB9gEAAAAAiM0CAAAAAAAAAA=";
    assert_eq!(
        (&*metadata.encode(), OffsetMetadata::decode(text)),
        (text, metadata.clone())
    );
}
