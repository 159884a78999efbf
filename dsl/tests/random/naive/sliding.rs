//! Sliding windows. One window ends at each record, and one starts just after it unless it would be empty.
use super::{
    Message,
    windows::{Input, WindowOutput, Windows},
};

/// The aggregate of a window, and the highest timestamp of its records.
type Row = (String, i64);

/// A record that is being added to the windows of its key.
struct Arrival<'a> {
    m: &'a Message,
    input: Input,
    size: i64,
    close_time: i64,
}

impl Windows {
    pub(super) fn add_sliding(&mut self, size: i64, close_time: i64, input: Input, m: &Message) -> WindowOutput {
        let mut output = WindowOutput::default();
        let arrival = Arrival {
            m,
            input,
            size,
            close_time,
        };
        if m.time + size < close_time {
            output.dropped += 1;
        } else if m.time < size {
            self.add_early(&arrival, &mut output);
        } else {
            self.add_regular(&arrival, &mut output);
        }
        output
    }

    /// Returns the start and row of each window of the key that starts between `from` and 1 ms after the record.
    fn rows_between(&self, from: i64, arrival: &Arrival<'_>) -> Vec<(i64, Row)> {
        let rows = self.retained_rows(&arrival.m.key).into_iter();
        let rows = rows.map(|(window, row)| (window.start, row));
        rows.filter(|(start, _)| (from.max(0)..=arrival.m.time + 1).contains(start))
            .collect()
    }
    fn add_to_window(&mut self, start: i64, base: Option<Row>, arrival: &Arrival<'_>, output: &mut WindowOutput) {
        let end = start + arrival.size;
        if end < arrival.close_time {
            output.dropped += 1;
            return;
        }
        let window = self.windowed_key(&arrival.m.key, start, end);
        self.fold(window, base, arrival.input, arrival.m, output);
    }
    /// Creates the window that starts just after the record, unless it `exists` or would be empty. Its aggregate is
    /// copied from `later`: the previous row of the last window that contains the record.
    fn add_right_window(&mut self, exists: bool, later: Option<Row>, arrival: &Arrival<'_>, output: &mut WindowOutput) {
        let time = arrival.m.time;
        let Some((value, newest)) = later.filter(|(_, newest)| !exists && *newest > time) else {
            return;
        };
        let window = self.windowed_key(&arrival.m.key, time + 1, time + 1 + arrival.size);
        if !self.set(&window, Some((value.clone(), newest))) {
            output.dropped += 1;
        }
        self.emit(window, Some(value), newest, arrival.m, output);
    }

    fn add_regular(&mut self, arrival: &Arrival<'_>, output: &mut WindowOutput) {
        let (time, size) = (arrival.m.time, arrival.size);
        let rows = self.rows_between(time - 2 * size, arrival);
        let exists = |start: i64| rows.iter().any(|(other, _)| *other == start);
        let mut later = None;
        let mut left = None;
        for (start, row) in rows
            .iter()
            .rev()
            .filter(|(start, _)| (time - size..=time).contains(start))
        {
            self.add_to_window(*start, Some(row.clone()), arrival, output);
            if *start == time - size {
                left = Some(row.1);
            } else if later.is_none() {
                later = Some(row.clone());
            }
        }
        if left.is_some_and(|newest| newest >= time) {
            // An earlier record had the same timestamp, so all windows exist.
            return;
        }
        let before = rows
            .iter()
            .rev()
            .find(|(start, _)| *start < time - size)
            .map(|(_, row)| row.clone());
        let previous = before.as_ref().map(|(_, newest)| *newest).or(left);
        if let Some(previous) = previous
            && !exists(previous + 1)
            && previous + 1 + size >= time
        {
            self.add_to_window(previous + 1, None, arrival, output);
        }
        if left.is_none() {
            let reached = previous.is_some_and(|previous| previous >= time - size);
            let base = before.filter(|_| reached).map(|(value, _)| (value, time));
            self.add_to_window(time - size, base, arrival, output);
        }
        self.add_right_window(exists(time + 1), later, arrival, output);
    }

    /// Adds a record whose timestamp is below the window size. Such records share the window that starts at zero.
    fn add_early(&mut self, arrival: &Arrival<'_>, output: &mut WindowOutput) {
        let time = arrival.m.time;
        let rows = self.rows_between(0, arrival);
        let exists = |start: i64| rows.iter().any(|(other, _)| *other == start);
        let shared = rows.iter().find(|(start, _)| *start == 0).map(|(_, row)| row.clone());
        let mut later = None;
        for (start, row) in rows.iter().filter(|(start, _)| (1..=time).contains(start)) {
            self.add_to_window(*start, Some(row.clone()), arrival, output);
            later = Some(row.clone());
        }
        let later = later.or_else(|| shared.clone());
        self.add_right_window(exists(time + 1), later, arrival, output);
        if let Some((_, newest)) = &shared
            && *newest < time
            && !exists(newest + 1)
        {
            self.add_to_window(newest + 1, None, arrival, output);
        }
        self.add_to_window(0, shared, arrival, output);
    }
}
