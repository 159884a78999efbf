//! One result per key and sliding window: `count`, `reduce` and `aggregate` in windows around records.
//!
//! Each record has a left window that ends at its timestamp and, if any record falls into it, a right window that
//! starts one millisecond later. Both bounds are inclusive.
//!
//! A record updates every window of its key that contains it, newest first. It then creates the previous record's right
//! window, its own left window and its own right window. Windows never start before the epoch, so records with a
//! timestamp below the time difference share `[0, difference]` as their left window. A record with a null key or value
//! is dropped and counted.
use std::cell::RefCell;

use millstream_state::internal::{ListedRow, WindowList};

use crate::{
    engine::{DropReason, ProcessError, ProcessErrorKind, ProcessResult, Receiver, Record, TaskContext, port, repeats},
    serde::SharedSerde,
    stream::factory,
    table::{faults, output::WindowPlan},
    topology::{Declared, operator::Span},
    window::{Emission, SlidingWindows, Window},
};

use super::{
    closed_windows::{ClosedRows, ClosedWindows, WindowOperator, declare},
    fold::Fold,
    window_results::{BaseAggregate, WindowResults},
};

const SLOW_WINDOWS: usize = 1_000;
const SLOW_WINDOWS_WARNING: &str = "a record is in 1,000 or more sliding windows of its key and updates each, so the work \
    grows with the square of a key's records per window; use rolling, or hopping windows (docs/performance.md)";

struct SlidingAggregate<K, V, A> {
    windows: SlidingWindows,
    /// The value serde, used only to detect null values.
    value: Option<SharedSerde<V>>,
    results: WindowResults<K, V, A>,
    /// The windows around a record, before it is applied.
    windows_around: RefCell<WindowList>,
    /// Whether the operator is between `requests` and `reply`.
    replies: bool,
}

pub(crate) fn sliding_aggregate<K: 'static, V: 'static, A: 'static>(
    windows: SlidingWindows,
    value: Option<SharedSerde<V>>,
    fold: Fold<K, V, A>,
    plan: WindowPlan<K, A>,
    emission: Emission,
) -> Declared {
    let span_ms = windows.difference_ms.saturating_add(windows.grace_ms).saturating_add(1);
    let times_ms = (span_ms, windows.grace_ms, windows.difference_ms);
    let span = Span::Windows {
        ms: span_ms,
        has_inclusive_end: true,
    };
    (
        declare(&plan.store, span, windows.grace_ms, emission, Default::default()),
        factory(move |scope| {
            let operator = SlidingAggregate {
                windows,
                value: value.clone(),
                results: WindowResults::open(scope, &fold, &plan, emission, times_ms)?,
                windows_around: RefCell::default(),
                replies: scope.context().requests.plan.path.contains(scope.name()),
            };
            Ok(port(scope.on_time(operator)))
        }),
    )
}

/// The record that is being applied to the windows of its key.
struct CurrentInput<'a, K, V> {
    record: &'a Record<'a, K, V>,
    /// The same record. If it is a request, only this one has the ticket, and updates the window that ends with it.
    request: &'a Record<'a, K, V>,
    key: &'a [u8],
    /// Windows that end before this time have closed.
    close_time: i64,
}

/// The neighbouring windows from which a record's new windows are derived.
#[derive(Default)]
struct Neighbours<'a> {
    /// An existing window that contains the record and may contain later records. The record's right window starts as a
    /// copy of its aggregate.
    right: Option<ListedRow<'a>>,
    right_exists: bool,
    /// The newest window that ends before the record.
    left: Option<ListedRow<'a>>,
    left_exists: bool,
    /// The timestamp of the previous record, if its right window may have to be created.
    previous: Option<i64>,
}

impl<K: 'static, V: 'static, A: 'static> Receiver<K, V> for SlidingAggregate<K, V, A> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let no_value = self.value.as_ref().is_some_and(|serde| serde.is_null(record.value));
        if no_value || self.results.plan.key.is_null(record.key) {
            cx.drop_record(&self.results.node, DropReason::Null);
            return Ok(());
        }
        self.results.process(cx, &record, |key, buffer| {
            let mut found = self.windows_around.take();
            let result = self.add(cx, &record, key, &mut found, buffer);
            self.windows_around.replace(found);
            result
        })
    }
}

impl<K: 'static, V: 'static, A: 'static> SlidingAggregate<K, V, A> {
    fn window(&self, start: i64) -> Window {
        Window {
            start,
            end: start.saturating_add(self.windows.difference_ms),
        }
    }

    fn add(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        key: &[u8],
        found: &mut WindowList,
        buffer: &mut Vec<u8>,
    ) -> ProcessResult {
        let close_time = self.results.closed.closed_until();
        let last_window = self.window(record.timestamp);
        if last_window.end < close_time {
            self.results.drop_late(cx, record.timestamp, last_window, close_time);
            return Ok(());
        }
        if self.windows.difference_ms == 0 {
            // Like Kafka Streams, report this error when a record is processed, not when the topology is built.
            let what = "sliding windows need a time difference of at least a millisecond: a window without length has no record";
            let error = ProcessError::new(ProcessErrorKind::InvalidArgument, &self.results.node, what);
            return Err(error);
        }
        let headers = self
            .replies
            .then(|| crate::engine::requests::with_ticket(record.headers, None));
        let without_ticket = headers.as_ref().map(|headers| record.with_own_headers(headers));
        let input = CurrentInput {
            record: without_ticket.as_ref().unwrap_or(record),
            request: record,
            key,
            close_time,
        };
        if record.timestamp < self.windows.difference_ms {
            // Kafka Streams does not emit closed windows for such early records.
            return self.add_early(cx, &input, found, buffer);
        }
        let results = &self.results;
        if results.closed.is_due() {
            let kept_from = results.store.readable_from(results.closed.clock.now());
            results
                .closed
                .emit_before_expiry(cx, results, kept_from, record.headers)?;
        }
        self.find_neighbours(&input, found)?;
        if found.len() >= SLOW_WINDOWS {
            repeats::warn(SLOW_WINDOWS_WARNING, format!("operator {}", results.node));
        }
        if let Some(neighbours) = self.update_existing(cx, &input, found, buffer)? {
            self.create_windows(cx, &input, &neighbours, found, buffer)?;
        }
        results.closed.after_record(cx, results, record.headers)
    }

    /// Reads the windows that contain the record, newest first, and then the newest window that ends before the record.
    fn find_neighbours(&self, input: &CurrentInput<'_, K, V>, found: &mut WindowList) -> ProcessResult {
        let timestamp = input.record.timestamp;
        let from = timestamp.saturating_sub(self.windows.difference_ms.saturating_mul(2));
        // Read one millisecond further to include the record's right window.
        let to = timestamp.saturating_add(1);
        let ends_before = &mut |start| self.window(start).end < timestamp;
        self.results
            .store
            .fetch_back_into(input.key, (from, to), found, ends_before)
            .map_err(|e| faults::store(&self.results.node, e))
    }

    /// Updates the windows that contain the record, newest first. Returns `None` if an earlier record had the same
    /// timestamp, so that all windows already exist.
    fn update_existing<'a>(
        &self,
        cx: &TaskContext,
        input: &CurrentInput<'_, K, V>,
        found: &'a WindowList,
        buffer: &mut Vec<u8>,
    ) -> Result<Option<Neighbours<'a>>, Box<ProcessError>> {
        let timestamp = input.record.timestamp;
        let mut neighbours = Neighbours::default();
        for row in found.rows() {
            let window = self.window(row.window_start());
            let base = BaseAggregate::Result(row.value, row.timestamp);
            if window.start > timestamp {
                neighbours.right_exists = true;
            } else if window.end > timestamp {
                neighbours.right.get_or_insert(row);
                self.update(cx, input, window, base, buffer)?;
            } else if window.end == timestamp {
                neighbours.left_exists = true;
                self.update(cx, input, window, base, buffer)?;
                if row.timestamp >= timestamp {
                    return Ok(None);
                }
                neighbours.previous = Some(row.timestamp);
            } else {
                neighbours.previous = Some(row.timestamp);
                neighbours.left = Some(row);
            }
        }
        Ok(Some(neighbours))
    }

    /// Creates the previous record's right window and this record's left and right windows, where they are needed.
    fn create_windows(
        &self,
        cx: &TaskContext,
        input: &CurrentInput<'_, K, V>,
        neighbours: &Neighbours<'_>,
        found: &WindowList,
        buffer: &mut Vec<u8>,
    ) -> ProcessResult {
        let timestamp = input.record.timestamp;
        if let Some(previous) = neighbours.previous {
            let right_of_previous = self.window(previous.saturating_add(1));
            // If it ends at the record, it is also the left window. Kafka Streams then creates and forwards it twice.
            let is_left = right_of_previous.end == timestamp && cx.time.has_event_time_settings.get();
            if !contains_window(found, right_of_previous) && right_of_previous.end >= timestamp && !is_left {
                self.update(cx, input, right_of_previous, BaseAggregate::Initial, buffer)?;
            }
        }
        let left = Window {
            start: timestamp.saturating_sub(self.windows.difference_ms),
            end: timestamp,
        };
        if !neighbours.left_exists {
            let base = match (&neighbours.left, neighbours.previous) {
                (Some(neighbour), Some(previous)) if left.start <= previous => {
                    BaseAggregate::Neighbour(neighbour.value, timestamp)
                }
                _ => BaseAggregate::Initial,
            };
            self.update(cx, input, left, base, buffer)?;
        }
        self.create_right_window(cx, input, neighbours)
    }
    fn create_right_window(
        &self,
        cx: &TaskContext,
        input: &CurrentInput<'_, K, V>,
        neighbours: &Neighbours<'_>,
    ) -> ProcessResult {
        let timestamp = input.record.timestamp;
        match &neighbours.right {
            Some(neighbour) if !neighbours.right_exists && neighbour.timestamp > timestamp => {
                let window = self.window(timestamp.saturating_add(1));
                let windowed_key = (input.key, window);
                self.results
                    .create_window(cx, input.record, windowed_key, (neighbour.value, neighbour.timestamp))
            }
            _ => Ok(()),
        }
    }

    /// Adds a record whose timestamp is below the time difference. Its left window is `[0, difference]`.
    fn add_early(
        &self,
        cx: &TaskContext,
        input: &CurrentInput<'_, K, V>,
        found: &mut WindowList,
        buffer: &mut Vec<u8>,
    ) -> ProcessResult {
        let timestamp = input.record.timestamp;
        self.results
            .store
            .fetch_into(input.key, 0, timestamp.saturating_add(1), found)
            .map_err(|e| faults::store(&self.results.node, e))?;
        let mut neighbours = Neighbours::default();
        let mut first_window = None;
        for row in found.rows() {
            let start = row.window_start();
            if start == 0 {
                first_window = Some(row);
                neighbours.previous = Some(row.timestamp).filter(|previous| *previous < timestamp);
            } else if start <= timestamp {
                neighbours.right = Some(row);
                let base = BaseAggregate::Result(row.value, row.timestamp);
                self.update(cx, input, self.window(start), base, buffer)?;
            } else {
                neighbours.right_exists = true;
            }
        }
        // If only `[0, difference]` contains the record, the right window is copied from it, if it has later records.
        if neighbours.right.is_none() {
            neighbours.right = first_window.filter(|neighbour| neighbour.timestamp > timestamp);
        }
        self.create_right_window(cx, input, &neighbours)?;
        if let Some(previous) = neighbours.previous {
            let right_of_previous = self.window(previous.saturating_add(1));
            if !contains_window(found, right_of_previous) {
                self.update(cx, input, right_of_previous, BaseAggregate::Initial, buffer)?;
            }
        }
        let base = first_window.map_or(BaseAggregate::Initial, |neighbour| {
            BaseAggregate::Result(neighbour.value, neighbour.timestamp)
        });
        self.update(cx, input, self.window(0), base, buffer)
    }

    fn update(
        &self,
        cx: &TaskContext,
        input: &CurrentInput<'_, K, V>,
        window: Window,
        base: BaseAggregate<'_>,
        buffer: &mut Vec<u8>,
    ) -> ProcessResult {
        if window.end < input.close_time {
            self.results
                .drop_late(cx, input.record.timestamp, window, input.close_time);
            return Ok(());
        }
        let is_reply = self.replies && window.end == input.record.timestamp.max(self.windows.difference_ms);
        let record = if is_reply { input.request } else { input.record };
        self.results.update(cx, record, (input.key, window), base, buffer)
    }
}

impl<K: 'static, V: 'static, A: 'static> WindowOperator for SlidingAggregate<K, V, A> {
    fn closed_windows(&self) -> &ClosedWindows {
        &self.results.closed
    }
    fn rows(&self) -> &dyn ClosedRows {
        &self.results
    }
    fn stored_time_bounds(&self) -> (i64, i64) {
        self.results.stored_time(self.windows.difference_ms)
    }
}

fn contains_window(found: &WindowList, window: Window) -> bool {
    found.rows().any(|row| row.window_start() == window.start)
}
