//! Decides how long a drain waits for source partitions with `sort_within` or `written_by`, whose clocks can be far behind
//! the others. The service takes no new input meanwhile, so it waits only if that can end before the promotion's timeout.
use std::collections::BTreeMap;

use super::{
    coordinator::phase_timeout,
    log::Log,
    progress::Progress,
    service::{Switch, rejection},
};
use crate::{
    clock::millis,
    cluster::TopicPartition,
    runtime::io::retry::{Failure, pending},
};

#[derive(Default)]
pub(super) struct SortedSources {
    /// Rises while the wait is worth continuing, although no offset may change.
    pub(super) progress: i64,
    began_ms: Option<i64>,
    /// For each awaited partition, its end offset when the wait began, and its latest clock.
    awaited: BTreeMap<TopicPartition, (i64, i64)>,
}

impl SortedSources {
    /// Called while a drain is incomplete. If a sorted partition is the cause, returns a failure that names it.
    pub(super) fn review(&mut self, log: &Log<'_>, switch: &Switch, versions: &[&Progress]) -> Option<Failure> {
        let (now_ms, timeout_ms) = (log.timer.now().wall_ms, millis(phase_timeout(&log.service)));
        let (began_ms, mut failure) = (*self.began_ms.get_or_insert(now_ms), None);
        for version in versions {
            let bounds = version.program(log).sort_bounds_ms;
            for (partition, input) in &version.inputs {
                let clock_ms = input.marks.clock_ms;
                let is_awaited = !input.marks.follows() && clock_ms < switch.clock && switch.clock <= now_ms;
                let Some(bound_ms) = bounds.get(&*partition.topic).filter(|_| is_awaited) else {
                    continue;
                };
                // The clock of a partition that goes quiet stands for up to twice the bound.
                let idle_until = began_ms.saturating_add(bound_ms.saturating_mul(2));
                let may_be_idle = now_ms < idle_until && idle_until < switch.expires_ms - timeout_ms;
                let (end, seen_ms) = (self.awaited.entry(partition.clone())).or_insert((input.log.end, clock_ms));
                self.progress += i64::from(may_be_idle || clock_ms > *seen_ms);
                *seen_ms = clock_ms.max(*seen_ms);
                // Without a backlog, its clock advances only as fast as the wall clock.
                let is_too_slow = input.read() >= *end && switch.clock - clock_ms > switch.expires_ms - now_ms;
                let message = || describe(partition, clock_ms, switch.clock, *bound_ms);
                if is_too_slow && !may_be_idle && now_ms > began_ms + timeout_ms && switch.can_cancel() {
                    return Some(rejection(message()).into());
                }
                failure = failure.or_else(|| Some(pending(&message())));
            }
        }
        failure.or_else(|| unsorted_follower(log, switch, versions.last()?))
    }
}

/// A follower that does not sort has already processed records that the live version still holds.
fn unsorted_follower(log: &Log<'_>, switch: &Switch, new: &Progress) -> Option<Failure> {
    let (live, own) = (&log.service.versions.get(&switch.from)?.program, new.program(log));
    let is_unsorted = |topic: &&String| own.sources.contains(*topic) && !own.sort_bounds_ms.contains_key(*topic);
    let topic = live.sort_bounds_ms.keys().find(is_unsorted)?;
    new.inputs
        .values()
        .any(|input| input.marks.step < switch.step)
        .then(|| {
            pending(&format!(
                "{} has not drained; {} sorts {topic}, so its follower needs written_by or sort_within too, if only with zero",
                switch.to, switch.from
            ))
        })
}

fn describe(partition: &TopicPartition, clock_ms: i64, switch_ms: i64, bound_ms: i64) -> String {
    let advice = match bound_ms {
        0 => {
            "an application that writes it must be running, and needs close_when_idle if its input is quiet".to_owned()
        }
        _ => format!(
            "a quiet one can take {} s, twice its bound",
            bound_ms.unsigned_abs().div_ceil(500)
        ),
    };
    format!(
        "the sorted source {}-{} has reached the time {clock_ms}, but the switch is at {switch_ms}; {advice}; to pause the \
         service until it gets there, repeat the promotion with a longer timeout",
        partition.topic, partition.partition
    )
}
