//! Restores a suppression buffer from its changelog.
use std::collections::BTreeMap;

use super::{index_key, row_key, time_of_index, value::BufferValue};
use crate::database::{Checkpoint, Database};
use crate::{ChangelogRecord, Result, StateError, StoreSpec};

/// The change that a batch of changelog records makes to one key.
struct KeyChange<'a> {
    /// The *buffer time* of the key's existing row, if any. That time orders the buffer and is part of the row key.
    before: Option<i64>,
    /// The value and the buffer time of the key's last record, or `None` if that record is a tombstone.
    newest: Option<(&'a [u8], i64)>,
}

/// Applies changelog records in Kafka Streams' format 3. The formats that it wrote before 2.4.2 fail as malformed.
pub(crate) fn restore(
    database: &mut dyn Database,
    family: usize,
    spec: &StoreSpec,
    records: &[ChangelogRecord<'_>],
    next_offset: i64,
) -> Result<()> {
    let max_timestamp_ms = database.checkpoint(family).max_timestamp_ms;
    // Combine the records of each key first, because a database read does not see earlier writes of the same batch.
    let mut changes: BTreeMap<&[u8], KeyChange<'_>> = BTreeMap::new();
    let (mut key_buffer, mut time) = (Vec::new(), Vec::new());
    for record in records {
        let newest = match record.value {
            None => None,
            Some(value) => {
                let parsed = BufferValue::parse(value).ok_or_else(|| StateError::malformed_row(&spec.name))?;
                Some((value, parsed.time))
            }
        };
        if let Some(entry) = changes.get_mut(record.key) {
            entry.newest = newest;
            continue;
        }
        index_key(record.key, &mut key_buffer);
        let known = database.get(family, &key_buffer, &mut time)?;
        let before = known.then(|| time_of_index(&time)).flatten();
        changes.insert(record.key, KeyChange { before, newest });
    }
    database.apply(&mut |batch| {
        let mut buffer = Vec::new();
        for (key, KeyChange { before, newest }) in &changes {
            if let Some(before) = before {
                row_key(*before, key, &mut buffer);
                batch.delete(family, &buffer);
            }
            index_key(key, &mut buffer);
            match newest {
                None => batch.delete(family, &buffer),
                Some((value, time)) => {
                    batch.put(family, &buffer, &[], &time.to_be_bytes());
                    row_key(*time, key, &mut buffer);
                    batch.put(family, &buffer, &[], value);
                }
            }
        }
        batch.set_checkpoint(family, Checkpoint::at(next_offset, max_timestamp_ms));
        Ok(())
    })
}
