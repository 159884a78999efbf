//! Deletes the rows of keys that no longer affect any result.
//!
//! Expiry follows the operator's own event time, which also decides which records are late. A store TTL is not used,
//! because it could run ahead of that time. Each key has one row in an index by expiry time. New records do not update
//! the index. If the index row becomes due and the key has newer records, the key is purged of its expired
//! entries, and the row is moved to a later time.
use std::{cell::Cell, rc::Rc};

use millstream_state::internal::{KeyValueStore, UpdateContext};

use super::{
    history::History,
    layout::Plan,
    rows::{Result, Row, Rows},
};
use crate::{engine::time::HasTime, serde::framing::Reader, store::composite::prefix_of};

pub(super) const INDEX: u8 = 2;
const NEVER: i64 = i64::MAX;

pub(super) struct IdleKeys {
    store: Rc<KeyValueStore>,
    retention: i64,
    /// Whether a key can have rows for distinct values. Those of removed features are left to `sweep.rs`.
    has_values: bool,
    /// A lower bound for the times of the index rows. Scans start here, to skip the tombstones of earlier rows.
    next_due: Cell<i64>,
}

fn index_key(due: i64, key: &[u8]) -> Vec<u8> {
    [&[INDEX][..], &due.to_be_bytes(), key].concat()
}

impl IdleKeys {
    pub(super) fn new(store: Rc<KeyValueStore>, plan: &Plan) -> Self {
        Self {
            store,
            retention: plan.retention(),
            has_values: plan.inputs.iter().any(|input| input.kind.is_distinct()),
            next_due: Cell::new(0),
        }
    }

    /// Returns the expiry time of a key, rounded up so that one scan finds many keys.
    fn expiry_time(&self, newest: i64) -> i64 {
        let step = self.retention / 256 + 1;
        (newest.saturating_add(self.retention) / step)
            .saturating_add(1)
            .saturating_mul(step)
    }

    fn lower_next_due(&self, due: i64) {
        self.next_due.set(due.min(self.next_due.get()));
    }

    pub(super) fn schedule(&self, key: &[u8], newest: i64, context: &dyn UpdateContext) -> Result<()> {
        let due = self.expiry_time(newest);
        self.lower_next_due(due);
        Ok(self.store.put(&index_key(due, key), Some(&[]), -1, context)?)
    }

    /// Moves an index row to an earlier time if the retention has become shorter. The head row may be outdated, but
    /// that only makes the time too early, and `expire` checks it again.
    pub(super) fn reschedule(&self, row_key: &[u8], rows: &mut Rows, context: &dyn UpdateContext) -> Result<()> {
        let mut fields = Reader(row_key.get(1..).unwrap_or_default());
        let (due, key) = (fields.long()?, fields.0);
        rows.select(key);
        let newest = rows.get(Row::Head)?.map(History::newest_timestamp).transpose()?;
        if let Some(newest) = newest.filter(|newest| self.expiry_time(*newest) < due) {
            self.schedule(key, newest, context)?;
            self.store.put(row_key, None, -1, context)?;
        }
        Ok(())
    }

    pub(super) fn is_due(&self, now: i64) -> bool {
        self.next_due.get() <= now.min(NEVER - 1)
    }

    /// `evict` brings the rows of a key up to date. `purge` deletes expired entries of a key that stays, and returns
    /// whether it has finished.
    pub(super) fn expire(
        &self,
        now: i64,
        evict: impl Fn(&[u8]) -> Result<()>,
        purge: impl Fn(&[u8]) -> Result<bool>,
        context: &dyn UpdateContext,
        has_time: HasTime<'_>,
    ) -> Result<()> {
        let (now, from) = (now.min(NEVER - 1), index_key(self.next_due.replace(NEVER), &[]));
        let (mut rows, mut has_time_left) = (Rows::new(self.store.clone()), true);
        for row in self.store.range(Some(&from), None, false) {
            let row = row?;
            let mut fields = Reader(row.key.get(1..).unwrap_or_default());
            let (due, key) = (fields.long()?, fields.0);
            if due > now || !has_time_left {
                self.lower_next_due(due);
                break;
            }
            evict(key)?;
            rows.select(key);
            let head = rows.get(Row::Head)?;
            let newest = head.map(History::newest_timestamp).transpose()?;
            let has_only_head = !self.has_values && head.map(History::has_had_pages).transpose()? == Some(false);
            if let Some(newest) = newest.filter(|newest| self.expiry_time(*newest) > now) {
                while !purge(key)? {
                    if !has_time() {
                        self.lower_next_due(due);
                        return Ok(());
                    }
                }
                self.schedule(key, newest, context)?;
            } else if has_only_head {
                // Most keys have few records, and a scan costs several times as much as their other work.
                rows.delete_later(Row::Head);
                rows.delete_obsolete(context)?;
            } else if !self.delete(key, context, has_time)? {
                self.lower_next_due(due);
                break;
            }
            self.store.put(&row.key, None, -1, context)?;
            has_time_left = has_time();
        }
        Ok(())
    }

    /// Deletes all rows that contain a key.
    pub(super) fn erase(&self, key: &[u8], context: &dyn UpdateContext) -> Result<()> {
        self.delete(key, context, &mut || true)?;
        // The time of its index row is unknown, but the rounding leaves only a few hundred times to try.
        let mut next = Some(self.next_due.get());
        while let Some(from) = next
            && let Some(row) = self.store.range(Some(&index_key(from, &[])), None, false).next()
        {
            let due = Reader(row?.key.get(1..).unwrap_or_default()).long()?;
            let row_key = index_key(due, key);
            if self.store.get(&row_key, &mut Vec::new())?.is_some() {
                self.store.put(&row_key, None, -1, context)?;
            }
            next = due.checked_add(1).filter(|next| *next > from);
        }
        Ok(())
    }

    /// Deletes all rows of a key. Returns `false` if it ran out of time.
    fn delete(&self, key: &[u8], context: &dyn UpdateContext, has_time: HasTime<'_>) -> Result<bool> {
        // A resumed scan is slow, as it skips the tombstones of all earlier steps. So check the time only rarely.
        for (count, row) in (1_u64..).zip(self.store.prefix(&prefix_of(key))) {
            self.store.put(&row?.key, None, -1, context)?;
            if count % 8192 == 0 && !has_time() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
