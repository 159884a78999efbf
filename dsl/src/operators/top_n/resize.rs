//! Visits all results of a ranking between records, after a deployment has changed its N.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::internal::{KeyValueStore, Row};

use crate::{
    engine::{Cancellable, ProcessResult, TaskContext, marks::Mark},
    table::faults,
};

/// Lists are rebuilt in steps of this many. The task can commit between steps.
pub(super) const LISTS_RESIZED_PER_STEP: usize = 256;

pub(crate) struct Resize {
    name: Arc<str>,
    results: Rc<KeyValueStore>,
    n: i64,
    is_n_checked: Cell<bool>,
    /// While results remain: the next key, and the punctuation that does the work.
    progress: RefCell<Option<(Vec<u8>, Cancellable)>>,
}

impl Resize {
    pub(crate) fn new(results: Rc<KeyValueStore>, n: usize) -> Self {
        Self {
            name: results.name().into(),
            results,
            n: n as i64,
            is_n_checked: Cell::new(false),
            progress: RefCell::default(),
        }
    }

    /// Schedules `rebuild` for all results, in case N has changed. The previous N is in the committed offset metadata
    /// (`Mark::MergedFor`), which is available only after `init`. `check_n` cancels the work if N is unchanged.
    pub(crate) fn schedule<T: AsRef<Self> + 'static>(
        operator: &Rc<T>,
        cx: &TaskContext,
        rebuild: fn(&T, &TaskContext, &Row) -> ProcessResult,
    ) -> ProcessResult {
        let (this, operator) = (T::as_ref(operator), Rc::downgrade(operator));
        if this.results.range(None, None, false).next().is_none() {
            return Ok(());
        }
        let step = move |cx: &TaskContext, _: i64| match operator.upgrade() {
            Some(operator) => T::as_ref(&operator).step(cx, |row| rebuild(&operator, cx, row)),
            None => Ok(()),
        };
        let punctuation = cx.schedule_steps(&this.name, Rc::new(step));
        this.progress.replace(Some((Vec::new(), punctuation)));
        let (name, n) = (this.name.clone(), this.n);
        cx.marks
            .add_reranking(Box::new(move |marks| marks.get(Mark::MergedFor, &name) != Some(n)));
        Ok(())
    }

    /// Cancels the scheduled work if N is unchanged. It must be called before the first change of a result.
    pub(crate) fn check_n(&self, cx: &TaskContext) {
        if self.is_n_checked.replace(true) {
            return;
        }
        let is_current = cx.marks.get(Mark::MergedFor, &self.name) == Some(self.n);
        if let Some((_, punctuation)) = self.progress.borrow_mut().take_if(|_| is_current) {
            punctuation.cancel();
        }
        self.record_n(cx);
    }

    /// Whether some results may still have the previous N.
    pub(crate) fn is_running(&self) -> bool {
        self.progress.borrow().is_some()
    }

    /// Records N in the offset metadata, or 0 while results remain.
    fn record_n(&self, cx: &TaskContext) {
        cx.marks
            .set(Mark::MergedFor, &self.name, if self.is_running() { 0 } else { self.n });
    }

    fn step(&self, cx: &TaskContext, rebuild: impl Fn(&Row) -> ProcessResult) -> ProcessResult {
        self.check_n(cx);
        let Some((from, punctuation)) = self.progress.take() else {
            return Ok(());
        };
        let rows = self.results.range(Some(&from), None, false);
        let rows: Result<Vec<_>, _> = rows.take(LISTS_RESIZED_PER_STEP + 1).collect();
        let rows = rows.map_err(|error| faults::store(&self.name, error))?;
        for row in rows.iter().take(LISTS_RESIZED_PER_STEP) {
            cx.in_deferred_result(&row.key, || rebuild(row))?;
        }
        match rows.get(LISTS_RESIZED_PER_STEP) {
            Some(next) => *self.progress.borrow_mut() = Some((next.key.to_vec(), punctuation)),
            None => punctuation.cancel(),
        }
        self.record_n(cx);
        Ok(())
    }
}
