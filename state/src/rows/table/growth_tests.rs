//! Tests that the work of a read from a `Table` does not grow with the rows that it does not return.

use super::tests::{ALL, commit, key};
use super::*;
use crate::database::counting::CountingDatabase;
use crate::rows::time_ordered::TimeOrderedRows;
use crate::test_random::Rng;

/// Returns a window of the first segment. The order of the keys is unrelated to that of the times.
fn window(time: u32) -> Vec<u8> {
    let (record_key, start) = (key(time.wrapping_mul(0x9e37_79b9)), u64::from(time).to_be_bytes());
    [&[0; 8][..], &record_key, &start, &[0; 4]].concat()
}

fn closed(table: &mut Table, database: &dyn Database, (from, to): (i64, i64)) -> usize {
    let (mut position, mut found) = (TimePosition::before(from), Vec::new());
    while (table.rows_by_time(database, (0, Ties::ByKey), (&mut position, to), &mut found)).unwrap() {}
    found.len()
}

#[test]
fn closing_windows_scans_a_segment_a_few_times_however_small_the_cache_is() {
    const WINDOWS: u32 = 40_000;
    let (mut database, mut table) = (CountingDatabase::new(), Table::new(0, false, 12, 1 << 10));
    (0..WINDOWS).for_each(|time| table.put(&window(time), Some(b"v"), -1));
    commit(&mut table, &mut database);
    let pages_per_scan = WINDOWS as usize / 1_024 + 4;
    for from in (0..WINDOWS.into()).step_by(100) {
        commit(&mut table, &mut database);
        assert_eq!(closed(&mut table, &database, (from, from + 99)), 100);
        assert!(table.by_time.as_ref().unwrap().bytes() <= 4 * WINDOWS as usize);
        let scans = database.pages.get() / pages_per_scan;
        assert!(scans <= 18, "{scans} scans up to window {from}");
    }
}

/// Deletes the first row, as a queue does, and returns its key.
fn pop(table: &mut dyn HeldRows, database: &dyn Database) -> Vec<u8> {
    let first = table.page(database, ALL, false, 16).unwrap()[0].key.to_vec();
    table.put(&first, None, -1);
    first
}

#[test]
fn draining_committed_rows_does_not_read_the_deleted_ones_again() {
    let (mut database, mut table) = (CountingDatabase::new(), Table::new(0, false, 0, 1 << 20));
    (0..2_000).for_each(|n| table.put(&key(n), Some(b"v"), -1));
    commit(&mut table, &mut database);
    (0..2_000).for_each(|n| assert_eq!(pop(&mut table, &database), key(n)));
    assert!(database.pages.get() <= 4 * 2_000, "{} pages", database.pages.get());
}

/// Every scan of this database seems to step over many tombstones, so ranges become known, merge and are evicted.
#[test]
fn scans_of_known_ranges_match_a_model_within_their_budget() {
    for budget in [8 << 10, 1 << 20] {
        check_against_model(Table::new(0, false, 0, budget));
        check_against_model(TimeOrderedRows::new(0, budget));
    }
}

fn check_against_model(mut table: impl HeldRows + Scanned) {
    let (mut database, budget) = (CountingDatabase::new(), table.row_cache_bytes());
    let (mut model, mut committed, mut rng) = (BTreeMap::new(), BTreeMap::new(), Rng(3));
    database.tombstones_per_page = 100;
    let mut known_reads = 0;
    for step in 0..30_000_u32 {
        let [row, other] = [(); 2].map(|()| key(rng.below(300) as u32)[2..3 + rng.below(2) as usize].to_vec());
        match rng.below(100) {
            0..25 => {
                table.put(&row, Some(&key(step)), -1);
                model.insert(row, key(step).to_vec());
            }
            25..70 => {
                table.put(&row, None, -1);
                model.remove(&row);
            }
            70..73 => {
                commit(&mut table, &mut database);
                committed.clone_from(&model);
            }
            73 if step % 4 == 0 => {
                table.reset();
                model.clone_from(&committed);
            }
            _ => {
                let range = [row, other].map(|key| match rng.below(20) {
                    0 => Bound::Unbounded,
                    1..10 => Bound::Included(key),
                    _ => Bound::Excluded(key),
                });
                known_reads += usize::from(!table.known_ranges().is_empty());
                let (reverse, max_rows) = (rng.below(2) == 0, 1 + rng.below(8) as usize);
                assert_scan(&mut table, &database, range, (reverse, max_rows), &model);
            }
        }
        assert!(table.known_ranges().bytes() <= budget / 8);
    }
    assert!(known_reads > 2_000, "{known_reads} reads");
}

/// Checks the first pages of a scan.
fn assert_scan(
    table: &mut dyn HeldRows,
    database: &dyn Database,
    mut bounds: [Bound<Vec<u8>>; 2],
    (reverse, max_rows): (bool, usize),
    model: &BTreeMap<Vec<u8>, Vec<u8>>,
) {
    let all = (bounds[0].clone(), bounds[1].clone());
    let expected = model
        .iter()
        .filter(|(key, _)| std::ops::RangeBounds::contains(&all, *key));
    let mut expected = crate::database::directed(expected, reverse);
    for _ in 0..3 {
        let [lo, hi] = bounds.each_ref().map(|bound| bound.as_ref().map(Vec::as_slice));
        let page = table.page(database, (lo, hi), reverse, max_rows).unwrap();
        let Some(last) = page.last() else {
            return assert_eq!(expected.next(), None);
        };
        for row in &page {
            assert_eq!(expected.next(), Some((&row.key.to_vec(), &row.value.to_vec())));
        }
        bounds[usize::from(reverse)] = Bound::Excluded(last.key.to_vec());
    }
}

#[cfg(feature = "rocksdb")]
mod on_disk {
    use super::*;
    use crate::database::rocksdb::{Budget, RocksDatabase};
    use crate::{StoreBackend, StoreKind, StoreSpec};

    /// Returns how many tombstones RocksDB steps over during `work`, after the rows `0..deleted` were deleted. It is the
    /// higher count of the two structures that hold rows which can be deleted.
    fn skipped_after(deleted: u32, work: impl Fn(&mut dyn HeldRows, &mut RocksDatabase)) -> u64 {
        let (mut table, mut ordered) = (Table::new(0, false, 0, 1 << 20), TimeOrderedRows::new(0, 1 << 16));
        let skipped_by = |table: &mut dyn HeldRows| {
            let (dir, budget) = (tempfile::tempdir().unwrap(), Budget::new(64 << 20));
            let spec = StoreSpec::logged("rows", StoreKind::Raw, StoreBackend::Persistent);
            let mut database = RocksDatabase::open(dir.path(), &[spec], &budget).unwrap();
            for value in [Some(&b"v"[..]), None] {
                (0..deleted).for_each(|n| table.put(&key(n), value, -1));
                commit(table, &mut database);
            }
            // Evict all rows, as a larger store would.
            table.put(&key(u32::MAX), Some(&[0; 1 << 17]), -1);
            commit(table, &mut database);
            table
                .page(&database, (Bound::Included(&key(u32::MAX)), Bound::Unbounded), false, 1)
                .unwrap();
            table.put(&key(u32::MAX), None, -1);
            let before = database.skipped_tombstones();
            work(table, &mut database);
            database.skipped_tombstones() - before
        };
        skipped_by(&mut table).max(skipped_by(&mut ordered))
    }

    #[test]
    fn a_queue_does_not_step_over_its_history() {
        let skipped = skipped_after(0, |table, database| {
            for n in 0..5_000 {
                table.put(&key(n), Some(b"v"), -1);
                if let Some(oldest) = n.checked_sub(100) {
                    assert_eq!(pop(table, database), key(oldest));
                }
                if n % 50 == 0 {
                    commit(table, database);
                }
            }
        });
        assert!(skipped <= 64 * 5_000, "{skipped} tombstones");
    }

    #[test]
    fn a_cleared_range_is_stepped_over_once() {
        for reverse in [false, true] {
            let skipped = skipped_after(10_000, |table, database| {
                for n in 0..100 {
                    assert!(table.page(database, ALL, reverse, 16).unwrap().is_empty());
                    for value in [Some(&b"v"[..]), None] {
                        table.put(&key(n * 97), value, -1);
                        commit(table, database);
                        let rows = table.page(database, ALL, reverse, 16).unwrap();
                        assert_eq!(rows.len(), usize::from(value.is_some()));
                    }
                }
            });
            assert!((9_000..=20_000).contains(&skipped), "{skipped} tombstones");
        }
    }
}
