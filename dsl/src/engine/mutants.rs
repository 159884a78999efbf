//! Injected bugs of operators, for mutation tests. An optimized build without the feature `mutants` contains none.
use std::cell::Cell;

/// Whether [`inject`] has an effect in this build.
pub const AVAILABLE: bool = cfg!(any(feature = "mutants", debug_assertions));

thread_local! {
    static INJECTED: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Activates the named bug on the current thread. `None` deactivates it.
pub fn inject(name: Option<&'static str>) {
    INJECTED.set(name);
}

/// The former name of [`inject`].
#[deprecated(note = "renamed to `inject`")]
pub fn plant(name: Option<&'static str>) {
    inject(name);
}

/// Whether the bug of this name is active on the current thread.
#[inline]
pub fn is_injected(name: &str) -> bool {
    AVAILABLE && INJECTED.get() == Some(name)
}

/// The former name of [`is_injected`].
#[inline]
#[deprecated(note = "renamed to `is_injected`")]
pub fn planted(name: &str) -> bool {
    is_injected(name)
}
