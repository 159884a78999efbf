//! Keeps the ID of the current application in a thread-local variable.
//!
//! Schema registry serdes read the ID once, to derive the subject names for state stores. The ID cannot be passed as an
//! argument: serdes are created before their application, and a custom serde may hide another serde inside it.
use std::cell::RefCell;

thread_local! {
    static CURRENT: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Returns the application ID if called on a thread of an instance or during an interactive query, otherwise `None`.
pub fn current_application_id() -> Option<String> {
    CURRENT.with_borrow(Clone::clone)
}

/// Runs `work` with this application ID as the current one, and restores the previous ID afterwards.
pub(crate) fn within<T>(application_id: Option<String>, work: impl FnOnce() -> T) -> T {
    struct Restore(Option<String>);
    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0.take());
        }
    }
    let _outer = Restore(CURRENT.replace(application_id));
    work()
}
