//! Stops the running instances when the process exits without closing them.
//!
//! `exit` destroys RocksDB's static objects while other threads still run. Using RocksDB after that aborts the process.
use std::{
    sync::{Arc, Mutex, Once, PoisonError, Weak},
    time::{Duration, Instant},
};

/// The longest wait for the instances to stop. A thread that is blocked, or that called `exit` itself, never stops.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);

pub(in crate::runtime) type Kill = dyn Fn() + Send + Sync;

static RUNNING: Mutex<Vec<Weak<Kill>>> = Mutex::new(Vec::new());

/// Registers `kill` to run when the process exits. The exit then waits until the returned guard is dropped.
pub(in crate::runtime) fn guard(kill: impl Fn() + Send + Sync + 'static) -> Arc<Kill> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        // Exit hooks and static destructors run in reverse order. RocksDB must register its own first, so that they run
        // after our threads have stopped.
        crate::state::internal::initialize_rocksdb();
        shutdown_hooks::add_shutdown_hook(stop_all);
    });
    let kill: Arc<Kill> = Arc::new(kill);
    let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    running.retain(|instance| instance.strong_count() > 0);
    running.push(Arc::downgrade(&kill));
    kill
}

extern "C" fn stop_all() {
    let running = std::mem::take(&mut *RUNNING.lock().unwrap_or_else(PoisonError::into_inner));
    running.iter().filter_map(Weak::upgrade).for_each(|kill| kill());
    let start = Instant::now();
    while running.iter().any(|instance| instance.strong_count() > 0) && start.elapsed() < EXIT_TIMEOUT {
        std::thread::sleep(Duration::from_millis(2));
    }
}
