//! Recovery from write-ahead logs that are missing or incomplete.
use std::fs;

use rocksdb::{DB, WriteBatch};

use super::Budget;

const FAMILIES: [&str; 3] = ["rows", "checkpoints", "busy"];
const LOGS: u8 = 3;

/// Writes one row and its checkpoint to each log. A flush of any store starts a new log, and keeps the older ones.
fn write_logs(database: &DB) {
    let [rows, checkpoints, busy] = FAMILIES.map(|name| database.cf_handle(name).unwrap());
    for number in 1..=LOGS {
        let mut batch = WriteBatch::default();
        batch.put_cf(rows, [number], "");
        batch.put_cf(busy, [number], "");
        batch.put_cf(checkpoints, "rows", [number]);
        database.write(batch).unwrap();
        if number < LOGS {
            database.flush_cf(busy).unwrap();
        }
    }
}

#[test]
fn checkpoint_never_covers_rows_of_a_lost_log() {
    let options = Budget::new(8 << 20).database_options();
    for (lost, is_deleted) in (0..=LOGS).flat_map(|log| [(log, true), (log, false)]) {
        let dir = tempfile::tempdir().unwrap();
        write_logs(&DB::open_cf(&options, dir.path(), FAMILIES).unwrap());
        let files = fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().path());
        let mut logs: Vec<_> = files
            .filter(|path| path.extension().is_some_and(|e| e == "log"))
            .collect();
        logs.sort();
        assert_eq!(logs.len(), usize::from(LOGS));
        match logs.get(usize::from(lost)) {
            Some(log) if is_deleted => fs::remove_file(log).unwrap(),
            Some(log) => fs::write(log, "").unwrap(),
            None => {}
        }
        let database = match DB::open_cf(&options, dir.path(), FAMILIES) {
            Ok(database) => database,
            Err(error) => {
                assert!(lost < LOGS && error.kind() == rocksdb::ErrorKind::Corruption, "{error}");
                continue;
            }
        };
        let [rows, checkpoints, _] = FAMILIES.map(|name| database.cf_handle(name).unwrap());
        let checkpoint = database
            .get_cf(checkpoints, "rows")
            .unwrap()
            .map_or(0, |bytes| bytes[0]);
        assert!(lost < LOGS || checkpoint == LOGS, "intact logs were not replayed");
        for number in 1..=checkpoint {
            let row = database.get_cf(rows, [number]).unwrap();
            assert!(
                row.is_some(),
                "row {number} of {checkpoint} is missing; deleted: {is_deleted}"
            );
        }
    }
}
