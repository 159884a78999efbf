//! Compares an append-only store with a sorted map, the *model*. `mod.rs` explains runs, chunks and the log.
use std::collections::BTreeMap;

use super::committing::MAX_LOG_ONLY_RUNS;
use super::*;
use crate::database::counting::CountingDatabase;
use crate::database::{BatchWriter, Checkpoint};
use crate::format::keys::Suffix;
use crate::rows::segments::Segments;
use crate::test_random::Rng;
use crate::{StoreBackend, StoreKind, StoreSpec};

struct Fixture {
    rows: AppendOnlyRows,
    database: CountingDatabase,
    segments: Segments,
    spec: StoreSpec,
    model: BTreeMap<Vec<u8>, Vec<u8>>,
    committed: BTreeMap<Vec<u8>, Vec<u8>>,
    max_timestamp_ms: i64,
}

fn spec(interval_ms: i64, logging: bool) -> StoreSpec {
    StoreSpec {
        name: "rows".into(),
        kind: StoreKind::Window {
            timestamped: false,
            window_size_ms: 10,
            retention_ms: 3 * interval_ms,
            segment_interval_ms: interval_ms,
            retain_duplicates: true,
        },
        backend: StoreBackend::InMemory,
        caching: false,
        logging,
        logged_headers: crate::LoggedHeaders::Never,
    }
}

impl Fixture {
    fn new(spec: &StoreSpec, clean_budget_bytes: usize) -> Self {
        Self {
            rows: AppendOnlyRows::new(spec, 0, clean_budget_bytes).unwrap(),
            database: CountingDatabase::new(),
            segments: Segments::of(&spec.kind).unwrap(),
            spec: spec.clone(),
            model: BTreeMap::new(),
            committed: BTreeMap::new(),
            max_timestamp_ms: -1,
        }
    }

    fn put(&mut self, key: &str, time: i64, number: u32, value: &str) {
        self.max_timestamp_ms = self.max_timestamp_ms.max(time);
        let suffix = TimeAndSequence::new(time.cast_unsigned(), number);
        let row = row_key(&self.segments.row_key(key.as_bytes(), time), suffix);
        self.rows.open(&self.database).unwrap();
        self.rows.put(&row, value.as_bytes());
        self.model.insert(row, value.into());
    }

    fn commit(&mut self) {
        let expired = self.segments.first_live_segment(self.max_timestamp_ms).to_be_bytes();
        let (rows, max_timestamp_ms) = (&mut self.rows, self.max_timestamp_ms);
        let mut fill = |batch: &mut dyn BatchWriter| {
            batch.delete_below(0, &expired);
            rows.write(batch, Some(&expired));
            batch.set_checkpoint(
                0,
                Checkpoint {
                    offset: None,
                    max_timestamp_ms,
                },
            );
            Ok(())
        };
        self.database.apply(&mut fill).unwrap();
        self.rows.committed();
        let readable_from = self.segments.readable_from(self.max_timestamp_ms);
        self.model.retain(|row, _| time_of(row) >= readable_from);
        self.committed = self.model.clone();
        assert!(!self.rows.is_dirty() && self.rows.dirty_bytes() == 0);
        let memory_bytes: usize = self.rows.runs.iter().map(Run::memory_bytes).sum();
        assert!(memory_bytes <= self.rows.clean_budget_bytes);
        assert!(self.rows.evicted.memory_bytes() <= self.rows.clean_budget_bytes / 2);
        let rows = unpacked(&self.spec, self.raw_rows()).unwrap().into_iter();
        let rows = rows.map(|(key, value)| (key.to_vec(), value.to_vec()));
        let readable = rows.filter(|(row, _)| time_of(row) >= readable_from);
        assert!(readable.eq(self.model.clone()));
    }

    /// Returns the raw contents of the database: rows, chunks and log pieces.
    fn raw_rows(&self) -> Vec<RawRow> {
        let everything = (Bound::Unbounded, Bound::Unbounded);
        self.database.page(0, everything, false, usize::MAX).unwrap()
    }

    fn discard(&mut self) {
        self.rows.reset();
        self.model = self.committed.clone();
        self.max_timestamp_ms = self.database.checkpoint(0).max_timestamp_ms;
    }

    fn check_key(&mut self, key: &str, from: i64, to: i64, reverse: bool) {
        for segment in self.segments.id(from)..=self.segments.id(to) {
            let prefix = [&segment.to_be_bytes()[..], key.as_bytes()].concat();
            let times = (Suffix::from_time(from), Suffix::to_time(to));
            let found = self
                .rows
                .rows_of_key(&self.database, (segment, key.as_bytes()), &times, reverse)
                .unwrap();
            let range = row_key(&prefix, times.0.into())..=row_key(&prefix, times.1.into());
            let rows = self
                .model
                .range(range)
                .filter(|(row, _)| row.len() == prefix.len() + SUFFIX_BYTES);
            let mut expected: Vec<_> = rows.map(|(row, value)| (row.clone(), value.clone())).collect();
            if reverse {
                expected.reverse();
            }
            let found = found
                .unwrap()
                .into_iter()
                .map(|row| (row.key.to_vec(), row.value.to_vec()));
            assert_eq!(found.collect::<Vec<_>>(), expected, "{key}, {from}..={to}");
        }
    }

    /// Checks a scan between two keys, or a full scan for `None`.
    fn check_scan(&mut self, reverse: bool, between: Option<[Vec<u8>; 2]>) {
        let [mut lo, mut hi] = between.map_or([Bound::Unbounded, Bound::Unbounded], |keys| keys.map(Bound::Included));
        // Expired rows may be visible until they are deleted.
        let readable_from = self.readable_from();
        let expected = self.model.range((lo.clone(), hi.clone()));
        let expected = expected.filter(|(row, _)| time_of(row) >= readable_from);
        let expected: Vec<_> = expected.map(|(key, value)| (key.clone(), value.clone())).collect();
        let mut found = Vec::new();
        loop {
            let range = (lo.as_ref().map(Vec::as_slice), hi.as_ref().map(Vec::as_slice));
            let page = self.rows.page(&self.database, range, reverse, 3).unwrap();
            let Some(last) = page.last() else { break };
            let passed = Bound::Excluded(last.key.to_vec());
            if reverse {
                hi = passed;
            } else {
                lo = passed;
            }
            found.extend(page.into_iter().map(|row| (row.key.to_vec(), row.value.to_vec())));
        }
        if reverse {
            found.reverse();
        }
        found.retain(|(row, _)| time_of(row) >= readable_from);
        assert!(found == expected);
    }

    fn restart(&mut self) {
        self.discard();
        self.rows = AppendOnlyRows::new(&self.spec, 0, self.rows.clean_budget_bytes).unwrap();
    }

    /// Reads the rows of a key in `from..=to`. Returns `(database pages read, rows found)`.
    fn read_key(&mut self, key: &str, from: i64, to: i64) -> (usize, usize) {
        let before = self.database.pages.get();
        let times = (Suffix::from_time(from), Suffix::to_time(to));
        let group = (self.segments.id(from), key.as_bytes());
        let found = self.rows.rows_of_key(&self.database, group, &times, false).unwrap();
        (self.database.pages.get() - before, found.unwrap().len())
    }

    fn readable_from(&self) -> i64 {
        self.segments.readable_from(self.max_timestamp_ms).max(0)
    }

    fn check_row(&mut self, row: &[u8]) {
        let mut value = Vec::new();
        let found = self.rows.get(&self.database, row, &mut value).unwrap();
        if time_of(row) >= self.readable_from() {
            assert_eq!(found.then_some(&value), self.model.get(row), "{row:?}");
        }
    }

    /// Returns the key of a random existing row. Usually the key is then truncated, or one of its bytes is changed.
    fn random_row_key(&self, rng: &mut Rng) -> Vec<u8> {
        let rows = self.model.len().max(1) as u64;
        let row = self.model.keys().nth(usize::try_from(rng.below(rows)).unwrap());
        let mut row = row.cloned().unwrap_or_default();
        let at = usize::try_from(rng.below(row.len().max(1) as u64)).unwrap();
        match (rng.below(4), row.get_mut(at)) {
            (0, Some(byte)) => *byte = byte.wrapping_add(1),
            (1, Some(byte)) => *byte = byte.wrapping_sub(1),
            (2, _) => row.truncate(at),
            _ => {}
        }
        row
    }
}

fn time_of(row: &[u8]) -> i64 {
    row.last_chunk::<SUFFIX_BYTES>()
        .map_or(0, |end| TimeAndSequence::of(end).time_ms())
}

/// Keys that are prefixes of each other, a key that looks like a timestamp, and a key too long to be stored inline.
const KEYS: [&str; 8] = [
    "a",
    "ab",
    "a\0",
    "a\0\0\0",
    "",
    "\0\0\0\0\0\0\x02",
    "b",
    "a key that is too long to lie inside of what holds it",
];

/// The number of random steps. `cargo xtask test --quick` builds without RocksDB and runs fewer.
const STEPS: u32 = if cfg!(feature = "rocksdb") { 3_000 } else { 1_000 };

fn run_random_steps(spec: &StoreSpec, seed: u64, budget: usize) -> Fixture {
    let (mut fixture, mut rng, mut now) = (Fixture::new(spec, budget), Rng(seed), 0);
    for step in 0..STEPS {
        now += i64::try_from(rng.below(5)).unwrap();
        let key = KEYS[rng.below(KEYS.len() as u64) as usize];
        let late = i64::try_from(rng.below(60)).unwrap();
        let time = (now - late).max(0);
        match rng.below(20) {
            0 => fixture.commit(),
            1 if rng.below(4) == 0 => fixture.discard(),
            1 if rng.below(4) == 0 => fixture.restart(),
            1 => {
                let row = fixture.random_row_key(&mut rng);
                fixture.check_row(&row);
            }
            2 if rng.below(2) == 0 => fixture.check_scan(rng.below(2) == 0, None),
            2 => {
                let mut rows = [fixture.random_row_key(&mut rng), fixture.random_row_key(&mut rng)];
                rows.sort();
                fixture.check_scan(rng.below(2) == 0, Some(rows));
            }
            3..=8 => fixture.check_key(key, time, time + 30, rng.below(2) == 0),
            // Sequence numbers repeat only without a changelog.
            9 if !spec.logging => fixture.put(key, time, 7, "number seven, which comes again"),
            _ => fixture.put(key, time, 10 + step, &step.to_string().repeat(rng.below(12) as usize)),
        }
    }
    fixture.commit();
    fixture.check_scan(false, None);
    fixture
}

/// Each case is a seed, a memory budget and a segment interval in milliseconds.
fn assert_reads_match_with_logging(cases: &[(u64, usize, i64)]) {
    for &(seed, budget, interval_ms) in cases {
        let fixture = run_random_steps(&spec(interval_ms, true), seed, budget);
        // With short segments, the database also holds expired rows.
        assert!(interval_ms < 100_000 || fixture.raw_rows().len() < fixture.model.len() * 9 / 10);
    }
}

fn assert_reads_match_without_logging(seed: u64, budget: usize) {
    let fixture = run_random_steps(&spec(1_000, false), seed, budget);
    let written = fixture.raw_rows();
    let mut stored = written
        .iter()
        .filter(|(key, _)| log::parse_key(key).is_none())
        .peekable();
    assert!(stored.peek().is_some());
    assert!(stored.all(|(key, _)| is_valid_row_key(key)), "a row for each");
}

#[test]
fn reads_match_sorted_map_across_commits_and_discards() {
    assert_reads_match_with_logging(&[(2, 2_000, 100), (6, 40_000, 100_000)]);
    assert_reads_match_without_logging(7, 0);
}

/// Writes one 100-byte row per millisecond, and commits every 50 rows.
fn fill(fixture: &mut Fixture, from: i64, to: i64) {
    for time in from..to {
        fixture.put(&format!("key {}", time % 500), time, time as u32, &"v".repeat(100));
        if time % 50 == 49 {
            fixture.commit();
        }
    }
}

#[test]
fn short_lived_rows_stay_in_the_log() {
    // The memory budget is large enough for all unexpired rows, so no run is evicted.
    let mut fixture = Fixture::new(&spec(100, true), 1 << 20);
    fill(&mut fixture, 0, 5_000);
    let written = fixture.raw_rows();
    assert!(written.iter().all(|(key, _)| log::parse_key(key).is_some()));
    let bytes: usize = written.iter().map(|(_, piece)| piece.len()).sum();
    // The log holds the rows of the last 300 ms, which is the retention, plus overhead.
    assert!((300 * 100..2_000 * 200).contains(&bytes), "{bytes}");
    assert_eq!(fixture.read_key("key 499", 4_900, 4_999), (0, 1));
    assert_eq!(fixture.read_key("key 400", 4_901, 4_999), (0, 0));
    fixture.restart();
    assert_eq!(fixture.read_key("key 499", 4_900, 4_999).1, 1, "the log has them");
}

#[test]
fn evicted_runs_are_fetched_and_stored_by_key_when_read() {
    let mut fixture = Fixture::new(&spec(10_000, true), 64 << 10);
    fill(&mut fixture, 0, 1_000);
    let in_log_only = |fixture: &Fixture| fixture.rows.runs.iter().filter(|run| run.rows.is_none()).count();
    let log_only_runs = in_log_only(&fixture);
    assert!(log_only_runs > 4);
    assert_eq!(fixture.read_key("other", 0, 999), (0, 0));
    assert_eq!(
        fixture.read_key("key 7", 700, 999),
        (0, 0),
        "the key has no evicted row in this range"
    );
    assert_eq!(fixture.read_key("key 7", 0, 30), (1, 1));
    assert_eq!(fixture.read_key("key 8", 0, 30), (0, 1), "loaded with key 7");
    assert_eq!(in_log_only(&fixture), log_only_runs - 1);
    fixture.commit();
    assert!(fixture.raw_rows().iter().any(|(key, _)| log::parse_key(key).is_none()));
    assert_eq!(fixture.read_key("key 7", 0, 30), (1, 1), "from its place");
    fill(&mut fixture, 1_000, 6_000);
    assert_eq!(in_log_only(&fixture), MAX_LOG_ONLY_RUNS);
    assert_eq!(fixture.read_key("key 7", 0, 6_000).1, 12);
}

#[test]
fn small_database_is_cached_on_opening() {
    for (budget, pages) in [(1 << 20, 0), (64 << 10, 1)] {
        let mut fixture = Fixture::new(&spec(100_000, true), 0);
        fill(&mut fixture, 0, 1_000);
        (0..1_000).for_each(|n| _ = fixture.read_key(&format!("key {}", n % 500), 0, 999));
        fixture.commit();
        assert!(fixture.raw_rows().iter().all(|(key, _)| log::parse_key(key).is_none()));
        fixture.rows.set_clean_budget(budget);
        fixture.restart();
        let _opened = fixture.read_key("key 1", 0, 999);
        assert_eq!(fixture.read_key("key 7", 0, 999), (pages, 2));
        assert_eq!(fixture.read_key("key 7", 1_000, 1_100), (0, 0));
    }
}

mod extended {
    #[test]
    fn reads_match_sorted_map_with_other_budgets() {
        let cases = [
            (1, 0, 1_000),
            (3, 1 << 20, 1_000),
            (4, 2_000, 100_000),
            (5, 20_000, 1_000),
        ];
        super::assert_reads_match_with_logging(&cases);
        super::assert_reads_match_without_logging(8, 2_000);
    }
}
