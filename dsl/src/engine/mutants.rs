//! Injected bugs of operators, for mutation tests. An optimized build without the feature `mutants` contains none.
use std::cell::Cell;

/// Whether [`plant`] has an effect in this build.
pub const AVAILABLE: bool = cfg!(any(feature = "mutants", debug_assertions));

thread_local! {
    static PLANTED: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Activates the bug of this name on the current thread, or none.
pub fn plant(name: Option<&'static str>) {
    PLANTED.set(name);
}

/// Whether the bug of this name is active on the current thread.
#[inline]
pub fn planted(name: &str) -> bool {
    AVAILABLE && PLANTED.get() == Some(name)
}
