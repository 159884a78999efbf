//! Runs a back-fill, which sends the rows of existing tables to the operators that a deployment has added.
//! `topology/changes/backfill.rs` plans it. Its progress is a mark: a named number that the task commits with its offsets.
//!
//! The task takes no input during a back-fill, so its tables do not change and the number of rows sent is enough to
//! resume. The task is built with a [`BackfillSwitch`] before each operator, which directs the rows to one new operator
//! at a time.
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::Rc,
    sync::Arc,
};

use super::{Around, NodeScope, ProcessError, ProcessResult, TaskContext, TaskGraph, WrappedRecord, marks::Mark};

/// The progress of an operator that needs no further back-fill.
pub(crate) const DONE: i64 = i64::MAX;

/// Moves to the next row of a table. If its second argument is true, it also forwards the row as an insertion. Returns
/// false after the last row.
pub(crate) type Cursor = Box<dyn FnMut(&TaskContext, bool) -> Result<bool, Box<ProcessError>>>;

pub(crate) struct StoredRows {
    pub(crate) store: Arc<str>,
    /// Opens a cursor, which must return the same rows in the same order on any instance.
    pub(crate) scan: Box<dyn Fn() -> Cursor>,
}

/// What an operator does with the rows of a table.
#[derive(Default, PartialEq, Eq)]
pub(crate) enum TableRole {
    /// Any other operator. If it has a store, it computes the rows of that store. Otherwise it only forwards rows.
    #[default]
    Other,
    /// Converts records to a table.
    Source,
    /// Maps or filters rows, and may store the result.
    Derived,
    /// Emits final results. The operator never retracts a result and does not keep it.
    Final,
    /// Buffers updates, as `suppress` does. Downstream operators therefore see other rows than the parent table has.
    Holding { buffer: Arc<str>, is_empty: bool },
    /// Sends rows to the repartition topics of aggregations.
    Grouping,
    /// Needs all rows, and tolerates duplicates. `is_new` is true if the operator's store shows that it has never run.
    Consumer { id: Arc<str>, is_new: bool },
}

#[derive(Default)]
pub(crate) struct TablePart {
    pub(crate) role: TableRole,
    pub(crate) rows: Option<StoredRows>,
    /// The store of what the operator has emitted (`table/emitted.rs`).
    pub(crate) emitted: Option<Arc<str>>,
    /// Whether that store has only keys. Filling it again does no harm.
    pub(crate) emits_keys_only: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum SwitchPosition {
    #[default]
    Open,
    /// The operator is skipped, so it does not receive the rows.
    Closed,
    /// The operator receives the rows, because it is on the path from the table to the new operator.
    OnPath,
}

#[derive(Default)]
pub(crate) struct BackfillSwitch(pub(crate) Cell<SwitchPosition>);

impl Around for BackfillSwitch {
    fn around(
        &self,
        _: &TaskContext,
        _: &WrappedRecord<'_>,
        process: &mut dyn FnMut() -> ProcessResult,
    ) -> ProcessResult {
        if self.0.get() == SwitchPosition::Closed {
            Ok(())
        } else {
            process()
        }
    }
}

impl NodeScope<'_> {
    pub(crate) fn set_table_role(&mut self, role: TableRole) {
        self.hooks.table.role = role;
    }

    /// Returns the operator's switch, if the task is built for a back-fill.
    pub(crate) fn switch(&self) -> Option<Rc<BackfillSwitch>> {
        self.is_backfilling.then(|| self.context.shared(self.name))
    }
}

/// A path from a stored table to a new operator.
pub(crate) struct Route {
    /// The node that has the rows.
    pub(crate) table: usize,
    pub(crate) switches: Vec<(Rc<BackfillSwitch>, SwitchPosition)>,
}

pub(crate) struct BackfillJob {
    pub(crate) ids: Vec<String>,
    /// Two values in one number. `progress / 2` is the number of rows sent so far. `progress % 2` is 1 if the new
    /// operator forwards its results downstream during the back-fill.
    pub(crate) progress: i64,
    pub(crate) routes: VecDeque<Route>,
    /// The number of rows scanned since the task was opened, including those that an earlier owner has already sent.
    pub(crate) scanned_rows: i64,
    pub(crate) cursor: Option<Cursor>,
    /// Whether the handler gets the failures of functions on these rows elsewhere: in an earlier run, or another job.
    pub(crate) repeats_rows: bool,
}

#[derive(Default)]
pub(crate) struct Backfill {
    /// The role and rows of each node, by its index in the topology.
    pub(crate) parts: Vec<TablePart>,
    pub(crate) jobs: RefCell<VecDeque<BackfillJob>>,
}

impl BackfillJob {
    /// Sends the remaining rows. Returns `false` if `has_time` interrupted it.
    fn run(&mut self, graph: &TaskGraph, has_time: &mut dyn FnMut() -> bool) -> Result<bool, Box<ProcessError>> {
        while let Some(route) = self.routes.front() {
            if self.cursor.is_none() {
                for (switch, position) in &route.switches {
                    switch.0.set(*position);
                }
                let rows = graph.backfill.parts[route.table].rows.as_ref();
                self.cursor = rows.map(|rows| (rows.scan)());
            }
            while let Some(cursor) = &mut self.cursor
                && cursor(&graph.context, self.scanned_rows >= self.progress / 2)?
            {
                self.scanned_rows += 1;
                self.progress = self.progress.max(2 * self.scanned_rows + self.progress % 2);
                if !has_time() {
                    return Ok(false);
                }
            }
            // Flush the record caches while the switches are still set for this route. Otherwise the cached results
            // would be forwarded along the next route.
            graph.flush_caches()?;
            for (switch, _) in &route.switches {
                switch.0.set(SwitchPosition::Open);
            }
            self.cursor = None;
            self.routes.pop_front();
        }
        self.progress = DONE;
        Ok(true)
    }
}

impl TaskGraph {
    /// Whether the planned back-fill has rows left.
    pub fn needs_backfill(&self) -> bool {
        !self.backfill.jobs.borrow().is_empty()
    }

    /// Continues the back-fill while `has_time` returns true. The graph must be a `GraphPart::BackfillingTask`.
    pub fn backfill(&self, has_time: &mut dyn FnMut() -> bool) -> ProcessResult {
        let mut jobs = self.backfill.jobs.borrow_mut();
        while let Some(job) = jobs.front_mut() {
            self.context.repeats_rows.set(job.repeats_rows);
            let result = job.run(self, has_time);
            self.context.repeats_rows.set(false);
            job.ids
                .iter()
                .for_each(|id| self.context.marks.set(Mark::BackfillProgress, id, job.progress));
            if !result? {
                break;
            }
            jobs.pop_front();
        }
        Ok(())
    }
}
