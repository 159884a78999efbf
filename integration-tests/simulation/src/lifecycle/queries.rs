//! Checks that an interactive query returns a correct result or an error.
//!
//! An instance may not have noticed yet that its task was reassigned, so a result may be stale. The result must still
//! be a committed row, and at least as new as that row was when the instance's process started.

use std::collections::BTreeMap;

use millstream::internal::Stage;

use super::model::{KEYS, Model, Rows, ids, key};
use super::{Check, LOOKUP_CHECKED, QUERY_REJECTED, SCAN_CHECKED, SOURCES};

pub(super) struct QueryChecker {
    /// For each instance, the rows that were committed when it was last down. Its query results must not be older.
    oldest: Vec<Rows>,
    /// The `(key, row)` of query results that are newer than the output read so far. This happens if another task's
    /// open transaction blocks the `read_committed` consumer. They are checked when no transaction is open.
    unconfirmed: Vec<(String, Vec<u64>)>,
}

impl QueryChecker {
    pub(super) fn new(instances: usize) -> Self {
        Self {
            oldest: vec![Rows::new(); instances],
            unconfirmed: Vec::new(),
        }
    }

    /// Queries every instance for one key and for all rows of its store.
    pub(super) fn check(&mut self, stage: &Stage<'_>, model: &Model, source: &str, number: u64) -> Check {
        let is_alone = self.oldest.len() == 1;
        for (instance, oldest) in self.oldest.iter_mut().enumerate() {
            let Some(store) = stage.store::<String, String>(instance, source)? else {
                oldest.clone_from(&model.rows);
                continue;
            };
            let mut compare = |query: &str, key: &str, found: Option<&String>| -> Check {
                let found = found.map(|row| ids(row)).transpose()?.unwrap_or_default();
                let [oldest, newest] = [&*oldest, &model.rows].map(|rows| rows.get(key).map_or(&[][..], Vec::as_slice));
                if found.starts_with(oldest) && newest.starts_with(&found) {
                    return Ok(());
                }
                if found.starts_with(newest) {
                    self.unconfirmed.push((key.to_owned(), found));
                    return Ok(());
                }
                let expected = format!("expected {oldest:?} up to {newest:?}");
                Err(format!("{query} on instance {instance} returned {found:?} for {key}; {expected}").into())
            };
            let wanted = key(source, number);
            match store.get(&wanted) {
                Ok(found) => {
                    compare("a key query", &wanted, (*found).as_ref())?;
                    stage.record(LOOKUP_CHECKED, String::new);
                }
                Err(error) => stage.record(QUERY_REJECTED, || error.to_string()),
            }
            let mut scan = store.all();
            let (Ok(missing), Ok(rows)) = (scan.missing_partitions(), scan.collect::<Result<BTreeMap<_, _>, _>>())
            else {
                continue;
            };
            if rows.keys().any(|key| !key.starts_with(source)) {
                return Err(format!("the store {source} on instance {instance} has rows of another topic").into());
            }
            for number in (0..KEYS).filter(|number| is_alone || !missing.contains(&model.partition_of(*number))) {
                let key = key(source, number);
                compare("a scan", &key, rows.get(&key))?;
            }
            stage.record(SCAN_CHECKED, String::new);
        }
        let is_committed = |key, found: &[u64]| model.rows.get::<String>(key).is_some_and(|row| row.starts_with(found));
        if stage.cluster().open_transactions().is_empty() {
            if let Some((key, found)) = self.unconfirmed.iter().find(|(key, found)| !is_committed(key, found)) {
                return Err(format!("a query returned {found:?} for {key}, which was not committed").into());
            }
            self.unconfirmed.clear();
        }
        Ok(())
    }

    /// Describes a committed row that no instance returns.
    pub(super) fn describe_unreachable_row(&self, stage: &Stage<'_>, model: &Model) -> Check<Option<String>> {
        for source in SOURCES {
            let stores = (0..self.oldest.len()).map(|instance| stage.store::<String, String>(instance, source));
            let stores = stores.collect::<Result<Vec<_>, _>>()?;
            for (key, row) in model.rows.iter().filter(|(key, _)| key.starts_with(source)) {
                let results = stores.iter().flatten().filter_map(|store| store.get(key).ok());
                let mut results = results.filter_map(|found| ids((*found).as_ref()?).ok());
                if !results.any(|found| found == *row) {
                    return Ok(Some(format!("no instance returns the row of {key}")));
                }
            }
        }
        Ok(None)
    }
}
