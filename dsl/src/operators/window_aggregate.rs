//! One result per key and window: `count`, `reduce` and `aggregate` in tumbling, hopping and unlimited windows.
//!
//! A record with a null key is dropped and counted; null values are aggregated. A closed window accepts no more
//! records. A late record is counted as dropped once for each closed window that it belongs to.
use std::cell::RefCell;

use millstream_state::{
    Headers,
    internal::{ClosedRow, ClosedScan},
};

use crate::{
    engine::{DropReason, KeyReuse, ProcessError, ProcessResult, Receiver, Record, TaskContext, Upcoming, port},
    stream::factory,
    table::{faults, output::WindowPlan},
    topology::paths::Shape,
    topology::{Declared, operator::Span},
    window::{Alignment, Emission, SharedWindows, Window},
};

use super::{
    closed_windows::{ClosedRows, ClosedWindows, WindowOperator, declare},
    fold::Fold,
    window_results::{BaseAggregate, WindowResults},
};

struct WindowAggregate<K, V, A> {
    windows: SharedWindows,
    results: WindowResults<K, V, A>,
    stored: RefCell<Vec<u8>>,
}

pub(crate) fn window_aggregate<K: 'static, V: 'static, A: 'static>(
    windows: SharedWindows,
    fold: Fold<K, V, A>,
    mut plan: WindowPlan<K, A>,
    emission: Emission,
) -> Declared {
    let size_ms = windows.size_ms();
    plan.windows = Some(windows.clone());
    let span_ms = if windows.closes() {
        size_ms.saturating_add(windows.grace_ms())
    } else {
        0
    };
    let times_ms = (span_ms, windows.grace_ms(), size_ms.saturating_sub(1));
    let span = match windows.closes() {
        true => Span::Windows {
            ms: span_ms,
            has_inclusive_end: false,
        },
        false => Span::UnlimitedWindows,
    };
    let grace_ms = if windows.closes() { windows.grace_ms() } else { i64::MAX };
    let shape = match windows.alignment() {
        Alignment::Calendar { .. } => {
            Shape::Calendar([1_705_000_000_000, 1_720_000_000_000].map(|time| windows.first_start(time)))
        }
        _ if windows.tumbles() => Shape::Tumbling,
        _ => Shape::Other,
    };
    (
        declare(&plan.store, span, grace_ms, emission, shape),
        factory(move |scope| {
            let operator = WindowAggregate {
                windows: windows.clone(),
                results: WindowResults::open(scope, &fold, &plan, emission, times_ms)?.keeping_decoded(scope),
                stored: RefCell::default(),
            };
            Ok(port(scope.on_time(operator)))
        }),
    )
}

impl<K: 'static, V: 'static, A: 'static> Receiver<K, V> for WindowAggregate<K, V, A> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        if self.results.plan.key.is_null(record.key) {
            cx.drop_record(&self.results.node, DropReason::Null);
            return Ok(());
        }
        self.results.process(cx, &record, |key, buffer| {
            let mut stored = self.stored.take();
            let result = self.update_windows(cx, &record, key, &mut stored, buffer);
            self.stored.replace(stored);
            result
        })
    }

    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        let starts = next.iter().map(|record| self.windows.first_start(record.timestamp));
        let windows = next
            .iter()
            .zip(starts)
            .filter_map(|(record, start)| Some((record.key, start?)));
        self.results.plan.reuse_key_bytes == KeyReuse::Always
            && self.windows.tumbles()
            && self.results.store.expect_reads(windows)
    }
}

impl<K: 'static, V: 'static, A: 'static> WindowAggregate<K, V, A> {
    fn update_windows(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        key: &[u8],
        stored: &mut Vec<u8>,
        buffer: &mut Vec<u8>,
    ) -> ProcessResult {
        let results = &self.results;
        let close_time = results.closed.closed_until();
        // The window definition may be user code.
        let updated = cx.call(&results.node, || {
            self.windows.each(record.timestamp, |window| {
                if results.closed.is_due() {
                    let kept_from = results.store.readable_from(window.start);
                    results.closed.emit_before_expiry(cx, self, kept_from, record.headers)?;
                }
                self.update_window(cx, record, (key, window), close_time, (stored, buffer))
            })
        });
        updated??;
        results.closed.after_record(cx, self, record.headers)
    }

    fn update_window(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        (key, window): (&[u8], Window),
        close_time: i64,
        (stored, buffer): (&mut Vec<u8>, &mut Vec<u8>),
    ) -> ProcessResult {
        let results = &self.results;
        if window.end <= close_time {
            results.drop_late(cx, record.timestamp, window, close_time);
            return Ok(());
        }
        let timestamp = results
            .store
            .get(key, window.start, stored)
            .map_err(|e| faults::store(&results.node, e))?;
        let base = timestamp.map_or(BaseAggregate::Initial, |timestamp| {
            BaseAggregate::Result(stored, timestamp)
        });
        results.update(cx, record, (key, window), base, buffer)
    }
}

impl<K: 'static, V: 'static, A: 'static> ClosedRows for WindowAggregate<K, V, A> {
    fn fetch(&self, cx: &TaskContext, from: i64, to: i64) -> Result<Option<ClosedScan>, Box<ProcessError>> {
        let mut last_start = None;
        cx.call(&self.results.node, || {
            self.windows.each(to, |window| -> ProcessResult {
                last_start = Some(window.start);
                Ok(())
            })
        })??;
        // Most of the time no window starts in the range.
        if last_start.is_some_and(|start| start < from) {
            return Ok(None);
        }
        self.results.fetch(cx, from, to)
    }

    fn emit(&self, cx: &TaskContext, row: &ClosedRow, headers: &Headers) -> ProcessResult {
        self.results.emit(cx, row, headers)
    }
}

impl<K: 'static, V: 'static, A: 'static> WindowOperator for WindowAggregate<K, V, A> {
    fn closed_windows(&self) -> &ClosedWindows {
        &self.results.closed
    }
    fn rows(&self) -> &dyn ClosedRows {
        self
    }
    fn stored_time_bounds(&self) -> (i64, i64) {
        self.results.stored_time(self.windows.size_ms().saturating_sub(1))
    }
}
