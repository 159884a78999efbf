//! Runs the calls of async operators and adapters on the application's tokio runtime.

use std::{sync::Arc, time::Duration};

use tokio::{runtime::Handle, time::Instant};

use crate::dsl::internal::calls::{BoxFuture, CallRuntime, Spawn};

struct Tokio {
    handle: Handle,
    start: Instant,
}

/// Creates a `CallRuntime` on the caller's tokio runtime.
pub(crate) fn on_current_runtime() -> Arc<CallRuntime> {
    CallRuntime::new(current_executor())
}

pub(crate) fn current_executor() -> Arc<dyn Spawn> {
    Arc::new(Tokio {
        handle: Handle::current(),
        start: Instant::now(),
    })
}

impl Spawn for Tokio {
    fn spawn(&self, future: BoxFuture<()>) {
        self.handle.spawn(future);
    }

    fn now(&self) -> Duration {
        self.start.elapsed()
    }

    fn sleep_until(&self, deadline: Duration) -> BoxFuture<()> {
        // `unconstrained` lets the timeout fire even if the call has used up tokio's cooperative scheduling budget.
        Box::pin(tokio::task::unconstrained(tokio::time::sleep(
            deadline.saturating_sub(self.now()),
        )))
    }
}
