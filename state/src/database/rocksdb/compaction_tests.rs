//! Checks that the compaction of a store follows its reads and writes.
use std::time::{Duration, Instant};

use super::*;
use crate::{StoreBackend, StoreKind};

const ROWS: u32 = 1_000;

fn write(database: &mut RocksDatabase, rows: u32, value: u8) {
    let fill = &mut |batch: &mut dyn BatchWriter| {
        (0..rows).for_each(|n| batch.put(0, &n.to_be_bytes(), &[], &[value]));
        Ok(())
    };
    database.apply(fill).unwrap();
}

fn read(database: &RocksDatabase, times: u32, expected: u8) {
    let mut value = Vec::new();
    for n in 0..times * ROWS {
        database.get(0, &(n % ROWS).to_be_bytes(), &mut value).unwrap();
        assert_eq!(value, [expected]);
    }
}

/// Returns the number of files once no compaction is due.
fn files(database: &RocksDatabase) -> usize {
    let (start, is_set) = (Instant::now(), |name| database.property(0, name).unwrap() > 0);
    while is_set("rocksdb.compaction-pending") || is_set("rocksdb.num-running-compactions") {
        assert!(start.elapsed().as_secs() < 120, "the compaction has not ended");
        std::thread::sleep(Duration::from_millis(5));
    }
    let files = database.database.live_files().unwrap();
    files
        .iter()
        .filter(|file| file.column_family_name == database.families[0])
        .count()
}

#[test]
fn store_has_few_sorted_runs_only_while_it_is_mostly_read() {
    let directory = tempfile::tempdir().unwrap();
    let kind = StoreKind::KeyValue { timestamped: false };
    let specs = [StoreSpec::logged("table", kind, StoreBackend::Persistent)];
    let mut database = RocksDatabase::open(directory.path(), &specs, &Budget::new(64 << 20)).unwrap();
    for earlier_files in [0, 1] {
        for value in 0..6 {
            (0..20).for_each(|_| write(&mut database, ROWS, value));
            read(&database, 20, value);
            write(&mut database, 10 * ROWS, value);
            database.database.flush_cf(database.family(0).unwrap()).unwrap();
        }
        assert_eq!(files(&database), earlier_files + 6);
        read(&database, 20, 5);
        write(&mut database, 0, 0);
        assert_eq!(files(&database), 1);
        read(&database, 1, 5);
    }
}
