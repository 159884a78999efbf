//! Windowed aggregations: assigns records to windows, and emits closed windows.
//!
//! The *close time* is the stream time minus the grace period, and for sessions also minus the gap.
//! A window that ends before the close time is closed.
use std::collections::BTreeMap;

use super::{
    super::plan::{Text, WindowKind, text, windowed},
    Message, Model,
};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WindowedKey {
    pub(super) key: Text,
    pub(super) start: i64,
    pub(super) end: i64,
    session: bool,
}
impl WindowedKey {
    /// Returns its store key, by which suppressed updates are sorted.
    pub(super) fn order(&self) -> Vec<u8> {
        let times = if self.session {
            vec![self.end, self.start]
        } else {
            vec![self.start]
        };
        let mut bytes = self.key.clone().unwrap_or_default().into_bytes();
        bytes.extend(times.iter().flat_map(|time| time.to_be_bytes()));
        bytes
    }
}

/// Identifies an input stream of an aggregation. A cogroup has a `First` and a `Second` input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Input {
    /// The only input. The value `2` deletes the row.
    Only,
    First,
    Second,
}
impl Input {
    /// Applies the record to the aggregate.
    pub(super) fn add(self, row: &str, value: &Text) -> Text {
        match self {
            Self::Only if text(value) == "2" => None,
            Self::Only | Self::First => Some(format!("{row}{}", text(value))),
            Self::Second => Some(format!("{row}&{}", text(value))),
        }
    }
}

/// The store of a windowed aggregation.
#[derive(Debug)]
pub(super) struct Windows {
    kind: WindowKind,
    grace: i64,
    on_close: bool,
    rows: BTreeMap<WindowedKey, (String, i64)>,
    /// The highest window start, or session end, that has been written.
    latest: i64,
    /// The time up to which closed windows have been emitted.
    emitted: Option<i64>,
}

/// The results of a record in order, and the number of windows that dropped it.
#[derive(Default)]
pub(super) struct WindowOutput {
    pub(super) results: Vec<Message>,
    pub(super) dropped: u64,
}

impl Windows {
    pub(super) fn new(kind: WindowKind, grace: i64, on_close: bool) -> Self {
        Self {
            kind,
            grace,
            on_close,
            rows: BTreeMap::new(),
            latest: -1,
            emitted: None,
        }
    }
    pub(super) fn windowed_key(&self, key: &Text, start: i64, end: i64) -> WindowedKey {
        WindowedKey {
            key: key.clone(),
            start,
            end,
            session: matches!(self.kind, WindowKind::Session { .. }),
        }
    }
    /// Returns the default retention.
    fn retention(&self) -> i64 {
        match self.kind {
            WindowKind::Aligned { size, .. } => size + self.grace,
            WindowKind::Sliding { size } => 2 * size + self.grace,
            WindowKind::Session { gap } => gap + self.grace,
            WindowKind::Unlimited { .. } => i64::MAX,
        }
    }
    /// Returns whether a row is within the retention.
    fn is_retained(&self, window: &WindowedKey) -> bool {
        let at = if window.session { window.end } else { window.start };
        // With emit on close, the store is ordered by time and retains rows one millisecond longer.
        let oldest = if self.on_close && !window.session { 0 } else { 1 };
        at >= self.latest.saturating_sub(self.retention()) + oldest
    }
    /// Returns the retained rows of a key, earliest first.
    pub(super) fn retained_rows(&self, key: &Text) -> Vec<(WindowedKey, (String, i64))> {
        let rows = self
            .rows
            .iter()
            .filter(|(window, _)| window.key == *key && self.is_retained(window));
        rows.map(|(window, row)| (window.clone(), row.clone())).collect()
    }
    /// Returns whether the row's segment is still retained. A segment covers at least a minute.
    fn has_live_segment(&self, window: &WindowedKey) -> bool {
        let segment = (self.retention() / 2).max(60_000);
        let at = if window.session { window.end } else { window.start };
        at / segment >= (self.latest.saturating_sub(self.retention())).max(0) / segment
    }
    /// Writes or deletes a row, which is an aggregate and its timestamp. Returns `false` if its segment has expired.
    pub(super) fn set(&mut self, window: &WindowedKey, row: Option<(String, i64)>) -> bool {
        self.latest = self.latest.max(if window.session { window.end } else { window.start });
        match row {
            Some(row) => self.rows.insert(window.clone(), row),
            None => self.rows.remove(window),
        };
        self.has_live_segment(window)
    }

    /// Adds the record to the window's aggregate.
    pub(super) fn fold(
        &mut self,
        window: WindowedKey,
        base: Option<(String, i64)>,
        input: Input,
        m: &Message,
        output: &mut WindowOutput,
    ) {
        let time = base.as_ref().map_or(m.time, |(_, time)| m.time.max(*time));
        let so_far = base.map(|(value, _)| value).unwrap_or_default();
        let new = input.add(&so_far, &m.new);
        if !self.set(&window, new.clone().map(|value| (value, time))) {
            output.dropped += 1;
        }
        self.emit(window, new, time, m, output);
    }
    /// Emits a result, unless results are emitted on close.
    pub(super) fn emit(&self, window: WindowedKey, new: Text, time: i64, m: &Message, output: &mut WindowOutput) {
        if !self.on_close {
            output.results.push(Self::result(window, new, time, m));
        }
    }
    fn result(window: WindowedKey, new: Text, time: i64, m: &Message) -> Message {
        Message {
            key: windowed(&window.key, window.start, window.end),
            new,
            time,
            header: m.header.clone(),
            window: Some(window),
            ..Message::default()
        }
    }

    fn add_aligned(&mut self, starts: Vec<(i64, i64)>, close_time: i64, input: Input, m: &Message) -> WindowOutput {
        let mut output = WindowOutput::default();
        for (start, end) in starts {
            if end <= close_time {
                output.dropped += 1;
                continue;
            }
            let window = self.windowed_key(&m.key, start, end);
            let base = self.rows.get(&window).filter(|_| self.is_retained(&window)).cloned();
            self.fold(window, base, input, m, &mut output);
        }
        output
    }

    fn add_to_session(&mut self, gap: i64, close_time: i64, input: Input, m: &Message) -> WindowOutput {
        let mut output = WindowOutput::default();
        let is_within_gap = |window: &WindowedKey| window.end >= m.time - gap && window.start <= m.time + gap;
        let mut sessions: Vec<_> = self
            .retained_rows(&m.key)
            .into_iter()
            .filter(|(window, _)| is_within_gap(window))
            .collect();
        sessions.sort_by_key(|(window, _)| (window.end, window.start));
        let start = sessions.iter().map(|(window, _)| window.start).fold(m.time, i64::min);
        let end = sessions.iter().map(|(window, _)| window.end).fold(m.time, i64::max);
        if end < close_time {
            output.dropped += 1;
            return output;
        }
        let all = sessions
            .iter()
            .fold(String::new(), |all, (_, (value, _))| all + "&" + value);
        // Session results have no headers.
        let without_headers = Message {
            header: None,
            ..m.clone()
        };
        if (start, end) != (m.time, m.time) {
            for (window, _) in sessions {
                self.set(&window, None);
                let end = window.end;
                self.emit(window, None, end, &without_headers, &mut output);
            }
        }
        let window = self.windowed_key(&m.key, start, end);
        let base = Some((all, end));
        let at_end = Message {
            time: end,
            ..without_headers
        };
        self.fold(window, base, input, &at_end, &mut output);
        output
    }

    /// Emits the windows that have closed since the last call, in time order.
    pub(super) fn emit_closed_windows(&mut self, close_time: i64, m: &Message) -> Vec<Message> {
        if self.emitted.is_some_and(|last| last >= close_time) {
            return Vec::new();
        }
        let last = self.emitted;
        let (from, to) = match self.kind {
            WindowKind::Aligned { size, .. } => (last.map_or(0, |last| (last - size).max(0) + 1), close_time - size),
            WindowKind::Sliding { size } => (last.map_or(0, |last| (last - size).max(0)), close_time - size - 1),
            WindowKind::Session { .. } => (last.unwrap_or(0).max(0), close_time - 1),
            WindowKind::Unlimited { .. } => return Vec::new(),
        };
        if to < 0 || (to < from && matches!(self.kind, WindowKind::Session { .. })) {
            return Vec::new();
        }
        let same = |one: i64, two: i64| starts(self.kind, one) == starts(self.kind, two);
        if matches!(self.kind, WindowKind::Aligned { .. }) && last.is_some() && same(to, from - 1) {
            return Vec::new();
        }
        self.emitted = Some(close_time);
        let is_session = matches!(self.kind, WindowKind::Session { .. });
        let in_range =
            |window: &WindowedKey| (from..=to).contains(if is_session { &window.end } else { &window.start });
        let mut rows: Vec<_> = self.rows.iter().filter(|(p, _)| in_range(p)).collect();
        rows.sort_by(|(a, _), (b, _)| {
            let order = |window: &WindowedKey| (if is_session { window.end } else { window.start }, window.start);
            (order(a), &a.key).cmp(&(order(b), &b.key))
        });
        let result = |(window, (value, time)): (&WindowedKey, &(String, i64))| {
            let time = if is_session { window.end } else { *time };
            Self::result(window.clone(), Some(value.clone()), time, m)
        };
        rows.into_iter().map(result).collect()
    }
}

/// Finds the windows of a timestamp by trying every possible start, to stay independent of the operator's formula.
fn starts(kind: WindowKind, time: i64) -> Vec<(i64, i64)> {
    match kind {
        WindowKind::Aligned { size, advance } => {
            let starts = (time - size + 1).max(0)..=time;
            let starts = starts.filter(|start| start % advance == 0);
            starts.map(|start| (start, start + size)).collect()
        }
        WindowKind::Unlimited { start } if time >= start => vec![(start, i64::MAX)],
        _ => Vec::new(),
    }
}

impl Model {
    pub(super) fn add_to_windows(&mut self, node: usize, windows: usize, clock: usize, input: Input, m: &Message) {
        let windows = &mut self.windows[windows];
        let is_sliding = matches!(windows.kind, WindowKind::Sliding { .. });
        if m.key.is_none() || (is_sliding && m.new.is_none()) {
            self.dropped += 1;
            return;
        }
        let now = &mut self.clocks[clock];
        *now = (*now).max(m.time);
        let close_time = *now - windows.grace;
        let mut checks_closed = true;
        let (output, close_time) = match windows.kind {
            WindowKind::Aligned { .. } => (
                windows.add_aligned(starts(windows.kind, m.time), close_time, input, m),
                close_time,
            ),
            WindowKind::Unlimited { .. } => (
                windows.add_aligned(starts(windows.kind, m.time), i64::MIN, input, m),
                close_time,
            ),
            WindowKind::Session { gap } => (
                windows.add_to_session(gap, close_time - gap, input, m),
                close_time - gap,
            ),
            WindowKind::Sliding { size } => {
                checks_closed = m.time >= size && m.time + size >= close_time;
                (windows.add_sliding(size, close_time, input, m), close_time)
            }
        };
        let mut results = output.results;
        if windows.on_close && checks_closed {
            results.extend(windows.emit_closed_windows(close_time, m));
        }
        self.dropped += output.dropped;
        self.forward_all(node, &results);
    }
}
