//! Keeps the ID of the current application in a thread-local variable.
//!
//! Serdes are created before their application, and custom serdes wrap others, so no argument could carry its ID to
//! all of them. Schema registry serdes read it once, to derive the subject names for state stores.
use std::cell::RefCell;

thread_local! {
    static CURRENT: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Returns the application ID on the threads of an instance and during its interactive queries.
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
