//! Compares window and session reads with a sorted map, with and without prefix filters.
use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::test_random::Rng;
use crate::{StoreBackend, StoreKind};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

const SEGMENTS: [i64; 4] = [0, 1, 40_808, 40_809];
/// A time for each of `SEGMENTS`: zero, a time that is far too early for its segment, and two times in 2025.
const TIMES: [i64; 4] = [0, 100_000, 1_762_905_600_000, 1_762_948_800_000];

/// A window store and a session store, with key suffixes of 12 and 16 bytes.
fn specs() -> [StoreSpec; 2] {
    let window = StoreKind::Window {
        timestamped: true,
        window_size_ms: 10,
        retention_ms: 86_400_000,
        segment_interval_ms: 43_200_000,
        retain_duplicates: false,
    };
    let session = StoreKind::Session {
        retention_ms: 86_400_000,
        segment_interval_ms: 43_200_000,
    };
    [("windows", window), ("sessions", session)]
        .map(|(name, kind)| StoreSpec::logged(name, kind, StoreBackend::Persistent))
}

impl Rng {
    fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    /// A value that cannot be compressed.
    fn value(&mut self, bytes: usize) -> Vec<u8> {
        (0..bytes).map(|_| self.below(256) as u8).collect()
    }
}

/// Keys that are prefixes of others, keys that look like timestamps, and integers of several lengths.
fn keys() -> Vec<Vec<u8>> {
    let mut keys: Vec<Vec<u8>> = ["", "a", "ab", "\0", "\0\0\u{1}", "a\0\0\0", "a\0\0\u{1}"]
        .map(|key| key.as_bytes().to_vec())
        .to_vec();
    for time in TIMES {
        // Rows of these keys sort between those of "" and "a".
        keys.push((time + 15).to_be_bytes().to_vec());
        keys.push([b"a", &(time + 15).to_be_bytes()[..]].concat());
        keys.push([b"a", &(time + 25).to_be_bytes()[..], b"more"].concat());
    }
    keys.extend([1_i64, 300, 70_000].map(|n| n.to_be_bytes().to_vec()));
    keys.extend([1_i32, 300, 70_000].map(|n| n.to_be_bytes().to_vec()));
    keys
}

fn group(segment: usize, key: &[u8]) -> Vec<u8> {
    [&SEGMENTS[segment].to_be_bytes()[..], key].concat()
}

fn row_key(family: usize, group: &[u8], time: i64) -> Vec<u8> {
    let sequence_or_start = if family == 0 {
        vec![0; 4]
    } else {
        time.to_be_bytes().to_vec()
    };
    [group, &time.to_be_bytes(), &sequence_or_start].concat()
}

/// A database, and for each store a sorted map of the rows that it should contain.
struct Fixture {
    database: Option<RocksDatabase>,
    models: [Model; 2],
    budget: Budget,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let mut fixture = Self {
            database: None,
            models: Default::default(),
            budget: Budget::new(8 << 20),
            dir: tempfile::tempdir().unwrap(),
        };
        fixture.open(true);
        fixture
    }

    /// Without `prefix_filters`, opens the database as earlier versions did, without prefix filters.
    fn open(&mut self, prefix_filters: bool) {
        self.database = None;
        let mut database = RocksDatabase::open(self.dir.path(), &specs(), &self.budget).unwrap();
        if !prefix_filters {
            let (families, checkpoints) = (database.families.clone(), database.checkpoints.clone());
            drop(database);
            let names = DB::list_cf(&Options::default(), self.dir.path()).unwrap();
            let options = || self.budget.family_options(false);
            let names = names
                .into_iter()
                .map(|name| ColumnFamilyDescriptor::new(name, options()));
            let opened = DB::open_cf_descriptors(&self.budget.database_options(), self.dir.path(), names);
            database = RocksDatabase {
                database: Arc::new(opened.unwrap()),
                path: self.dir.path().to_owned(),
                family_options: families.iter().map(|_| options()).collect(),
                families,
                checkpoints,
                account: None,
                indexes: self.budget.index_share(&[]),
                checksum: manifest::Checksum::default(),
                poisoned: false,
                last_batch_bytes: 0,
            };
        }
        for family in 0..2 {
            // Creates many small SST files per level.
            let small = [("target_file_size_base", "2048"), ("max_compaction_bytes", "4096")];
            let handle = database.family(family).unwrap();
            database.database.set_options_cf(handle, &small).unwrap();
        }
        self.database = Some(database);
    }

    fn database(&self) -> &RocksDatabase {
        self.database.as_ref().unwrap()
    }

    fn put(&mut self, rng: &mut Rng, rows: usize) {
        let keys = keys();
        let (models, database) = (&mut self.models, self.database.as_mut().unwrap());
        let fill = &mut |batch: &mut dyn BatchWriter| {
            for _ in 0..rows {
                let (family, segment) = (rng.index(2), rng.index(SEGMENTS.len()));
                let time = TIMES[segment] + rng.index(40) as i64;
                let key = row_key(family, &group(segment, &keys[rng.index(keys.len())]), time);
                if rng.index(8) == 0 {
                    batch.delete(family, &key);
                    models[family].remove(&key);
                } else {
                    let bytes = rng.index(300);
                    let value = rng.value(bytes);
                    batch.put(family, &key, &[], &value);
                    models[family].insert(key, value);
                }
            }
            Ok(())
        };
        database.apply(fill).unwrap();
    }

    /// Like `put`, but ingests the rows as a file.
    fn load(&mut self, rng: &mut Rng, rows: usize) {
        let keys = keys();
        for family in 0..2 {
            let mut changes = BTreeMap::new();
            for _ in 0..rows {
                let segment = rng.index(SEGMENTS.len());
                let time = TIMES[segment] + rng.index(40) as i64;
                let key = row_key(family, &group(segment, &keys[rng.index(keys.len())]), time);
                changes.insert(key, (rng.index(8) > 0).then(|| rng.value(40)));
            }
            let rows = &mut changes.iter().map(|(key, value)| (&key[..], value.as_deref()));
            let offset = rows.size_hint().0 as i64;
            let checkpoint = Checkpoint::at(offset, -1);
            let database = self.database.as_mut().unwrap();
            database
                .load(
                    family,
                    &mut |sink| rows.try_for_each(|(key, value)| sink(key, value)),
                    MIN_INGEST_BYTES,
                    checkpoint,
                )
                .unwrap();
            assert_eq!(database.checkpoint(family), checkpoint);
            for (key, value) in changes {
                match value {
                    Some(value) => self.models[family].insert(key, value),
                    None => self.models[family].remove(&key),
                };
            }
        }
    }

    fn expire(&mut self, segment: i64) {
        let end = segment.to_be_bytes();
        let fill = &mut |batch: &mut dyn BatchWriter| {
            (0..2).for_each(|family| batch.delete_below(family, &end));
            Ok(())
        };
        self.database.as_mut().unwrap().apply(fill).unwrap();
        self.models = std::mem::take(&mut self.models).map(|mut rows| rows.split_off(&end[..]));
    }

    fn flush(&self, compact: bool) {
        for family in 0..2 {
            let handle = self.database().family(family).unwrap();
            self.database().database.flush_cf(handle).unwrap();
            if compact {
                let all: Option<&[u8]> = None;
                self.database().database.compact_range_cf(handle, all, all);
            }
        }
    }

    /// Asserts that every read matches the model.
    fn check(&self) {
        for family in 0..2 {
            for (segment, first) in TIMES.into_iter().enumerate() {
                for key in keys() {
                    let group = group(segment, &key);
                    for (from, to) in [(0, 39), (10, 20), (30, 200)] {
                        let lo = row_key(family, &group, first + from);
                        let hi = row_key(family, &group, first + to);
                        self.check_range(family, (Bound::Included(&lo), Bound::Included(&hi)));
                    }
                    // A range that covers the whole segment.
                    let ends = [0, i64::MAX].map(|time| row_key(family, &group, time));
                    self.check_range(family, (Bound::Included(&ends[0]), Bound::Excluded(&ends[1])));
                    self.check_range(family, (Bound::Included(&ends[0]), Bound::Included(&ends[1])));
                    self.check_range(family, (Bound::Excluded(&group), Bound::Unbounded));
                }
            }
            self.check_range(family, (Bound::Unbounded, Bound::Unbounded));
        }
    }

    fn check_range(&self, family: usize, range: KeyRange<'_>) {
        let expected = self.models[family].range::<[u8], KeyRange<'_>>(range);
        let expected: Vec<(&[u8], &[u8])> = expected.map(|(key, value)| (&key[..], &value[..])).collect();
        for reverse in [false, true] {
            let mut found = self.database().page(family, range, reverse, usize::MAX).unwrap();
            if reverse {
                found.reverse();
            }
            let found: Vec<(&[u8], &[u8])> = found.iter().map(|(key, value)| (&**key, &**value)).collect();
            assert!(found == expected, "{range:?}, reverse: {reverse}");
        }
    }
}

#[test]
fn reads_match_sorted_map_across_sst_files() {
    for seed in 0..2 {
        let (mut fixture, mut rng) = (Fixture::new(), Rng(seed));
        for step in 0..12 {
            match rng.index(4) {
                0 => fixture.load(&mut rng, 80),
                _ => fixture.put(&mut rng, 150),
            }
            match rng.index(6) {
                0 => fixture.open(rng.index(2) == 0),
                1 | 2 => fixture.flush(false),
                3 | 4 => fixture.flush(true),
                _ => {}
            }
            if step == 8 {
                fixture.expire(SEGMENTS[1 + rng.index(3)]);
            }
            fixture.check();
        }
        // Mixes files with and without prefix filters.
        fixture.open(false);
        fixture.put(&mut rng, 300);
        fixture.flush(true);
        fixture.open(true);
        fixture.check();
        fixture.put(&mut rng, 30);
        fixture.flush(false);
        fixture.check();
        fixture.open(false);
        fixture.check();
    }
}

/// The scan for a key starts in an SST file that has no row of that key. The next file starts with a row of a longer
/// key, and the wanted row comes after it.
#[test]
fn row_after_longer_key_is_found_in_later_sst_file() {
    let (mut fixture, mut rng) = (Fixture::new(), Rng(7));
    let (time, segment) = (TIMES[2], group(2, b"a"));
    let longer = [&segment[..], &(time + 15).to_be_bytes()].concat();
    let mut keys: Vec<Vec<u8>> = (0..100).map(|n| row_key(0, &longer, time + n)).collect();
    keys.extend([row_key(0, b"before", time), row_key(0, &segment, time + 30)]);
    let fill = &mut |batch: &mut dyn BatchWriter| {
        keys.iter().for_each(|key| batch.put(0, key, &[], &rng.value(300)));
        Ok(())
    };
    // Write the rows twice, because compaction would move a single file without splitting it.
    for compact in [false, true] {
        fixture.database.as_mut().unwrap().apply(fill).unwrap();
        fixture.flush(compact);
    }
    let files = fixture.database().database.live_files().unwrap();
    let tables = files.iter().filter(|file| file.column_family_name == "store-windows");
    assert!(tables.count() > 3);
    let ends = [10, 39].map(|offset_ms| row_key(0, &segment, time + offset_ms));
    let range = (Bound::Included(&ends[0][..]), Bound::Included(&ends[1][..]));
    let found = fixture.database().page(0, range, false, usize::MAX).unwrap();
    assert_eq!(found.last().map(|(key, _)| &**key), keys.last().map(|key| &key[..]));
}

#[test]
fn wiped_family_keeps_prefix_filters() {
    let mut fixture = Fixture::new();
    let mut rng = Rng(5);
    fixture.put(&mut rng, 300);
    fixture.database.as_mut().unwrap().wipe(0).unwrap();
    fixture.models[0].clear();
    fixture.put(&mut rng, 300);
    fixture.flush(true);
    fixture.check();
}

#[test]
fn rows_with_the_same_head_are_contiguous() {
    let mut rows = BTreeSet::new();
    for segment in 0..SEGMENTS.len() {
        for key in keys() {
            for time in TIMES {
                rows.extend((0..40).map(|offset_ms| row_key(0, &group(segment, &key), time + offset_ms)));
            }
        }
    }
    let mut seen = BTreeSet::new();
    let mut last = None;
    for head in rows.iter().map(|row| heads::head(row)) {
        assert!(head == last || head.is_none() || seen.insert(head), "{head:?}");
        last = head;
    }
}

#[test]
fn a_backlog_of_compactions_is_reported_instead_of_blocking_writes() {
    let (mut fixture, mut rng) = (Fixture::new(), Rng(1));
    let set = |fixture: &Fixture, options: &[(&str, &str)]| {
        let database = fixture.database();
        let family = database.family(0).unwrap();
        database.database.set_options_cf(family, options).unwrap();
    };
    set(&fixture, &[("disable_auto_compactions", "true")]);
    let (mut files, value) = (0_u32, rng.value((1 << 20) + 1));
    while !fixture.database().is_behind() || files < 40 {
        let fill = &mut |batch: &mut dyn BatchWriter| {
            batch.put(0, &row_key(0, &group(0, b"key"), files.into()), &[], &value);
            Ok(())
        };
        fixture.database.as_mut().unwrap().apply(fill).unwrap();
        fixture.flush(false);
        files += 1;
        assert!(files <= 40, "no backlog is reported");
    }
    // RocksDB applies its write stall limits only while automatic compactions are enabled.
    set(&fixture, &[("disable_auto_compactions", "false")]);
    let database = &fixture.database().database;
    for stall in ["rocksdb.is-write-stopped", "rocksdb.actual-delayed-write-rate"] {
        assert_eq!(database.property_int_value(stall).unwrap(), Some(0), "{stall}");
    }
    fixture.flush(true);
    assert!(!fixture.database().is_behind());
}
