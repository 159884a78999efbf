//! Type-erased window definitions.
use std::{
    any::Any,
    ops::ControlFlow,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use super::{TimeWindows, UnlimitedWindows, Window, Windows};

/// `Windows` without the generic function, so that it can be a trait object.
trait AnyWindows: Send + Sync {
    fn each(&self, timestamp: i64, f: &mut dyn FnMut(Window) -> ControlFlow<()>);
    fn size_ms(&self) -> i64;
    fn grace_ms(&self) -> i64;
    fn closes(&self) -> bool;
    fn problem(&self) -> Option<String>;
    fn as_time_windows(&self) -> Option<&TimeWindows>;
    fn alignment(&self) -> Alignment<'_>;
}
impl<W: Windows> AnyWindows for W {
    fn each(&self, timestamp: i64, f: &mut dyn FnMut(Window) -> ControlFlow<()>) {
        // The caller's closure keeps the error.
        let _ = Windows::each(self, timestamp, |window| match f(window) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(()) => Err(()),
        });
    }
    fn size_ms(&self) -> i64 {
        Windows::size_ms(self)
    }
    fn grace_ms(&self) -> i64 {
        Windows::grace_ms(self)
    }
    fn closes(&self) -> bool {
        Windows::closes(self)
    }
    fn problem(&self) -> Option<String> {
        Windows::problem(self)
    }
    fn as_time_windows(&self) -> Option<&TimeWindows> {
        (self as &dyn Any).downcast_ref()
    }
    fn alignment(&self) -> Alignment<'_> {
        let windows = self as &dyn Any;
        #[cfg(feature = "calendar")]
        if let Some(calendar) = windows.downcast_ref::<super::CalendarWindows>() {
            return calendar.alignment();
        }
        match (
            windows.downcast_ref::<TimeWindows>(),
            windows.downcast_ref::<UnlimitedWindows>(),
        ) {
            (Some(time), _) => Alignment::Every(time.advance_ms),
            (_, Some(unlimited)) => Alignment::From(unlimited.start_ms),
            _ => Alignment::Custom,
        }
    }
}

/// Where windows start, in milliseconds.
pub(crate) enum Alignment<'a> {
    Every(i64),
    From(i64),
    #[cfg_attr(
        not(feature = "calendar"),
        expect(dead_code, reason = "only calendar windows create it")
    )]
    Calendar {
        period: &'static str,
        zone: &'a str,
        offset_ms: i64,
        states_grace: bool,
    },
    Custom,
}

/// Any window definition that depends only on a record's timestamp.
#[derive(Clone)]
pub(crate) struct SharedWindows(Arc<dyn AnyWindows>);

impl SharedWindows {
    pub(crate) fn new(windows: impl Windows) -> Self {
        Self(Arc::new(windows))
    }
    /// Calls `f` for each window that holds `timestamp`, earliest start first, until `f` fails.
    pub(crate) fn each<E>(&self, timestamp: i64, mut f: impl FnMut(Window) -> Result<(), E>) -> Result<(), E> {
        let mut result = Ok(());
        self.0.each(timestamp, &mut |window| match f(window) {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => {
                result = Err(error);
                ControlFlow::Break(())
            }
        });
        result
    }
    pub(crate) fn size_ms(&self) -> i64 {
        self.0.size_ms()
    }
    pub(crate) fn grace_ms(&self) -> i64 {
        self.0.grace_ms()
    }
    pub(crate) fn alignment(&self) -> Alignment<'_> {
        self.0.alignment()
    }
    pub(crate) fn closes(&self) -> bool {
        self.0.closes()
    }
    pub(crate) fn problem(&self) -> Option<String> {
        self.0.problem()
    }
    /// Returns whether these are tumbling `TimeWindows`. Each timestamp then has one window, found without user code.
    pub(crate) fn tumbles(&self) -> bool {
        self.0.as_time_windows().is_some_and(TimeWindows::tumbles)
    }
    pub(crate) fn states_grace(&self) -> bool {
        match self.alignment() {
            Alignment::Calendar { states_grace, .. } => states_grace,
            _ => self.0.as_time_windows().is_none_or(|windows| windows.states_grace.0),
        }
    }
    pub(crate) fn vary_in_length(&self) -> bool {
        matches!(self.alignment(), Alignment::Calendar { .. } | Alignment::Custom)
    }
    /// Returns the window that begins at `start`, if windows vary in length. Stores keep only the start.
    pub(crate) fn starting_at(&self, start: i64) -> Option<Window> {
        let find = || {
            self.each(start, |window| if window.start == start { Err(window) } else { Ok(()) })
                .err()
        };
        // Ignore a panic in the user's `Windows::each` here. It is reported when it happens during record processing.
        self.vary_in_length()
            .then(|| catch_unwind(AssertUnwindSafe(find)).ok()?)?
    }
    /// The start of the first window that holds `timestamp`.
    pub(crate) fn first_start(&self, timestamp: i64) -> Option<i64> {
        self.each(timestamp, |window| Err(window.start)).err()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::window::millis;

    #[test]
    fn only_tumbling_windows_are_prefetched() {
        let tumbling = SharedWindows::new(TimeWindows::of(millis(10)));
        assert_eq!((tumbling.tumbles(), tumbling.first_start(12)), (true, Some(10)));
        let hopping = TimeWindows::of(millis(10)).advance_by(millis(5));
        assert!(!SharedWindows::new(hopping).tumbles());
        assert!(!SharedWindows::new(UnlimitedWindows::default()).tumbles());
    }

    #[test]
    fn iteration_stops_at_the_first_error() {
        let windows = SharedWindows::new(TimeWindows::of(millis(10)).advance_by(millis(5)));
        let mut seen = Vec::new();
        let result = windows.each(12, |window| {
            seen.push(window.start);
            Err("enough")
        });
        assert_eq!((result, seen), (Err("enough"), vec![5]));
    }
}
