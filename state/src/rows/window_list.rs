//! A reusable buffer for the windows or sessions of one key.

/// A window or session of a [`WindowList`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedRow<'a> {
    /// `[start, sequence number]` for a window, and `[end, start]` for a session.
    pub(crate) times: [i64; 2],
    /// Value bytes.
    pub value: &'a [u8],
    /// The time of the last update, or -1 if the store keeps no timestamps.
    pub timestamp: i64,
}

impl ListedRow<'_> {
    /// Start of the window, milliseconds since the epoch.
    pub fn window_start(&self) -> i64 {
        self.times[0]
    }
    /// Times of the first and the last record of a session.
    pub fn session(&self) -> (i64, i64) {
        (self.times[1], self.times[0])
    }
}

#[derive(Debug)]
struct Row {
    times: [i64; 2],
    timestamp: i64,
    /// The end offset of the row's value in `WindowList::bytes`.
    end: usize,
}

/// Windows or sessions of one key, in the order they were read.
#[derive(Debug, Default)]
pub struct WindowList {
    bytes: Vec<u8>,
    rows: Vec<Row>,
}

impl WindowList {
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.rows.clear();
    }

    pub(crate) fn push(&mut self, times: [i64; 2], value: &[u8], timestamp: i64) {
        self.bytes.extend_from_slice(value);
        let end = self.bytes.len();
        self.rows.push(Row { times, timestamp, end });
    }

    /// Returns the number of rows.
    #[expect(clippy::len_without_is_empty, reason = "no caller needs it")]
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Iterates over all rows.
    pub fn rows(&self) -> impl Iterator<Item = ListedRow<'_>> {
        let mut from = 0;
        self.rows.iter().map(move |row| {
            let value = self.bytes.get(from..row.end).unwrap_or_default();
            from = row.end;
            ListedRow {
                times: row.times,
                value,
                timestamp: row.timestamp,
            }
        })
    }

    /// Iterates over the start and the value of each window.
    pub fn iter(&self) -> impl Iterator<Item = (i64, &[u8])> {
        self.rows().map(|row| (row.window_start(), row.value))
    }
}
