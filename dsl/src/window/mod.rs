//! Window definitions and grace periods.
//!
//! Lengths are given as [`Duration`](std::time::Duration) (see [`millis`], [`seconds`], [`minutes`], [`hours`],
//! [`days`]) and stored as whole milliseconds. Building the topology reports invalid definitions.
#[cfg(feature = "calendar")]
mod calendar;
mod duration;
mod emit;
mod join;
mod session;
mod shared;
mod sliding;
mod time;
mod unlimited;
mod windowed;

#[cfg(feature = "calendar")]
pub use calendar::CalendarWindows;
pub use duration::{days, hours, millis, minutes, seconds};
pub use emit::EmitStrategy;
pub use join::JoinWindows;
pub use session::SessionWindows;
pub use sliding::SlidingWindows;
pub use time::TimeWindows;
pub use unlimited::UnlimitedWindows;
pub use windowed::{Window, Windowed};

pub(crate) use duration::{DAY_MS, whole_millis};
pub(crate) use emit::Emission;
pub(crate) use shared::{Alignment, SharedWindows};

/// Whether `grace` has been called. Definitions of the same windows are equal either way.
#[derive(Clone, Copy, Debug, Eq)]
pub(crate) struct StatesGrace(pub(crate) bool);

impl PartialEq for StatesGrace {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// Windows that depend only on a record's timestamp: tumbling, hopping, calendar and unlimited windows.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not say what windows are wanted",
    label = "no definition of windows",
    note = "give `TimeWindows`, `SlidingWindows`, `SessionWindows` or `UnlimitedWindows`, or implement `Windows`"
)]
pub trait Windows: Clone + Send + Sync + 'static {
    /// Calls `f` for each window that holds `timestamp` (milliseconds since the epoch), earliest start first, until `f`
    /// fails.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::window::Windows;
    /// let mut starts = Vec::new();
    /// TimeWindows::of(millis(10)).advance_by(millis(5)).each(12, |window| {
    ///     starts.push(window.start);
    ///     Ok::<(), std::fmt::Error>(())
    /// })?;
    /// assert_eq!(starts, [5, 10]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    fn each<E>(&self, timestamp: i64, f: impl FnMut(Window) -> Result<(), E>) -> Result<(), E>;
    /// Length of a window in milliseconds; `i64::MAX` without an end. If lengths vary, return the longest: a final result is
    /// emitted this long, plus the grace period, after the start of its window.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::window::Windows;
    /// assert_eq!(TimeWindows::of(seconds(10)).size_ms(), 10_000);
    /// assert_eq!(UnlimitedWindows::of().size_ms(), i64::MAX);
    /// ```
    fn size_ms(&self) -> i64;
    /// Returns the grace period in milliseconds: how long after its end a window accepts records.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::window::Windows;
    /// assert_eq!(TimeWindows::of(seconds(10)).grace(seconds(5)).grace_ms(), 5_000);
    /// ```
    fn grace_ms(&self) -> i64;
    /// Returns whether a window ever closes, so that results can wait for it.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::window::Windows;
    /// assert!(TimeWindows::of(seconds(10)).closes());
    /// assert!(!UnlimitedWindows::of().closes());
    /// ```
    fn closes(&self) -> bool;
    /// Returns the build error message if the definition is invalid.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::window::Windows;
    /// let builder = StreamsBuilder::exact();
    /// let windows = TimeWindows::of(seconds(10)).advance_by(seconds(20)).grace(seconds(0)); // leaves gaps
    /// let problem = windows.problem().ok_or("none")?;
    /// builder.stream::<String, i64>("in").group_by_key().windowed_by(windows).count();
    /// assert!(builder.build().is_err_and(|e| e.to_string().contains(&problem)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    fn problem(&self) -> Option<String>;
}
