//! Waiting, unique names and the test application.
use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant, UNIX_EPOCH},
};

use millstream::cluster::Waker;

/// Ends a test that hangs. It must stay well below the five minutes after which clients refresh their metadata anyway.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Polls until there is a value. The pause grows, because some conditions read whole topics.
#[track_caller]
pub(crate) fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(start.elapsed() < TIMEOUT, "timed out waiting: {what}");
        std::thread::sleep((start.elapsed() / 20).clamp(Duration::from_millis(1), Duration::from_millis(50)));
    }
}

#[track_caller]
pub(crate) fn until(what: &str, mut done: impl FnMut() -> bool) {
    wait_for(what, || done().then_some(()));
}

/// Returns a name that no other test or earlier run has used.
pub(crate) fn unique(name: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let now = UNIX_EPOCH.elapsed().unwrap().as_millis();
    format!("{name}-{now}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// `cargo xtask test --all` names an optimised build for the extended tests.
pub(crate) fn counting_app() -> PathBuf {
    std::env::var_os("MILLSTREAM_TEST_APP").map_or(env!("CARGO_BIN_EXE_counting-app").into(), PathBuf::from)
}

#[derive(Default)]
pub(crate) struct Wakes(pub(crate) AtomicU32);
impl Waker for Wakes {
    fn wake(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

pub(crate) fn waker() -> Arc<Wakes> {
    Arc::default()
}
