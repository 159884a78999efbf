//! The output filter and the input filter of a warm start.
//!
//! In a warm start, a source first processes its *history*: the records from before the *cut-over* time, which come
//! from a separate input. The source then continues with its topic. `SkipHistory` drops the output that the history
//! causes. `AfterHistory` drops the records of the topic that the history has already covered. Only the runtime enables
//! these filters, so `history_before` has no effect elsewhere, for example in the test driver.
use std::{cell::RefCell, rc::Rc};

use millstream_state::Headers;

use super::{
    Around, DropReason, ProcessResult, RawRecord, SourceIndex, SourcePort, SourceWrapper, TaskContext, TaskGraph,
    WrappedRecord, WrappedSource, mutants::is_injected, warnings::Throttle,
};

/// Wraps an operator that skips history.
///
/// The filter compares the cut-over with the time of the record's [stamp](super::Stamp), not with its timestamp. A window
/// that closes after the cut-over is therefore emitted, however old its records are.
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
            false => cx.collector().stamp(false).0.time() < cut_over,
        };
        match cx.output_cut_over.get().is_some_and(is_before) {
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
    end_offset: i64,
    late_warning_throttle: RefCell<Throttle>,
}

impl SourceWrapper for AfterHistory {
    fn inner(&self) -> &dyn SourcePort {
        &*self.inner
    }

    fn intercept(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        if !(0..self.cut_over).contains(&timestamp) || is_injected("OverlapProcessedTwice") {
            return self.inner.process(cx, raw, timestamp, headers);
        }
        let (cut_over, is_late) = (self.cut_over, raw.offset >= self.end_offset);
        cx.following.admission.set(super::following::Admission::Rejected);
        self.inner.skip(
            cx,
            raw,
            super::Skipped {
                timestamp,
                cut_over,
                is_late,
            },
            headers,
        )?;
        if !is_late {
            return Ok(());
        }
        cx.count_dropped_as(DropReason::Late);
        cx.effects.has_dropped_late.set(true);
        if let Some(count) = self.late_warning_throttle.borrow_mut().add(cx.wall_clock_ms()) {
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

impl TaskGraph {
    /// Makes `SkipHistory` drop the records whose stamp is before `cut_over`. `None` disables the filter.
    pub fn skip_output_before(&self, cut_over: Option<i64>) {
        self.context.output_cut_over.set(cut_over);
    }

    /// Makes a source skip records from before the cut-over. From `end_offset` on, such records count as late.
    pub fn skip_input_before(&mut self, source: SourceIndex, cut_over: i64, end_offset: i64) {
        if let Some(entry) = self.entries.get_mut(source.0 as usize) {
            entry
                .disorder
                .iter_mut()
                .for_each(|disorder| disorder.start_ms = cut_over);
            entry.port = Rc::new(WrappedSource(AfterHistory {
                inner: entry.port.clone(),
                cut_over,
                end_offset,
                late_warning_throttle: RefCell::default(),
            }));
        }
    }
}
