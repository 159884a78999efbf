//! Explains in the log and the web UI why results are not in the output yet.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::counters::Metrics;
use crate::{
    clock::millis,
    cluster::TaskId,
    config::StreamsConfig,
    dsl::{
        internal::{Held, IntoOrdered, duration_call},
        topology::Topology,
    },
    task::{
        order::Awaited,
        task_name,
        waits::{Cause, Unchanged, Wait},
    },
};

/// An instance that is processing records logs only waits of this length. It exceeds the default commit intervals.
const MIN_WAIT_WHILE_BUSY: Duration = Duration::from_secs(60);
/// A wait is logged again only after it has been absent for this time.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// Fetching a record takes about this long.
const MIN_DELAY_MS: i64 = 20;
const MAX_NAMES: usize = 3;

/// The waits of all tasks that have one cause.
pub(crate) struct Explanation {
    /// Completes "results wait for".
    pub(crate) waits_for: &'static str,
    /// Names the operators or partitions, the tasks and the setting.
    pub(crate) text: String,
}

/// Returns one explanation for each cause.
pub(crate) fn explain(mut waits: Vec<(TaskId, Wait)>, config: &StreamsConfig, topology: &Topology) -> Vec<Explanation> {
    // A source that has its own `max_delay` needs no advice.
    let has_own =
        |topic: &str| (topology.plan().order_plan().timings.get(topic)).is_some_and(|own| own.max_delay.is_some());
    waits.retain(|(_, wait)| wait.cause != Cause::QuietSource || !has_own(&wait.subject));
    // Records that take longer than `max_delay` are late, and have their own warning.
    let usual_ms = millis(topology.event_time().producer_delay());
    waits.retain(|(_, wait)| wait.delay_ms.is_none_or(|ms| ms <= usual_ms));
    waits.sort_by_key(|(_, wait)| wait.cause);
    let explain_cause = |waits: &[(TaskId, Wait)]| {
        let cause = waits[0].1.cause;
        let tasks: BTreeSet<_> = waits.iter().map(|(task, _)| task_name(*task)).into_set();
        let noun = if tasks.len() == 1 { "task" } else { "tasks" };
        let (waits_for, reason) = reason(cause, &list(&waits.iter().map(|(_, wait)| label(wait)).into_set()));
        let timings = &topology.plan().order_plan().timings;
        let sources = waits
            .iter()
            .filter_map(|(_, wait)| Some(timings.get(&wait.subject)?.name.clone()));
        let sources = Some(sources.into_set())
            .filter(|names| !names.is_empty() && matches!(cause, Cause::Order(_) | Cause::QuietSource));
        let sources = sources
            .map(|names| format!("; the source is {}", list(&names)))
            .unwrap_or_default();
        let advice = match cause {
            Cause::QuietSource => quiet_advice(waits.iter().filter_map(|(_, wait)| wait.delay_ms).max()),
            _ => advice(cause, config, topology),
        };
        let text = format!("{reason} ({noun} {}); {advice}{sources}", list(&tasks));
        Explanation { waits_for, text }
    };
    waits
        .chunk_by(|(_, a), (_, b)| a.cause == b.cause)
        .map(explain_cause)
        .collect()
}

fn label(wait: &Wait) -> String {
    match (&wait.writer, wait.partition) {
        (Some(writer), _) => format!("the input of task {writer} through {}", wait.subject),
        (None, Some(partition)) => format!("{}-{partition}", wait.subject),
        (None, None) => wait.subject.to_string(),
    }
}

fn list(names: &BTreeSet<String>) -> String {
    let first: Vec<_> = names.iter().take(MAX_NAMES).map(String::as_str).collect();
    match names.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

fn reason(cause: Cause, names: &str) -> (&'static str, String) {
    const COMMIT: &str = "a commit";
    const PARTITION: &str = "another partition";
    match cause {
        Cause::EventTime(held) => {
            let effect = match held {
                Held::OpenWindows => "close the open windows",
                Held::SuppressedUpdates => "release the suppressed updates",
                Held::UnmatchedRecords => "release the unmatched join records",
                Held::RecordsInJoinGrace => "end the join grace period",
                Held::Timers => "fire the timers",
            };
            ("later input", format!("event time must advance to {effect} of {names}"))
        }
        Cause::RecordCache => (COMMIT, format!("updates are in the record cache of {names}")),
        Cause::Transaction => (COMMIT, format!("the output for {names} is in an open transaction")),
        Cause::UpstreamTransaction => (
            PARTITION,
            format!("a producer's open transaction hides records in {names}"),
        ),
        Cause::Order(_) => (PARTITION, format!("an earlier record may still arrive from {names}")),
        Cause::QuietSource => (
            "a quiet source",
            format!("records keep waiting for max_delay while {names} is idle"),
        ),
        Cause::EmptyPartition => (PARTITION, format!("there is no new record in {names}")),
        Cause::StaleVersions => (PARTITION, format!("a versioned global table is incomplete for {names}")),
        Cause::FutureVersions => (
            PARTITION,
            format!("a record in {names} is ahead of a versioned global table"),
        ),
    }
}

/// `delay_ms` is the largest delay of the source's producers.
fn quiet_advice(delay_ms: Option<i64>) -> String {
    let call = |ms: i64| {
        format!(
            "`.max_delay({})` on its Consumed",
            duration_call(ms.saturating_mul(2).max(MIN_DELAY_MS))
        )
    };
    match delay_ms {
        Some(ms) => format!(
            "its records have taken up to {ms} ms to arrive here, which allows {}, unless another instance advises more",
            call(ms)
        ),
        None => "this instance has had no live record of it; set `max_delay` on its Consumed to twice the longest delay of its \
            producers, which millstream_source_delay_seconds shows on any instance that has had one"
            .to_owned(),
    }
}

fn advice(cause: Cause, config: &StreamsConfig, topology: &Topology) -> String {
    match cause {
        Cause::EventTime(_) => match topology.event_time().idle_delay() {
            Some(delay) => {
                format!("without input, it follows the wall clock minus EventTime::close_when_idle ({delay:?})")
            }
            None => {
                "only a record with a later timestamp advances it, unless you set EventTime::close_when_idle".into()
            }
        },
        Cause::RecordCache | Cause::Transaction => {
            let interval = config.effective_commit_interval();
            format!("lower commit_interval ({interval:?}), or set commit_when_idle(true)")
        }
        Cause::UpstreamTransaction => {
            "lower that producer's commit interval, or its transaction.timeout.ms in case it crashes".into()
        }
        Cause::Order(idle @ Awaited::IdlePartition(None)) if topology.event_time().may_use_broker_time() => format!(
            "{idle} (1s, or 20ms on Apache Kafka if the source topics have message.timestamp.type=LogAppendTime and \
             compression.type=producer)"
        ),
        Cause::Order(idle @ Awaited::IdlePartition(None)) => {
            format!("{idle} ({:?})", topology.event_time().producer_delay())
        }
        Cause::Order(Awaited::Task) => {
            let plan = topology.plan().order_plan();
            let bound = plan
                .sort_bounds
                .values()
                .max()
                .filter(|bound| !bound.is_zero())
                .copied();
            let own = plan.timings.values().filter_map(|timing| timing.max_delay).max();
            let own = own.filter(|delay| *delay > topology.event_time().producer_delay());
            let longest = bound
                .filter(|bound| *bound >= topology.plan().longest_delay())
                .map_or(Awaited::IdlePartition(own), Awaited::Bound);
            format!("{}: {}", Awaited::Task, advice(Cause::Order(longest), config, topology))
        }
        Cause::QuietSource => quiet_advice(None),
        Cause::Order(Awaited::Application) => format!(
            "the application in written_by has not passed it: {}",
            Awaited::Application
        ),
        Cause::Order(awaited) => awaited.to_string(),
        Cause::EmptyPartition => format!("lower max_task_idle ({:?})", config.max_task_idle.unwrap_or_default()),
        Cause::StaleVersions => {
            "check that its topic is readable and has no open transaction, or raise the lead time of \
            versioned_global_table"
                .into()
        }
        Cause::FutureVersions => {
            "reject records from the future with a Consumed::max_ahead of half the lead time".into()
        }
    }
}

/// Logs each wait of an instance once.
#[derive(Default)]
pub(crate) struct WaitLog {
    processed: Unchanged,
    /// When each logged wait was last seen, by cause and subject.
    logged: BTreeMap<(Cause, Arc<str>), Duration>,
}

impl WaitLog {
    pub(crate) fn step(&mut self, metrics: &Metrics, config: &StreamsConfig, topology: &Topology, now: Duration) {
        let waits = self.select(metrics.waits(), metrics.snapshot().records_processed, now);
        for Explanation { waits_for, text } in explain(waits, config, topology) {
            tracing::info!("results wait for {waits_for}: {text}");
        }
    }

    /// Returns the waits to log now. `processed` counts the records of the instance.
    fn select(&mut self, mut waits: Vec<(TaskId, Wait)>, processed: u64, now: Duration) -> Vec<(TaskId, Wait)> {
        let is_idle = self.processed.observe(Some(processed), now).is_some();
        let key = |wait: &Wait| (wait.cause, wait.subject.clone());
        self.logged.retain(|_, seen| now < *seen + FORGET_AFTER);
        waits.retain(|(_, wait)| match self.logged.get_mut(&key(wait)) {
            Some(seen) => {
                *seen = now;
                false
            }
            None => is_idle || wait.cause == Cause::QuietSource || wait.lasting >= MIN_WAIT_WHILE_BUSY,
        });
        self.logged.extend(waits.iter().map(|(_, wait)| (key(wait), now)));
        waits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds of one hour at which a wait is logged. `sample` gives its length and the processed records.
    fn logged_at(sample: impl Fn(u64) -> (Option<u64>, u64)) -> Vec<u64> {
        let mut log = WaitLog::default();
        let wait = |seconds| Wait {
            cause: Cause::RecordCache,
            subject: "count".into(),
            partition: None,
            writer: None,
            lasting: Duration::from_secs(seconds),
            delay_ms: None,
        };
        let is_logged = |second: &u64| {
            let (lasting, processed) = sample(*second);
            let waits = Vec::from_iter(lasting.map(|seconds| (TaskId::new(0, 0), wait(seconds))));
            !log.select(waits, processed, Duration::from_secs(*second)).is_empty()
        };
        (0..3_600).filter(is_logged).collect()
    }

    #[test]
    fn wait_is_logged_again_only_after_a_long_absence() {
        assert_eq!(logged_at(|s| (Some(s), 3)), [2]);
        assert_eq!(logged_at(|s| ((s % 100 == 5).then_some(2), 3)), [5]);
        assert_eq!(logged_at(|s| ((s % 2_000 == 5).then_some(2), 3)), [5, 2_005]);
    }

    #[test]
    fn busy_instance_logs_only_long_waits() {
        assert!(logged_at(|s| (Some(s % 30), s)).is_empty());
        assert_eq!(logged_at(|s| (Some(s), s)), [60]);
    }
}
