//! Window stores with named options instead of positional durations and flags.
use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use super::{Store, StoreFailure, TimedRow, TimestampedWindowStore, WindowStore};

/// Options for [`Store::window_with`].
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct WindowOptions {
    retention: Duration,
    size: Duration,
    duplicates: bool,
    timestamped: bool,
}

impl WindowOptions {
    /// Keeps each window for this much stream time after its start.
    pub fn retention(retention: Duration) -> Self {
        Self {
            retention,
            size: Duration::from_millis(1),
            duplicates: false,
            timestamped: false,
        }
    }

    /// Sets the window size, which must not exceed the retention. Default: 1 ms, for single events.
    pub fn size(self, size: Duration) -> Self {
        Self { size, ..self }
    }

    /// Keeps every value of a key and window. By default, a value replaces the previous one.
    #[doc(alias = "retainDuplicates")]
    pub fn retain_duplicates(self) -> Self {
        Self {
            duplicates: true,
            ..self
        }
    }

    /// Stores a timestamp with each value. The handle is then a [`TimestampedWindowStore`].
    pub fn timestamped(self) -> Self {
        Self {
            timestamped: true,
            ..self
        }
    }
}

impl<K: 'static, V: 'static> Store<K, V> {
    /// Like [`window`](Self::window), with named options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::{dsl::store::WindowOptions, prelude::*};
    /// let recent = Store::<String, i64>::window_with("recent", WindowOptions::retention(days(1)).retain_duplicates());
    /// StreamsBuilder::exact().add_state_store(recent);
    /// ```
    pub fn window_with(name: impl Into<Arc<str>>, options: WindowOptions) -> Self {
        if options.timestamped {
            Self::timestamped_window(name, options.retention, options.size, options.duplicates)
        } else {
            Self::window(name, options.retention, options.size, options.duplicates)
        }
    }
}

impl<K, V> WindowStore<K, V> {
    /// Returns the windows of a key that start in a range of epoch milliseconds, as (start, value), oldest first.
    pub fn oldest_first(
        &self,
        key: &K,
        starts: RangeInclusive<i64>,
    ) -> Result<impl Iterator<Item = Result<(i64, V), StoreFailure>>, StoreFailure> {
        self.fetch(key, *starts.start(), *starts.end(), false)
    }

    /// Returns the windows of a key that start in a range of epoch milliseconds, as (start, value), newest first.
    pub fn newest_first(
        &self,
        key: &K,
        starts: RangeInclusive<i64>,
    ) -> Result<impl Iterator<Item = Result<(i64, V), StoreFailure>>, StoreFailure> {
        self.fetch(key, *starts.start(), *starts.end(), true)
    }
}

impl<K, V, R: TimedRow<V>> TimestampedWindowStore<K, V, R> {
    /// Returns the windows of a key that start in a range of epoch milliseconds, as (start, value), oldest first.
    pub fn oldest_first(
        &self,
        key: &K,
        starts: RangeInclusive<i64>,
    ) -> Result<impl Iterator<Item = Result<(i64, R), StoreFailure>>, StoreFailure> {
        self.fetch(key, *starts.start(), *starts.end(), false)
    }

    /// Returns the windows of a key that start in a range of epoch milliseconds, as (start, value), newest first.
    pub fn newest_first(
        &self,
        key: &K,
        starts: RangeInclusive<i64>,
    ) -> Result<impl Iterator<Item = Result<(i64, R), StoreFailure>>, StoreFailure> {
        self.fetch(key, *starts.start(), *starts.end(), true)
    }
}
