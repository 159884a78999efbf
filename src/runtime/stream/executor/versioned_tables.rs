//! Wakes a thread whose tasks wait for a versioned global table, and reports long waits.

use std::time::Duration;

use super::{TaskExecutor, round::RoundOutcome};
use crate::{clock::Now, log_throttle, runtime::stream::tasks::TaskManager, task::Blocked};

const POLL: Duration = Duration::from_millis(10);
const WARN_AFTER: Duration = Duration::from_secs(5);
const STALE_WARNING: &str = "tasks wait because a versioned global table has not been read to its end; check its brokers and \
    look for an open transaction in its topic, or for a stream time in the future";
const AHEAD_WARNING: &str = "a record from the future waits until a versioned global table is complete for its time, and blocks \
    its task; reject such records with a Consumed::max_ahead of at most half the lead time";

/// The time since which at least one task has been waiting.
#[derive(Default)]
pub(super) struct TableWait(Option<Duration>);

impl TaskExecutor {
    /// Schedules a wake-up while a task waits, and warns about a long wait. Runs after each round.
    pub(super) fn watch_versioned_tables(&mut self, manager: &TaskManager, now: Now, work: &mut RoundOutcome) {
        let waiting = manager.running().find_map(|task| match task.blocked()? {
            Blocked::StaleTable => Some((task, STALE_WARNING)),
            Blocked::AheadOfTable(_) => Some((task, AHEAD_WARNING)),
            _ => None,
        });
        let Some((task, message)) = waiting else {
            self.table_wait.0 = None;
            return;
        };
        work.wake_by(now.elapsed + POLL);
        let since = *self.table_wait.0.get_or_insert(now.elapsed);
        if now.elapsed > since + WARN_AFTER && log_throttle::left_out(message).is_some() {
            let (timestamp, complete_until) = (task.graph().context().awaited_version(), self.cx.complete_until.get());
            tracing::warn!(task = &**task.name(), timestamp, complete_until, "{message}");
        }
    }
}
