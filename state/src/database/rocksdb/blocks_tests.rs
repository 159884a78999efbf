//! Checks the layout of the files that RocksDB has written.
use super::{blocks::table_properties, *};
use crate::{StoreBackend, StoreKind};

/// The block cache gets 384 KiB of this, and the index of each file about 50 KiB.
const MEMORY_BYTES: usize = 1 << 20;
const ROWS_PER_FILE: usize = 200;
const VALUE: [u8; 1_000] = [7; 1_000];

fn open(dir: &tempfile::TempDir, budget: &Budget) -> RocksDatabase {
    let kind = StoreKind::KeyValue { timestamped: false };
    let specs = [StoreSpec::logged("rows", kind, StoreBackend::Persistent)];
    RocksDatabase::open(dir.path(), &specs, budget).unwrap()
}

fn key(row: usize) -> String {
    format!("{row:0250}")
}

/// Ingests or flushes one file, and returns whether its index is partitioned.
fn add_file(database: &mut RocksDatabase, file: usize, is_ingested: bool) -> bool {
    let partitions = |of: &RocksDatabase| table_properties(&of.database, of.family(0).unwrap(), ["# index partitions"]);
    let (before, rows) = (partitions(database), file * ROWS_PER_FILE..(file + 1) * ROWS_PER_FILE);
    let bytes = if is_ingested { MIN_INGEST_BYTES } else { 0 };
    let loaded = database.load(
        0,
        &mut |put| rows.clone().try_for_each(|row| put(key(row).as_bytes(), Some(&VALUE))),
        bytes,
        Checkpoint::default(),
    );
    loaded.unwrap();
    database.database.flush_cf(database.family(0).unwrap()).unwrap();
    database.apply(&mut |_| Ok(())).unwrap();
    partitions(database) > before
}

#[test]
fn new_files_are_partitioned_while_the_indexes_of_all_databases_exceed_half_of_the_cache() {
    for is_ingested in [false, true] {
        let (budget, dirs) = (
            Budget::new(MEMORY_BYTES),
            [(); 2].map(|()| tempfile::tempdir().unwrap()),
        );
        let (mut large, mut small) = (open(&dirs[0], &budget), open(&dirs[1], &budget));
        let layouts = Vec::from_iter((0..6).map(|file| add_file(&mut large, file, is_ingested)));
        assert_eq!(layouts, [false, false, false, false, true, true]);
        small.apply(&mut |_| Ok(())).unwrap();
        assert!(add_file(&mut small, 0, is_ingested));
        drop(large);
        small.apply(&mut |_| Ok(())).unwrap();
        assert!(!add_file(&mut small, 1, is_ingested));
        let (mut large, mut value) = (open(&dirs[0], &budget), Vec::new());
        assert!(add_file(&mut large, 6, is_ingested));
        for row in 0..7 * ROWS_PER_FILE {
            assert!(large.get(0, key(row).as_bytes(), &mut value).unwrap() && value == VALUE);
        }
    }
}
