//! Injected bugs of operators, for mutation tests. They need the feature `mutants`.
use std::cell::Cell;

/// Whether this build contains all bugs.
pub const AVAILABLE: bool = cfg!(feature = "mutants");

thread_local! {
    static INJECTED: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Activates the named bug on the current thread. `None` deactivates it.
pub fn inject(name: Option<&'static str>) {
    INJECTED.set(name);
}

/// Whether the bug of this name is active on the current thread.
#[inline(always)]
pub fn is_injected(name: &str) -> bool {
    AVAILABLE && INJECTED.get() == Some(name)
}

/// The one bug that every debug build contains, because a test injects it without the feature.
pub(crate) fn is_stamp_not_committed() -> bool {
    (AVAILABLE || cfg!(debug_assertions)) && INJECTED.get() == Some("StampNotCommitted")
}
