//! The sources and sinks of a running application.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering::SeqCst},
};

use crate::{
    connect::{SinkOptions, SourceOptions},
    dsl::{
        internal::{calls::Spawn, mutants::is_injected},
        topology::Topology,
    },
    task::Task,
};

/// The sources and sinks of an application, after their checks at start-up.
#[derive(Default)]
pub(crate) struct Connectors {
    pub(crate) sources: Vec<Arc<SourcePlan>>,
    pub(crate) sinks: Vec<Arc<SinkPlan>>,
}

impl Connectors {
    /// Returns the event time up to which all sources of `topic` have written their messages, or -1 while it is
    /// unknown. Returns `None` if no source limits the topic's event time. Fetch end offsets only after calling this.
    pub(crate) fn watermark_ms(&self, topic: &str) -> Option<i64> {
        let sources = self
            .sources
            .iter()
            .filter(|s| s.limits_event_time && s.endpoint.topic == topic);
        let lowest = sources.map(|source| source.watermark_ms.load(SeqCst)).min();
        lowest.filter(|_| !is_injected("SourceTimeIgnored"))
    }

    /// Returns the wall-clock time to use for `close_when_idle`. It is capped, so that an idle task cannot advance its
    /// event time beyond the watermarks of the sources that write its input topics.
    pub(crate) fn idle_clock(&self, task: &Task, topology: &Topology, wall_ms: i64) -> i64 {
        let Some(delay) = topology.event_time().idle_delay().filter(|_| !self.sources.is_empty()) else {
            return wall_ms;
        };
        let delay_ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
        let limits = task.partitions().filter_map(|input| self.watermark_ms(&input.topic));
        limits.map(|time| time.saturating_add(delay_ms)).fold(wall_ms, i64::min)
    }
}

/// The properties that sources and sinks share.
pub(crate) struct Endpoint {
    pub(crate) name: String,
    pub(crate) topic: String,
    pub(crate) description: String,
    /// The sub-topology whose task assignment decides which instance runs each split or partition.
    pub(in crate::runtime) subtopology: u32,
    pub(in crate::runtime) executor: Arc<dyn Spawn>,
}

pub(crate) struct SourcePlan {
    pub(crate) endpoint: Endpoint,
    pub(in crate::runtime) options: SourceOptions,
    /// The split names, in the same order on every instance.
    pub(crate) splits: Vec<String>,
    /// Whether event time must wait for this source. True if the topology reads its topic and can advance time when
    /// idle.
    pub(in crate::runtime) limits_event_time: bool,
    /// The lowest committed watermark of the splits, if `limits_event_time` is set.
    pub(in crate::runtime) watermark_ms: AtomicI64,
}

impl SourcePlan {
    pub(in crate::runtime) fn set_watermark(&self, time: i64) {
        self.watermark_ms.store(time, SeqCst);
    }

    /// Returns the key of a split in the positions topic. A warm start stores its positions there too, under topic
    /// names. The keys cannot collide, because a topic name has no slash.
    pub(crate) fn key(&self, split: &str) -> String {
        format!("{}/{split}", self.endpoint.name)
    }
}

pub(crate) struct SinkPlan {
    pub(crate) endpoint: Endpoint,
    pub(in crate::runtime) options: SinkOptions,
    pub(in crate::runtime) pauses_on_failure: bool,
    /// The consumer group that stores the sink's offsets.
    pub(crate) group: String,
    /// All partitions that this instance had at this wall-clock time have a status.
    pub(in crate::runtime) assigned_ms: AtomicI64,
}
