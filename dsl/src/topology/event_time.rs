//! How a topology treats event time: ordered repartition topics, and time that advances without input.
use std::time::Duration;

/// Event-time settings of a topology, for [`StreamsBuilder::event_time`](crate::stream::StreamsBuilder::event_time).
///
/// The default behaves like Kafka Streams: repartition topics are processed in arrival order, and only records advance time.
///
/// The rules below apply to an [ordered](Self::ordered) topology, and so to every exact one. *Due work* is work
/// that waits for a time, such as a timer. *Strict order* is order without [slack](Self::slack).
///
/// # The order
///
/// A reader cannot know whether a slow writer still has an older record, unless that writer says so. Each source record
/// therefore gets a *stamp*: the highest timestamp of its partition so far. Ties are broken by the order in which the
/// sources were declared, then by partition and offset. In an exact topology, the sources of a joined table move before
/// those of its stream, unless the two share one. In any other, declare the table first.
/// Disorder within a source partition is kept, unless the source has `Consumed::sort_within`. Its stamp is then the
/// record's own timestamp, but at least the highest one minus the bound.
///
/// Due work is stamped with its due time. Everything that a record or due work causes carries its stamp through all
/// repartition topics. A reader processes the lowest stamp once every writer has promised not to send a lower one.
/// Writers send these promises as marker records, or through the application's progress topic.
///
/// An idle partition promises the highest timestamp that the application has seen on any source, after the brokers have
/// confirmed its end offset `max_delay` later. Strict order therefore needs no synchronised clocks, and also works for
/// history that is written while the application runs, provided that all topics are written in timestamp order. With
/// `close_when_idle`, or with slack on live input, the promise also advances with the clock. In a topic that a source
/// connector fills, it never passes the source's watermark.
///
/// In an exact topology, a partition is not idle while its own timestamps advance, and a timestamp counts for an idle one
/// only once the wall clock has reached it. An instance whose clock is slow therefore delays results by as much. Neither rule is needed with broker
/// timestamps. Kafka timestamps in seconds never hold the clock. Records within the bound of `sort_within` that do not advance
/// a partition keep it from being idle, for at most ten times the wait.
///
/// A *fast* record, one that is ahead of its Kafka timestamp while its neighbours are not, is stamped with its own time and
/// raises no other stamp. After 100 in a row, their Kafka timestamps advance the partition, and one that is over a minute
/// ahead is not fast. The first record of a partition is fast only in a source with a bound above zero. These are never
/// fast: a tombstone, a request, and a row of an unsorted table under `Risk::ArrivalOrder`. Nor is a record that the test driver
/// gets with the time of its wall clock.
///
/// Under at-least-once, records that are repeated after a failure are processed out of order.
///
/// # The result
///
/// An ordered topology outputs what this sequential program would. Merge all source partitions by stamp, and process
/// one record at a time, without caches. The **clock** is the time of the current stamp. Before a record at time *t*,
/// run all **due work** up to *t*, in the order of due time, operator, partition, key and timer name. Due work is
/// timers, TTL expiry, final window results, unmatched join records, and what `suppress` or a join's grace period
/// releases. An operator downstream of held results sees the clock minus the hold. After the last record the clock
/// rests at the highest timestamp, or follows the wall clock with `close_when_idle`. A topic does not advance the clock
/// if its sub-topology has no other topic to read, no repartition topic to write, no due work, no window on a source
/// with a time of its own, and neither history nor `sort_within`.
///
/// In strict order under exactly-once, every key gets this output, whatever the instances, speeds, commits and
/// failures. The manual's chapter on exact topologies lists what is undefined or depends on the partition count. Ties go
/// by partition after a repartition. If an input is merged with records derived from itself before a repartition, they
/// go first by the order in which those inputs were declared.
///
/// If one record becomes several that take different paths and meet again, their order is deterministic, and with one
/// partition it is the driver's.
///
/// # The clock
///
/// Due work runs when no earlier record can arrive: before the task's next record, or when the promises pass it. In a
/// quiet partition that takes `max_delay` plus a few commits. `until_caught_up` waits until the clock of every task has
/// reached the highest timestamp. Work that is already due when it is created, such as a timer in the past, runs after
/// the current record or async result.
///
/// # Holds
///
/// Held results keep their old timestamps. So that they are not late, an operator stays behind the clock by the sum of
/// the holds upstream, and its own work is due that much later. These operators have a hold:
///
/// - Final window results, by `OnWindowClose` or `suppress`: size or gap, plus the grace period; 1 ms more for sessions
///   and sliding windows.
/// - `suppress` with a time limit: the limit.
/// - Left or outer stream join: the longer side of the join window, plus the grace period and 1 ms.
/// - Stream-table join with a grace period: the grace period.
/// - A processor with `Processing::hold(d)`: `d`.
///
/// In an exact topology, the holds of a cycle do not delay the timers and TTLs that read the topic at which it returns.
///
/// A held result joins a table as it is at the release; the table side adds no hold. Unmatched records that are due
/// together leave in the order of timestamp, side (right first) and key, and sessions in the order of start and key.
///
/// # Operators without due work
///
/// An operator without due work, such as a window that emits updates or rolling features, does not follow the clock,
/// even with `close_when_idle`. Its time is the highest timestamp that has reached it in its task, minus the hold, so a
/// slow producer loses nothing more than without ordering. A window upstream of `suppress(until_window_closes)` closes
/// with the `suppress`. Window, session and join stores keep their rows longer by the hold plus 1 or 2 ms.
///
/// # Failures and bad input
///
/// - **A writer is dead, paused or restoring, or its source has an open transaction.** Its readers wait.
///   `millstream_task_held_records`, `millstream_task_held_seconds` and `TaskReport::holdup` name it, and after 30 s so
///   do `stall()` and the log. The liveness probe still passes.
/// - **A record is written more than `max_delay` late.** It is processed immediately,
///   `millstream_out_of_order_records_total` counts it, and a warning gives a sufficient `max_delay`. If the clock has
///   closed its window, it is counted as late or goes to the late stream.
/// - **A timestamp is more than a day ahead of the wall clock and of its partition.** It does not affect the order or
///   the clock. A warning is logged. It still closes the windows and expires the `deduplicate` IDs of the tasks that it
///   reaches, as without ordering. The first record of a partition is compared with the other partitions only once the
///   application has caught up with them.
/// - **Any other timestamp is far ahead.** In an exact topology, its record waits until the wall clock or all other
///   partitions get there. Otherwise it advances the clock of every task, so records count as late until then, and a
///   warning is logged. `Consumed::max_ahead` prevents this if its limit is below the grace period.
/// - **The clock of an instance jumps.** No effect on the order, unless `close_when_idle` is set: then a jump forward
///   makes records late, with a warning.
/// - **Source partitions are added.** Readers wait for the new tasks within a second. If the partitions get records before
///   that, those can be processed out of order, and a warning is logged.
/// - **Another producer writes to an ordered topic, such as a dead-letter replay.** The record is processed
///   immediately, with a warning.
///
/// `lag()` and `until_caught_up` count held records, and markers do not keep them above zero. Tools that compare
/// offsets, including `millstream lag`, also count markers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct EventTime {
    pub(super) ordered: bool,
    pub(super) slack: Duration,
    pub(super) max_delay: Option<Duration>,
    close_when_idle: Option<Duration>,
    /// Whether the builder came from `StreamsBuilder::exact`.
    pub(crate) exact: bool,
    /// Whether a source takes event time from elsewhere than the Kafka timestamp.
    pub(crate) has_extractors: bool,
}

impl EventTime {
    /// Makes the reader of a repartition topic merge the records of all upstream tasks by event time. Results then do
    /// not depend on the relative speed of those tasks. This changes the names of the repartition topics.
    ///
    /// It also orders the inputs of all joins and merges, and due work. [`EventTime`] has the rules.
    ///
    /// Windows, stream joins, stream-table joins, timers, event-time TTLs, rolling features and `deduplicate` all
    /// depend on the order of their input. `Topology::warnings` names those that can get it out of order, with their
    /// source lines, and start-up logs that.
    ///
    /// Ordered topics are named `<application>-ordered-<name>-repartition`, so an instance without ordering never reads
    /// them. Stores and changelogs keep their names. This is a topology change: let the old version drain its
    /// repartition topics first. Start-up rejects the change while they have unprocessed records.
    ///
    /// # Cost
    ///
    /// - Each record in a repartition topic grows by 24 bytes. With up to 16 partitions, or under at-least-once, each
    ///   writer sends a marker to each partition whenever its time has advanced, at most once per commit or ten times a
    ///   second. A reader adds at most one per commit, for its checkpoint.
    /// - A stream thread keeps 16 MiB of held records in memory, plus 32 KiB for each writer of each partition. The
    ///   rest goes to a temporary file in `state_dir`. After a restart or an abort, held records are read from the
    ///   topic again.
    /// - Tables forward every update, unless they go straight to a topic that no other sink of the task may write. A
    ///   cache would let commits decide what operators see.
    /// - While time advances, threads commit at least every 500 ms, whatever `commit_interval` is. `max_task_idle` does
    ///   not apply.
    /// - Under exactly-once, each instance writes a report to the progress topic after each commit, and reads those of
    ///   the others. Otherwise it reads the group's offsets a few times a second.
    /// - Due work and uncached tables cost CPU.
    ///
    /// # What is not ordered
    ///
    /// This list describes `StreamsBuilder::like_kafka_streams()`. An exact topology corrects or rejects these cases, except for a
    /// table that goes straight to a topic.
    ///
    /// - **An input meets records derived from itself in a store, such as a stream joined with its own re-keyed
    ///   aggregate.** The input runs ahead on a backlog, and a window or timer that gets both follows only its own
    ///   records. Warning at start-up. Call `repartition()` on the direct branch. State whether a record sees its own
    ///   updates.
    /// - **The topology writes a topic with `to` and reads it again.** It counts as an external source, and due work
    ///   downstream waits for records of its own partition. Warning at start-up. Use `repartition()`.
    /// - **A processor of yours, which may forward old timestamps.** Due work downstream waits for records of its own
    ///   partition. Warning at start-up. Declare `Processing::hold`; `Duration::ZERO` if it keeps the timestamps.
    /// - **`to` follows a key change.** Several tasks write one key, so their records interleave in the output topic.
    ///   Warning at start-up if a sink keeps the last value. Call `repartition()` before `to`.
    /// - **A table goes straight to a topic.** Its record cache merges updates, so only the last value of each key is
    ///   defined. Use `Materialized::caching(false)`.
    /// - **A table has an explicit `caching(true)`.** Commits decide which updates a filter or function downstream
    ///   sees. Warning at start-up. Remove it.
    /// - **Records that bypass an async call are merged with its results.** Their order depends on the latency of the
    ///   call. Warning at start-up. Call `repartition()` on both branches.
    /// - **A versioned table gets a tombstone with the timestamp of its newest version.** As in Kafka Streams, the
    ///   tombstone leaves no history, so an older update that arrives later revives the key. No warning. Give
    ///   tombstones a later timestamp.
    /// - **Stream-time punctuations.** They follow the records of their task. Use timers.
    /// - **Foreign-key joins.** The table converges, but intermediate results vary. Warning if a window, join or timer
    ///   gets them. Join a stream with the table instead.
    /// - **Global tables, wall-clock punctuations.** They depend on processing time. Warning if the topology fills a
    ///   global table that it joins.
    /// - **Pattern sources, `join_kafka_streams`.** Error at build or start-up.
    pub fn ordered() -> Self {
        Self {
            ordered: true,
            ..Self::default()
        }
    }

    /// Processes a record without waiting if it is less than `slack` ahead of the slowest upstream task. Live records
    /// then do not wait, but they can be out of order by `slack`, so the grace period of windows must cover it.
    /// Requires [`ordered`](Self::ordered). Default: zero, which is strict order.
    ///
    /// Slack gives up determinism. Choose a few seconds more than `max_delay`. The grace period must cover the disorder
    /// of the source plus the slack of each repartition or join before the window. Timers and table lookups can be off
    /// by as much. After live input stops, the clock keeps advancing with the wall clock.
    pub fn slack(mut self, slack: Duration) -> Self {
        self.slack = slack;
        self
    }

    /// Sets how late producers may write. With 1 s, a record may be written up to 1 s after a record with a later
    /// timestamp was written to another source partition. While a partition is idle, the records of other partitions
    /// therefore wait this long. `Consumed::max_delay` sets it for one source. Requires [`ordered`](Self::ordered).
    ///
    /// Default: 1 s. In an exact topology it is 20 ms if the brokers set all event times: every source topic has
    /// `message.timestamp.type=LogAppendTime` and `compression.type=producer`, no source has an `event_time`, and the
    /// brokers are Apache Kafka.
    ///
    /// In strict order, a record waits until every other source partition has a later one. If a partition is idle, the
    /// record waits for `max_delay` plus a few commits.
    ///
    /// With broker timestamps:
    ///
    /// - The 20 ms cover the skew between the brokers' clocks, and the time that a broker takes to append a batch. If
    ///   `millstream_out_of_order_records_total` rises, set a longer `max_delay`.
    /// - A slow follower delays results, but does not reorder them: tasks wait for the leaders' log end offsets.
    /// - An instance requests those offsets when a new timestamp has arrived, at most every 10 ms. An idle application
    ///   sends no further requests.
    /// - The settings are read once a minute while records arrive, which needs `DESCRIBE_CONFIGS`. Without that ACL, the
    ///   default stays 1 s.
    /// - An instance with no task after a repartition learns of new timestamps from the progress topic, up to 200 ms
    ///   later.
    pub fn max_delay(mut self, delay: Duration) -> Self {
        self.max_delay = Some(delay);
        self
    }

    /// Advances stream time to the wall clock minus `delay` while all input has been read, so that the last windows close.
    ///
    /// This closes windows and sessions, and releases what `suppress`, outer joins and stream-table joins with a grace
    /// period hold. It also runs stream-time punctuations. An operator that consumes such results stays behind by as
    /// long as they can be held, so they are not late for it.
    ///
    /// A task asks the brokers for the end offsets of its source partitions, at most every 100 ms, and advances once it
    /// has processed up to them. Time therefore does not advance while the task lags, is paused, cannot reach a broker,
    /// or waits behind an open transaction. The librdkafka client may not report that transaction under exactly-once.
    ///
    /// Choose a `delay` longer than a record can take to reach Kafka. A record that takes longer can be late although a
    /// replay would count it. For the same reason, load history before you start the application.
    ///
    /// After a repartition, idle time needs `EventTime::ordered().close_when_idle(delay)`: an unordered topic can be
    /// empty while its writers lag. `build()` rejects the setting if a window, stream join or `suppress` is downstream
    /// of an unordered repartition, a foreign-key join, or a topic that the topology both writes and reads by name. A
    /// task that reads such a topic runs no stream-time punctuations while it is idle. The exception is the topic at
    /// which a cycle of an exact topology returns.
    pub fn close_when_idle(mut self, delay: Duration) -> Self {
        self.close_when_idle = Some(delay);
        self
    }

    /// Takes the user's settings, and keeps what the builder has recorded. An exact topology is always ordered.
    pub(crate) fn set(&mut self, settings: Self) {
        *self = Self {
            ordered: settings.ordered || self.exact,
            exact: self.exact,
            has_extractors: self.has_extractors,
            ..settings
        };
    }

    /// Returns whether `max_delay` depends on the timestamp type of the source topics.
    #[doc(hidden)]
    pub fn may_use_broker_time(&self) -> bool {
        self.exact && self.slack.is_zero() && self.max_delay.is_none() && !self.has_extractors
    }

    /// Returns whether the topology was built with `StreamsBuilder::exact`.
    #[doc(hidden)]
    pub fn is_exact(&self) -> bool {
        self.exact
    }

    /// Returns the slack if repartition topics are ordered.
    #[doc(hidden)]
    pub fn ordering_slack(&self) -> Option<Duration> {
        self.ordered.then_some(self.slack)
    }

    /// Returns the [`max_delay`](Self::max_delay).
    #[doc(hidden)]
    pub fn producer_delay(&self) -> Duration {
        self.max_delay.unwrap_or(Duration::from_secs(1))
    }

    /// Returns the argument of [`close_when_idle`](Self::close_when_idle).
    #[doc(hidden)]
    pub fn idle_delay(&self) -> Option<Duration> {
        self.close_when_idle
    }
}
