//! Tests of `Table`, a store's in-memory rows: the results of reads, and their cost in database reads and memory.

use super::*;
use crate::database::Checkpoint;
use crate::database::counting::CountingDatabase;
use crate::format::keys::Suffix;
use crate::test_random::Rng;

pub(super) const ALL: KeyRange<'static> = (Bound::Unbounded, Bound::Unbounded);

pub(super) fn key(n: u32) -> [u8; 4] {
    n.to_be_bytes()
}

pub(super) fn commit(table: &mut dyn HeldRows, database: &mut dyn Database) {
    database
        .apply(&mut |batch| {
            table.write(batch, None);
            Ok(())
        })
        .unwrap();
    table.committed(None);
}

fn count_reads(table: &mut Table, database: &CountingDatabase, keys: std::ops::Range<u32>) -> usize {
    let before = database.reads.get();
    for n in keys {
        table.get(database, &key(n), &mut Vec::new()).unwrap();
    }
    database.reads.get() - before
}

#[test]
fn scan_cost_is_independent_of_cached_rows() {
    let mut database = CountingDatabase::new();
    let mut table = Table::new(0, false, 0, 1 << 20);
    (0..100).for_each(|n| table.put(&key(n), Some(b"v"), -1));
    assert_eq!(table.page(&database, ALL, false, 1_000).unwrap().len(), 100);
    commit(&mut table, &mut database);
    assert_eq!(count_reads(&mut table, &database, 0..100), 0, "committed rows stay");
    assert_eq!(count_reads(&mut table, &database, 100..101), 1);
    assert_eq!(count_reads(&mut table, &database, 100..101), 0, "still cached");
    assert_eq!(table.page(&database, ALL, true, 1_000).unwrap().len(), 100);
}

#[test]
fn some_used_rows_stay_cached_when_the_budget_is_exceeded() {
    let mut database = CountingDatabase::new();
    let budget = 100 * row_bytes(&key(0), Some(b"v"));
    let mut table = Table::new(0, false, 0, budget);
    (0..150).for_each(|n| table.put(&key(n), Some(b"v"), -1));
    commit(&mut table, &mut database);
    assert!(table.bytes <= budget);
    let missed = count_reads(&mut table, &database, 0..150);
    assert!((50..=100).contains(&missed), "{missed} of 150 had to be read");
}

#[test]
fn unused_rows_are_evicted_first() {
    let mut database = CountingDatabase::new();
    let budget = 100 * row_bytes(&key(0), Some(b"v"));
    let mut table = Table::new(0, false, 0, budget);
    (0..150).for_each(|n| table.put(&key(n), Some(b"v"), -1));
    commit(&mut table, &mut database);
    // Keys 0 to 9 are used in every round. Each round also writes 30 new keys, which compete with them for memory.
    for round in 1..20 {
        (0..10).for_each(|n| table.put(&key(n), Some(b"w"), -1));
        (0..30).for_each(|n| table.put(&key(round * 1_000 + n), Some(b"v"), -1));
        count_reads(&mut table, &database, 0..10);
        commit(&mut table, &mut database);
    }
    assert!(table.bytes <= budget);
    assert!(
        count_reads(&mut table, &database, 19_000..19_030) <= 10,
        "the newest are there"
    );
}

#[test]
fn page_copies_only_the_rows_it_returns() {
    let mut database = CountingDatabase::new();
    let mut table = Table::new(0, false, 0, 1 << 20);
    (0..10).for_each(|n| table.put(&key(2 * n), Some(b"v"), -1));
    commit(&mut table, &mut database);
    (0..1_000).for_each(|n| table.put(&key(n), Some(b"w"), -1));
    for reverse in [false, true] {
        assert_eq!(table.page(&database, ALL, reverse, 16).unwrap().len(), 16);
    }
}

#[test]
fn paging_returns_every_row_despite_uncommitted_deletions() {
    let mut database = CountingDatabase::new();
    let mut table = Table::new(0, false, 0, 1 << 20);
    (0..100).for_each(|n| table.put(&key(n), Some(b"v"), -1));
    commit(&mut table, &mut database);
    (10..60).for_each(|n| table.put(&key(n), None, -1));
    (90..120).for_each(|n| table.put(&key(n), Some(b"w"), -1));
    let expected: Vec<Vec<u8>> = (0..10).chain(60..120).map(|n| key(n).to_vec()).collect();
    for max_rows in [1, 3, 16, 200] {
        let mut found: Vec<Vec<u8>> = Vec::new();
        loop {
            let lo = found.last().cloned();
            let lo = lo.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let page = table.page(&database, (lo, Bound::Unbounded), false, max_rows).unwrap();
            if page.is_empty() {
                break;
            }
            found.extend(page.iter().map(|row| row.key.to_vec()));
        }
        assert_eq!(found, expected, "{max_rows} rows a page");
    }
}

#[test]
fn short_scan_reads_the_database_once_and_sees_later_writes() {
    for (reverse, commits) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut database = CountingDatabase::new();
        let mut table = Table::new(0, false, 0, 1 << 20);
        (4..7).for_each(|n| table.put(&key(n), Some(b"v"), -1));
        commit(&mut table, &mut database);
        let last = table.page(&database, ALL, reverse, 16).unwrap().pop().unwrap().key;
        [1, 9].into_iter().for_each(|n| table.put(&key(n), Some(b"v"), -1));
        if commits {
            commit(&mut table, &mut database);
        }
        let (rest, added) = match reverse {
            true => ((Bound::Unbounded, Bound::Excluded(&*last)), 1),
            false => ((Bound::Excluded(&*last), Bound::Unbounded), 9),
        };
        let rows = table.page(&database, rest, reverse, 64).unwrap();
        assert_eq!(Vec::from_iter(rows.iter().map(|row| &*row.key)), [key(added)]);
        assert_eq!(database.pages.get(), 1 + usize::from(commits));
        assert_eq!(table.page(&database, ALL, reverse, 16).unwrap().len(), 5);
    }
}

#[test]
fn smaller_budget_applies_at_next_commit() {
    let mut database = CountingDatabase::new();
    let row = row_bytes(&key(0), Some(b"v"));
    let mut table = Table::new(0, false, 0, 1_000 * row);
    (0..100).for_each(|n| table.put(&key(n), Some(b"v"), -1));
    commit(&mut table, &mut database);
    table.set_clean_budget(10 * row);
    table.put(&key(0), Some(b"w"), -1);
    commit(&mut table, &mut database);
    assert!(table.bytes <= 10 * row, "{} bytes", table.bytes);
}

/// The writes that a batch received.
#[derive(Default)]
struct WriteCounts {
    puts: usize,
    deletes: usize,
}

impl BatchWriter for WriteCounts {
    fn note(&mut self, _: &str, _: &[u8]) {}
    fn put(&mut self, _: usize, _: &[u8], _: &[u8], _: &[u8]) {
        self.puts += 1;
    }
    fn delete(&mut self, _: usize, _: &[u8]) {
        self.deletes += 1;
    }
    fn delete_below(&mut self, _: usize, _: &[u8]) {}
    fn set_checkpoint(&mut self, _: usize, _: Checkpoint) {}
}

#[test]
fn growing_session_leaves_no_stale_rows() {
    let row = |end: u64| [&b"segment0key"[..], &end.to_be_bytes(), &[0; 8]].concat();
    let all = (Suffix::FIRST, Suffix::LAST);
    let mut database = CountingDatabase::new();
    let mut table = Table::new(0, false, 16, 1 << 20);
    for commits in 0..3 {
        for end in 1..=100 {
            let end = commits * 100 + end;
            let found = table
                .rows_of_key(&database, b"segment0key", &all, all.1, false)
                .unwrap();
            for session in found.unwrap() {
                table.put(&session.key, None, -1);
            }
            table.put(&row(end), Some(b"v"), -1);
        }
        let mut written = WriteCounts::default();
        table.write(&mut written, None);
        assert_eq!((written.puts, written.deletes), (1, usize::from(commits > 0)));
        let dirty = table.dirty_bytes();
        assert!(
            dirty <= 2 * (row_bytes(&row(0), Some(b"v")) + commit_bytes(&row(0), Some(b"v"))),
            "{dirty} bytes"
        );
        commit(&mut table, &mut database);
        assert_eq!(table.bytes, row_bytes(&row(0), Some(b"v")));
    }
    let mut value = Vec::new();
    assert_eq!(table.get(&database, &row(299), &mut value).unwrap(), None);
    assert_eq!(table.get(&database, &row(300), &mut value).unwrap(), Some(-1));
}

#[test]
fn deleting_a_row_that_was_never_stored_writes_no_tombstone() {
    let mut database = CountingDatabase::new();
    let mut table = Table::new(0, false, 0, 1 << 20);
    let mut value = Vec::new();
    let deletes = |table: &mut Table| {
        let mut written = WriteCounts::default();
        table.write(&mut written, None);
        (written.puts, written.deletes)
    };
    assert_eq!(table.get(&database, &key(1), &mut value).unwrap(), None);
    table.put(&key(1), Some(b"v"), -1);
    table.put(&key(1), None, -1);
    table.put(&key(2), None, -1);
    assert_eq!(deletes(&mut table), (0, 1), "the second was never read");
    table.put(&key(1), Some(b"w"), -1);
    assert_eq!(deletes(&mut table), (1, 1));
    commit(&mut table, &mut database);
    table.put(&key(1), None, -1);
    table.put(&key(1), Some(b"w"), -1);
    table.put(&key(1), None, -1);
    assert_eq!(deletes(&mut table), (0, 1));
    commit(&mut table, &mut database);
    assert_eq!(table.get(&database, &key(1), &mut value).unwrap(), None);
    assert_eq!(database.reads.get(), 1);
}

#[test]
fn cold_row_is_evicted_on_commit() {
    let mut database = CountingDatabase::new();
    let mut table = Table::new(0, false, 0, 1 << 20);
    table.put(&key(1), Some(b"v"), -1);
    table.put_cold(&key(2), b"w");
    let mut value = Vec::new();
    assert_eq!(table.get(&database, &key(2), &mut value).unwrap(), Some(-1));
    commit(&mut table, &mut database);
    assert_eq!(table.bytes, row_bytes(&key(1), Some(b"v")));
    assert_eq!(count_reads(&mut table, &database, 1..3), 1);
    assert_eq!(
        (table.get(&database, &key(2), &mut value).unwrap(), &*value),
        (Some(-1), &b"w"[..])
    );
}

#[test]
fn dirty_bytes_include_commit_cost() {
    let mut database = CountingDatabase::new();
    let mut table = Table::new(0, false, 0, 1 << 20);
    table.put(&key(0), Some(&[0; 100]), -1);
    let once = table.dirty_bytes();
    assert_eq!(
        once,
        row_bytes(&key(0), Some(&[0; 100])) + commit_bytes(&key(0), Some(&[0; 100]))
    );
    table.put(&key(0), Some(&[0; 50]), -1);
    assert!(table.dirty_bytes() < once, "the row has shrunk");
    commit(&mut table, &mut database);
    assert_eq!(table.dirty_bytes(), 0);
}

/// Returns the times of the rows that `visit_rows_of_key` passes to a visitor that stops after `max_count` rows.
fn visited_times(
    table: &mut Table,
    database: &CountingDatabase,
    group: &[u8],
    times: &(Suffix, Suffix),
    reverse: bool,
    max_count: usize,
) -> Vec<u64> {
    let mut visited_times = Vec::new();
    let mut take = |[time, _]: [i64; 2], value: &[u8], _| {
        assert_eq!(value, time.to_be_bytes());
        visited_times.push(time.cast_unsigned());
        visited_times.len() < max_count
    };
    let all = table.visit_rows_of_key(database, (group, Suffix::from_time(-1)), times, reverse, &mut take);
    assert!(all.unwrap());
    visited_times
}

/// Puts, deletes, commits, evicts and reads the windows of four keys.
#[test]
fn group_reads_match_model_with_any_budget() {
    let row = |group: u8, time: u64| [&[0; 7][..], &[group], &time.to_be_bytes(), &[0; 4]].concat();
    let suffix = |time: u64| Suffix::from_time(time.cast_signed());
    for budget_rows in [0, 12, 1_000] {
        let mut database = CountingDatabase::new();
        let mut table = Table::new(0, false, 12, budget_rows * row_bytes(&row(0, 0), Some(b"v")));
        let mut model = BTreeMap::new();
        let mut rng = Rng(1);
        let mut nonempty_reads = 0;
        for step in 0..20_000_u64 {
            let random = rng.bits();
            let (group, time) = ((random >> 60) as u8 % 4, step / 50 + (random >> 40) % 10);
            let key = row(group, time);
            match (random >> 33) % 16 {
                0..6 => {
                    table.put(&key, Some(&time.to_be_bytes()), -1);
                    model.insert(key, time);
                }
                6..8 => {
                    table.put(&key, None, -1);
                    model.remove(&key);
                }
                8 => commit(&mut table, &mut database),
                9 if step % 97 == 0 => {
                    let end = row(group, time.saturating_sub(40));
                    database
                        .apply(&mut |batch| {
                            batch.delete_below(0, &end);
                            table.write(batch, Some(&end));
                            Ok(())
                        })
                        .unwrap();
                    table.committed(Some(&end));
                    model = model.split_off(&end);
                }
                10 => drop(table.get(&database, &key, &mut Vec::new()).unwrap()),
                _ => {
                    let (lo, reverse) = (time.saturating_sub((random >> 20) % 30), random & 1 == 0);
                    let times = (suffix(lo), suffix(time));
                    let found = table
                        .rows_of_key(&database, &row(group, 0)[..8], &times, suffix(u64::MAX), reverse)
                        .unwrap()
                        .unwrap();
                    let mut expected: Vec<_> = model.range(row(group, lo)..=key).collect();
                    if reverse {
                        expected.reverse();
                    }
                    assert!(
                        found
                            .iter()
                            .map(|row| &*row.key)
                            .eq(expected.iter().map(|(key, _)| &key[..]))
                    );
                    let max_count = 1 + (random >> 25) as usize % 12;
                    let visited_times =
                        visited_times(&mut table, &database, &row(group, 0)[..8], &times, reverse, max_count);
                    assert!(
                        visited_times
                            .iter()
                            .eq(expected.iter().map(|(_, time)| *time).take(max_count))
                    );
                    nonempty_reads += usize::from(!found.is_empty());
                }
            }
        }
        assert!(nonempty_reads > 2_000, "{nonempty_reads} reads that tell something");
    }
}

/// Writes, deletes and emits the windows of many keys in time order.
#[test]
fn time_index_matches_scan_and_scans_each_segment_once() {
    let row = |key: u64, time: u64| {
        let segment = time / 100;
        [
            &segment.to_be_bytes()[..],
            &key.to_be_bytes()[..2 + key as usize % 7],
            &time.to_be_bytes(),
            &[0; 4],
        ]
        .concat()
    };
    for budget_rows in [2, 20, 10_000] {
        let mut database = CountingDatabase::new();
        let mut table = Table::new(0, false, 12, budget_rows * row_bytes(&row(0, 0), Some(b"v")));
        let (mut model, mut rng, mut returned_rows) = (BTreeMap::new(), Rng(1), 0);
        let mut emitted = 0;
        for step in 0..20_000_u64 {
            let random = rng.bits();
            let (key, time) = ((random >> 40) % 20, step / 20 + (random >> 50) % 30);
            let row_key = row(key, time);
            match (random >> 33) % 16 {
                0..10 => {
                    table.put(&row_key, Some(&time.to_be_bytes()), -1);
                    model.insert((time, row_key), ());
                }
                10..14 => {
                    table.put(&row_key, None, -1);
                    model.remove(&(time, row_key));
                }
                14 => commit(&mut table, &mut database),
                _ => {
                    let to = (step / 20).saturating_sub((random >> 20) % 3);
                    let (mut position, mut found) = (TimePosition::before(emitted as i64), Vec::new());
                    for segment in emitted / 100..=to / 100 {
                        let segment = (segment as i64, Ties::ByKey);
                        while (table.rows_by_time(&database, segment, (&mut position, to as i64), &mut found)).unwrap()
                        {
                        }
                    }
                    let found: Vec<Vec<u8>> = found.iter().map(|row| row.key.to_vec()).collect();
                    let mut expected = Vec::from_iter(model.keys().filter(|(time, _)| (emitted..=to).contains(time)));
                    expected.sort_by_key(|(time, key)| (time, &key[..key.len() - 12]));
                    let expected = Vec::from_iter(expected.into_iter().map(|(_, key)| key.clone()));
                    assert_eq!(found, expected, "step {step}");
                    returned_rows += found.len();
                    emitted = emitted.max(to + 1);
                }
            }
        }
        assert!(returned_rows > 3_000, "{returned_rows} rows");
        if budget_rows > 20 {
            assert!(database.pages.get() <= 5 * 11, "{} pages", database.pages.get());
        }
    }
}

#[test]
fn former_keys_of_a_cached_session_take_no_memory_after_a_commit() {
    let (mut database, mut table) = (CountingDatabase::new(), Table::new(0, false, 4, 1 << 20));
    let context = crate::RecordContext::new("in".into(), 0, 0, 0);
    for end in 1..=100 {
        table.put_pending(&database, &key(end - 1), None, -1, &context).unwrap();
        table
            .put_pending(&database, &key(end), Some(b"v"), -1, &context)
            .unwrap();
    }
    for position in table.pending_order() {
        table.take_pending(position).unwrap();
    }
    commit(&mut table, &mut database);
    assert_eq!(table.bytes, row_bytes(&key(100), Some(b"v")));
    assert_eq!(table.page(&database, ALL, false, 1_000).unwrap().len(), 1);
}
