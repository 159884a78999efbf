//! The two filters of a warm start: one drops output caused by history, the other input that history covers.
//!
//! In a warm start, a source first processes its *history*, the records from before the *cut-over* time, from separate
//! input. It then continues with its topic. Only the runtime enables the filters, so any other user of a graph ignores
//! `history_before`.
use std::{cell::RefCell, rc::Rc};

use millstream_state::Headers;

use super::{
    Around, DropReason, ProcessResult, RawRecord, SourceIndex, SourcePort, SourceWrapper, TaskContext, TaskGraph,
    WrappedRecord, WrappedSource, mutants::is_injected, warnings::Throttle,
};

/// Wraps an operator that skips history.
///
/// It compares the cut-over with the time of the stamp (the position in the time order of the input), not with the
/// record's timestamp. A window that closes after the cut-over is live output, however old its records are.
pub(crate) struct SkipHistory;

impl Around for SkipHistory {
    fn around(
        &self,
        cx: &TaskContext,
        record: &WrappedRecord<'_>,
        process: &mut dyn FnMut() -> ProcessResult,
    ) -> ProcessResult {
        let is_before = |cut_over: i64| match is_injected("HistorySkippedByTimestamp") {
            true => record.timestamp < cut_over,
            false => cx.collector().stamp(false).0 >> 64 < u128::from(cut_over.unsigned_abs()),
        };
        match cx.output_from.get().is_some_and(is_before) {
            true => Ok(()),
            false => process(),
        }
    }
}

/// Wraps a source whose history has been processed, and skips its records from before the cut-over.
struct AfterHistory {
    inner: Rc<dyn SourcePort>,
    cut_over: i64,
    /// Records from this offset on were written after the history was loaded.
    end: i64,
    late: RefCell<Throttle>,
}

impl SourceWrapper for AfterHistory {
    fn inner(&self) -> &dyn SourcePort {
        &*self.inner
    }

    fn intercept(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        if !(0..self.cut_over).contains(&timestamp) || is_injected("OverlapProcessedTwice") {
            return self.inner.process(cx, raw, timestamp, headers);
        }
        if raw.offset < self.end {
            return Ok(());
        }
        cx.count_dropped_as(DropReason::Late);
        if let Some(count) = self.late.borrow_mut().add(cx.wall_clock_ms()) {
            tracing::warn!(
                topic = raw.topic,
                partition = cx.partition(),
                offset = raw.offset,
                count,
                "records from before the cut-over were written after the history was loaded, and are dropped; if the history \
                 lacks them, reset the application and choose an earlier cut-over"
            );
        }
        Ok(())
    }
}

#[doc(hidden)]
impl TaskGraph {
    /// Sets the time before which the operators that skip history drop records, by stamp. `None` disables the filter.
    pub fn skip_output_before(&self, cut_over: Option<i64>) {
        self.context.output_from.set(cut_over);
    }

    /// Makes a source skip records from before the cut-over. They are expected only below the offset `end`.
    pub fn skip_input_before(&mut self, source: SourceIndex, cut_over: i64, end: i64) {
        if let Some(entry) = self.entries.get_mut(source.0 as usize) {
            entry.port = Rc::new(WrappedSource(AfterHistory {
                inner: entry.port.clone(),
                cut_over,
                end,
                late: RefCell::default(),
            }));
        }
    }
}
