//! Runs the time hook of a task in each round, and confirms with the brokers that its input is idle. The *time hook*
//! advances the clocks of the operators without a record, and emits what is due, such as closed windows.

use std::time::Duration;

use super::round::Round;
use crate::{
    clock::Now,
    cluster::internal::Consumer,
    error::{Error, ErrorKind, Result},
    runtime::stream::context::ThreadContext,
    task::Task,
};

/// The shortest and the longest interval between two lookups of a task's end offsets.
const LOOKUP_INTERVAL: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(30));
/// End offset lookups block the thread, so they may take only about `1 / LOOKUP_SHARE` of its time.
const LOOKUP_SHARE: u32 = 10;

/// Advances the time of a task, and returns whether work is left. `tasks` is the number of tasks of the thread.
pub(super) fn advance(
    task: &mut Task,
    consumer: &mut dyn Consumer,
    cx: &ThreadContext,
    (now, tasks): (Now, usize),
    round: &mut Round<'_>,
) -> Result<bool> {
    // An empty fetch does not prove idleness: the consumer may be disconnected or blocked by an open transaction.
    if now.elapsed >= task.next_lookup_at()
        && let wall_ms = cx.connectors.idle_clock(task, &cx.topology, now.wall_ms)
        && let Some(partitions) = task.ends_wanted(wall_ms)
    {
        let start = cx.clock.now();
        let bounds: std::result::Result<Option<Vec<_>>, _> = partitions.iter().map(|p| consumer.bounds(p)).collect();
        match bounds {
            Ok(Some(bounds)) => task.found_ends(wall_ms, bounds.into_iter().map(|(_, end)| end).collect()),
            Ok(None) => {
                let message = "close_when_idle needs a consumer that implements Consumer::bounds";
                return Err(Error::new(ErrorKind::Configuration, message));
            }
            Err(error) => {
                tracing::debug!(task = &**task.name(), %error, "could not look up end offsets; time does not advance")
            }
        }
        let pause_factor = LOOKUP_SHARE.saturating_mul(u32::try_from(tasks).unwrap_or(u32::MAX));
        let pause = cx.clock.now().saturating_sub(start).saturating_mul(pause_factor);
        task.defer_lookup(now.elapsed + pause.clamp(LOOKUP_INTERVAL.0, LOOKUP_INTERVAL.1));
        round.has_time();
    }
    task.resume_timers(consumer);
    // A task processes no input while its time hook emits results. Its input may already be buffered when the hook
    // finishes, so no fetch would wake the thread. Report that work is left in that case too.
    let was_emitting = task.graph().is_emitting();
    task.advance_time(now.wall_ms, cx.stop.finished_stages(), || round.can_continue())?;
    Ok((was_emitting || task.graph().is_emitting()) && !task.graph().calls().is_full())
}
