//! The application that a thread works for.
//!
//! Serdes are created before their application, and custom serdes wrap others, so no argument could carry its ID to
//! all of them. Those of a schema registry read it once, to name the subject of their state.
use std::cell::RefCell;

thread_local! {
    static CURRENT: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Returns the application ID on the threads of an instance and during its interactive queries.
pub fn current_application_id() -> Option<String> {
    CURRENT.with_borrow(Clone::clone)
}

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
