//! Compares the merge with a sort under arbitrary restarts, and tests the decoders on arbitrary bytes.

use std::rc::Rc;

use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

use super::{Checkpoint, Content, Merge, Stamp, Stamped, WriterId};
use crate::task::{
    order::InMemory,
    test_batch::{TestBatch, TestRecord},
};

const WRITERS: u16 = 3;

fn encode(partition: u16, stamp: Stamp, content: Content<'_>) -> Vec<u8> {
    let (mut out, writer) = (Vec::new(), WriterId { number: 0, partition });
    Stamped { stamp, writer, content }.write(&mut out);
    out
}

/// Passes `(writer, time)` records through a `Merge`, and returns their offsets in the order in which it releases them.
/// A step of 0 restarts the merge from its checkpoint, 1 to 12 read a record, and higher steps try to release a record.
fn release_order(records: &[(u16, i64)], steps: &[u8], slack: i64) -> Vec<usize> {
    let value = |offset: usize| vec![offset as u8; offset * 400];
    let data = records
        .iter()
        .enumerate()
        .map(|(n, (w, time))| encode(*w, Stamp::after(*time), Content::Value(Some(&value(n)))));
    let markers = (0..WRITERS).map(|w| encode(w, Stamp::after(1_000 + i64::from(w)), Content::Marker(-1)));
    let log: Vec<Vec<u8>> = data.chain(markers).collect();
    let store = Rc::new(InMemory);
    let mut merge = Merge::new(store.clone(), Some(0), Checkpoint::default());
    let (mut next, mut released) = (0, Vec::new());
    for step in steps.iter().chain(&[1; 70]).chain(&[19; 70]) {
        merge.set_expected_writers(&[WRITERS.into()]);
        let may_release =
            |head: (Stamp, WriterId)| head < merge.bound() || head.0.time() - merge.bound().0.time() < slack;
        if *step == 0 {
            next = merge.position().unwrap() as usize;
            merge = Merge::new(
                store.clone(),
                merge.position(),
                Checkpoint::from_bytes(&merge.checkpoint().to_bytes(), merge.checkpoint().read_offset).unwrap(),
            );
        } else if *step < 13 && next < log.len() {
            let record = TestRecord {
                key: None,
                value: Some(log[next].clone()),
                offset: next as i64,
            };
            merge.add(&TestBatch(vec![record])).unwrap();
            next += 1;
        } else if merge.peek().is_some_and(may_release) {
            let held = merge.head().unwrap();
            let (offset, bytes) = (held.record().offset, held.bytes);
            assert_eq!(held.record().value, Some(&value(offset as usize)[..]));
            released.push(offset as usize);
            merge.pop(offset, bytes).unwrap();
        }
    }
    assert_eq!(merge.checkpoint().held, 0);
    released
}

#[test]
fn the_record_format_never_changes() {
    let bytes = encode(7, Stamp::new(5, Stamp::origin(1, 2), 3), Content::Value(Some(b"v")));
    assert_eq!(bytes, b"v\0\0\0\0\0\0\0\x05\0\x40\0\x80\0\0\0\x03\0\0\0\x07\0\xf7O\x01");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn merge_without_slack_releases_records_in_sorted_order(
        mut records in vec((0..WRITERS, 0i64..3), 0..60),
        steps in vec(0u8..20, 0..400),
    ) {
        let mut times = [0; WRITERS as usize];
        for (writer, time) in &mut records {
            times[*writer as usize] += *time;
            *time = times[*writer as usize];
        }
        let mut sorted: Vec<usize> = (0..records.len()).collect();
        sorted.sort_by_key(|n| (records[*n].1, records[*n].0));
        prop_assert_eq!(release_order(&records, &steps, 0), sorted);
    }

    #[test]
    fn each_record_is_released_once_in_writer_order_despite_slack_and_decreasing_stamps(
        mut records in vec((0..WRITERS, 0i64..8), 0..60),
        steps in vec(0u8..20, 0..400),
        slack in 0i64..6,
    ) {
        (0..).zip(&mut records).for_each(|(n, (_, time))| *time += n / 4);
        let (mut all, mut released) = (Vec::from_iter(0..records.len()), release_order(&records, &steps, slack));
        all.sort_by_key(|n| records[*n].0);
        released.sort_by_key(|n| records[*n].0);
        prop_assert_eq!(released, all);
    }

    #[test]
    fn decoders_never_panic(bytes in vec(any::<u8>(), 0..32), kind in 0u8..4, stored in vec(any::<u8>(), 52..64)) {
        let (bytes, mut reencoded) = ([&bytes[..], &[kind], b"\xf7O\x01"].concat(), Vec::new());
        if let Some(stamped) = Stamped::read(&bytes) {
            stamped.write(&mut reencoded);
            prop_assert_eq!(reencoded, bytes);
        }
        if let Some(checkpoint) = Checkpoint::from_bytes(&stored, 1) {
            prop_assert_eq!(Checkpoint::from_bytes(&checkpoint.to_bytes(), 1), Some(checkpoint));
        }
    }
}
