//! Property tests of the codec.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::*,
    test_runner::RngSeed,
};

use super::{
    Clocks, CommittedMetadata, HeldCount, OffsetMetadata, OperatorValues, UnfinishedWork,
    codec::TARGET_LENGTH,
    envelope::MAX_METADATA_BYTES,
    names,
    packed::{MIN_LOGS, checksum},
};
use crate::{
    dsl::internal::{SavedClock, Stamp},
    task::format::{Lineage, LogId, LogPosition, Pending, TableMarker, checkpoint::Checkpoint},
};

fn number() -> impl Strategy<Value = i64> {
    prop_oneof![-1..300_i64, any::<i64>(), Just(i64::MIN), Just(i64::MAX)]
}

fn log() -> impl Strategy<Value = LogPosition> {
    (any::<u32>(), 0..3_u32, number()).prop_map(|(name_hash, id, offset)| LogPosition {
        name_hash,
        id: LogId::from_bits(id),
        offset,
    })
}

fn clock() -> impl Strategy<Value = SavedClock> {
    let parts = (number(), number(), any::<Option<u128>>(), number(), 0..3_i64);
    parts.prop_map(|(newest, now, stamp, next, rows)| SavedClock {
        newest,
        now,
        stamp: stamp.map(Stamp::from_bits),
        next,
        rows,
    })
}

prop_compose! {
    fn lineage()(
        cluster in any::<u32>(),
        generation in number(),
        leader_epoch in option::of(0..i32::MAX),
        own in log(),
        covered in option::of(number()),
        others in vec(log(), 0..20),
    ) -> Lineage {
        let covered = covered.map(|count| own.with_committed_partition_count(count));
        let logs = [own].into_iter().chain(covered).chain(others).collect();
        Lineage { cluster, generation, logs, leader_epoch }
    }
}

prop_compose! {
    fn work()(
        held in option::of((0..1_u64 << 47, any::<u16>())),
        pending in any::<Option<(bool, u32)>>(),
        next_due in option::of(number()),
        rewound in option::of(number()),
    ) -> UnfinishedWork {
        let held = held.map(|(records, subtopology)| HeldCount { records, subtopology });
        let pending = pending.map(|(is_due, open_stage)| Pending { is_due, open_stage });
        UnfinishedWork { held, pending, next_due, rewound }
    }
}

prop_compose! {
    fn operators()(
        stream_time in option::of(number()),
        saved in btree_map("[a-z]{1,9}/0", clock(), 0..4),
        named in btree_map("[a-z]{1,9}|#future|millstream-future", number(), 0..4),
    ) -> OperatorValues {
        let mut clocks = Clocks::at(stream_time);
        saved.iter().for_each(|(id, clock)| clocks.insert(id, *clock));
        OperatorValues { clocks, named: named.into_iter().collect() }
    }
}

prop_compose! {
    fn metadata()(
        partition_time in option::of(0..i64::MAX),
        lineage in option::of(lineage()),
        table in any::<Option<(bool, bool)>>(),
        (max_fetched_ms, last_stamp_ms, signature) in any::<(Option<i64>, Option<i64>, Option<i64>)>(),
        checkpoint in option::of((vec(0..0x80_u8, 60), number(), option::of((number(), number())))),
        work in work(),
        ((keys_checked, by_input), phase, move_limit) in (any::<(bool, bool)>(), 0..7_usize, option::of(number())),
        operators in operators(),
        changelogs in vec(log(), 0..12),
    ) -> OffsetMetadata {
        OffsetMetadata {
            partition_time,
            lineage,
            history_phase: crate::task::order::HistoryPhase::ALL.get(phase % 3).copied(),
            table: table.map(|(in_source, switched)| TableMarker { in_source, switched }),
            max_fetched_ms,
            last_stamp_ms,
            checkpoint: checkpoint.and_then(|(bytes, read, gaps)| {
                let mut checkpoint = Checkpoint::from_bytes(&bytes, read)?;
                checkpoint.gaps = gaps;
                Some(checkpoint)
            }),
            work,
            keys_checked,
            by_input,
            move_phase: crate::task::MovePhase::ALL.get(phase).copied(),
            move_limit,
            operators,
            changelogs,
            signature,
            ..OffsetMetadata::default()
        }
    }
}

/// Returns what Kafka Streams commits after it has read these texts: the highest value of each name.
fn merged_by_kafka_streams(texts: &[String]) -> CommittedMetadata {
    let mut union = BTreeMap::new();
    for (name, value) in texts.iter().flat_map(|text| CommittedMetadata::decode(text).processors) {
        let known = union.entry(name).or_insert(value);
        *known = value.max(*known);
    }
    CommittedMetadata {
        partition_time: -1,
        processors: union.into_iter().collect(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn metadata_round_trips_except_for_logs_that_do_not_fit(mut metadata in metadata()) {
        let text = metadata.encode();
        let decoded = OffsetMetadata::decode(&text);
        if let Some((all, kept)) = metadata.lineage.as_mut().zip(decoded.lineage.as_ref()) {
            prop_assert!(kept.logs.len() >= all.logs.len().min(MIN_LOGS));
            all.logs.truncate(kept.logs.len());
        }
        prop_assert_eq!(decoded.encode(), text);
        prop_assert_eq!(decoded, metadata);
    }

    #[test]
    fn the_compact_form_has_the_same_entries_and_stays_compact_when_signed(metadata in metadata()) {
        let [long, short] = [metadata.encode(), metadata.encode_as(true)].map(|t| CommittedMetadata::signed(&t, 7));
        prop_assert!(short.len() < long.len());
        prop_assert_eq!(CommittedMetadata::decode(&short), CommittedMetadata::decode(&long));
    }

    #[test]
    fn optional_logs_never_exceed_the_target_length(lineage in lineage(), work in work()) {
        let metadata = OffsetMetadata { lineage: Some(lineage), work, ..OffsetMetadata::default() };
        let text = CommittedMetadata::signed(&metadata.encode(), 1);
        let logs = OffsetMetadata::decode(&text).lineage.unwrap().logs.len();
        prop_assert!(text.len() <= TARGET_LENGTH || logs <= MIN_LOGS);
    }

    #[test]
    fn a_clock_is_restored_as_it_was_saved(saved in clock(), other in clock()) {
        let mut clocks = Clocks::default();
        clocks.insert("store/0", saved);
        prop_assert_eq!(clocks.get("store/0", SavedClock { next: saved.next, ..other }), saved);
        prop_assert_eq!(clocks.get("new/0", other), SavedClock { stamp: None, rows: 0, ..other });
    }

    #[test]
    fn values_that_kafka_streams_has_mixed_are_ignored(lineages in vec(lineage(), 2..200)) {
        let encode = |lineage| OffsetMetadata { lineage: Some(lineage), ..OffsetMetadata::default() }.encode();
        let texts: Vec<String> = lineages.into_iter().map(encode).collect();
        let mixed = merged_by_kafka_streams(&texts).encode();
        prop_assert!(mixed.len() <= TARGET_LENGTH);
        let found = OffsetMetadata::decode(&mixed).lineage;
        prop_assert!(found.is_none() || texts.iter().any(|text| OffsetMetadata::decode(text).lineage == found));
        let later = CommittedMetadata { partition_time: 1, ..merged_by_kafka_streams(&texts[..1]) };
        prop_assert_eq!(OffsetMetadata::from_envelope(later).lineage, None);
    }

    #[test]
    fn arbitrary_bytes_are_decoded_without_panic(bytes in vec(any::<u8>(), 0..200), at in any::<usize>(), valid in metadata()) {
        let mut corrupt = STANDARD.decode(valid.encode_as(bytes.len() % 2 != 0)).unwrap();
        let at = at % corrupt.len();
        corrupt.iter_mut().skip(at).zip(bytes.iter().take(4)).for_each(|(byte, new)| *byte = *new);
        for text in [String::from_utf8_lossy(&bytes).into_owned(), STANDARD.encode(&bytes), STANDARD.encode(corrupt)] {
            let decoded = OffsetMetadata::decode(&text);
            let round_tripped = OffsetMetadata::decode(&decoded.encode());
            prop_assert_eq!((round_tripped.work, round_tripped.operators), (decoded.work, decoded.operators));
        }
    }

    #[test]
    fn arbitrary_packed_bytes_with_a_valid_checksum_are_decoded_without_panic(mut bytes in vec(any::<u8>(), 4..100)) {
        bytes.resize((bytes.len() + 4).next_multiple_of(8) - 4, 0);
        let bytes = [&checksum(&OffsetMetadata::default(), &bytes).to_be_bytes()[..], &bytes].concat();
        let words = bytes.as_chunks().0.iter().copied().map(i64::from_be_bytes);
        let envelope = CommittedMetadata { partition_time: -1, processors: (0..).map(names::word).zip(words).collect() };
        let decoded = OffsetMetadata::from_envelope(envelope);
        prop_assert_eq!(OffsetMetadata::decode(&decoded.encode()).changelogs, decoded.changelogs);
    }
}

/// Returns the metadata of a task with this many aggregations that emit final results, each of another length.
fn of_final_windows(count: i64) -> (OffsetMetadata, impl Fn(i64) -> String) {
    let (now, store) = (1_800_000_000_000, |n| format!("KSTREAM-AGGREGATE-STATE-STORE-{n:010}"));
    let mut metadata = OffsetMetadata {
        partition_time: Some(now),
        ..OffsetMetadata::default()
    };
    let clock = SavedClock {
        newest: now,
        now: now + 5,
        stamp: Some(Stamp::from_parts(now, 1 << 40)),
        next: 0,
        rows: 0,
    };
    for n in 0..count {
        metadata.operators.clocks.insert(&format!("{}/0", store(n)), clock);
        metadata.operators.named.push((store(n), now - n * 60_000));
        (metadata.changelogs).extend((n < 64).then(|| LogPosition::of_store(&store(n), None, 1 << 20)));
    }
    (metadata, store)
}

#[test]
fn hundreds_of_clocks_fit_the_broker_limit_and_nothing_gives_way_to_more() {
    for (count, is_compact) in [(45, true), (200, true), (200, false), (300, true)] {
        let (metadata, store) = of_final_windows(count);
        let text = CommittedMetadata::signed(&metadata.encode_as(is_compact), i64::MIN);
        let expected = CommittedMetadata::expected_length(2 * count as usize);
        assert_eq!(expected <= MAX_METADATA_BYTES, count <= 200);
        assert_eq!(text.len() <= MAX_METADATA_BYTES, count <= 200);
        let read = OffsetMetadata::decode(&text);
        assert_eq!(read.operators.clocks, metadata.operators.clocks);
        assert_eq!(read.changelogs, metadata.changelogs);
        for (n, (_, position)) in (0..).zip(&metadata.operators.named) {
            assert_eq!(
                CommittedMetadata::value_of(&read.operators.named, &store(n)),
                Some(*position)
            );
        }
        assert_eq!(read.operators.unknown_entries(&metadata.operators.named), []);
    }
}

#[test]
fn the_dense_form_never_changes() {
    let entries = [
        ("#n0000002a", 7),
        ("#r0000002a", 999),
        ("#r0000002b", 999),
        ("#r0000002c", 998),
        ("#time", 998),
    ];
    let mut envelope = CommittedMetadata {
        partition_time: 1000,
        processors: entries.map(|(name, value)| (name.to_owned(), value)).into(),
    };
    envelope.processors.push(("foobar".into(), 1001));
    let bytes: [&[u8]; 5] = [
        b"N\0\0\0\0\0\0\x03\xe8\x06",
        b"\x02e\x02\xf7\x39\x67\xe8\x02\x02",
        b"\x04nr\x02\0\0\0\x2a\x02\xc1\x0f\x02\x01",
        b"\x02r\x04\0\0\0\x2c\0\0\0\x2b\x02\x03\x02\x02",
        b"\x4e\x03",
    ];
    let bytes = bytes.concat();
    assert_eq!(envelope.encode_dense(), STANDARD.encode(&bytes));
    envelope.processors.pop();
    envelope.processors.insert(0, ("#ef73967e8".into(), 1001));
    assert_eq!(CommittedMetadata::decode(&STANDARD.encode(&bytes)), envelope);
    for length in 0..bytes.len() - 2 {
        let truncated = CommittedMetadata::decode(&STANDARD.encode(&bytes[..length]));
        assert_eq!(truncated, CommittedMetadata::default(), "{length}");
    }
}

#[test]
fn the_compact_form_never_changes() {
    let checkpoint = format!("{}{}", names::CHECKPOINT_PREFIX, "A".repeat(80));
    let entries = [
        ("#1", i64::MIN),
        ("#r0000002a", 999),
        ("#time", 998),
        (&checkpoint, 3),
        ("s", 1),
    ];
    let envelope = CommittedMetadata {
        partition_time: 1000,
        processors: entries.map(|(name, value)| (name.to_owned(), value)).into(),
    };
    let bytes: [&[u8]; 7] = [
        b"M\0\0\0\0\0\0\x03\xe8",
        b"\xd9\x80\0\0\0\0\0\0\0",
        b"\x41\x01r\0\0\0\x2a",
        b"\x8e\x01",
        b"\x02\x06",
        &[0; 16],
        b"\0\x02\x02s",
    ];
    assert_eq!(envelope.encode_compact(), STANDARD.encode(bytes.concat()));
    assert_eq!(CommittedMetadata::decode(&envelope.encode_compact()), envelope);
}
