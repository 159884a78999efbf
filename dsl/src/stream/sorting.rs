//! Declares that a source is sorted by event time. The task, the test driver and a replay do the sorting.
use std::{sync::Arc, time::Duration};

use super::{Consumed, TimestampExtractor};
use crate::topology::Builder;

impl<K, V> Consumed<K, V> {
    /// Processes each partition in timestamp order, for input that arrives out of order by at most `bound`. Every
    /// operator then gives the result of a query over the sorted input, and windows need no grace period. Records with
    /// equal timestamps keep their order. Default: each partition is processed in offset order.
    ///
    /// A record waits until its partition has one that is `bound` later, or has been idle for `bound` of real time. The
    /// records of other sources wait with it. A record that is more than `bound` behind its partition is processed
    /// immediately, and counted in `millstream_out_of_order_records_total`. One that is ahead of its Kafka timestamp while its
    /// neighbours are not waits alone, whatever the bound.
    ///
    /// - Waiting records stay in the source topic and count as lag. Start-up rejects a `retention.ms` or a journal below twice
    ///   the `bound`. It warns about such a `min.compaction.lag.ms`, and about the other sources that wait.
    /// - A stream thread keeps about 16 MiB of them in memory, up to 1 MiB and two records more for each partition, and the rest
    ///   in a file in `state_dir`. Sorting costs 14 to 45 % more CPU in simple topologies, and a source with `event_time`
    ///   deserializes each waiting record twice.
    /// - Compaction keeps the last row of a key, which need not be the newest. A new application that reads a compacted topic
    ///   or journal can thus get a stale row.
    /// - A restart continues the wait for the times that the application has seen. New ones wait in full, however old they are.
    /// - A deployment may add or change the bound. A longer one does not reopen the time that has passed. To remove it, deploy a
    ///   bound of zero first. While records wait, do not change their event time, or move the state to more partitions.
    /// - A version that follows a sorted one needs the option too, if only with zero. Give a promotion a timeout of more than
    ///   twice the bound. A warm start sorts its history completely.
    ///
    /// An exact topology requires a bound for a source with [`event_time`](Self::event_time) or another custom extractor, if
    /// its order can change a result. A bound of zero processes each partition as it is, apart from records that are ahead.
    ///
    /// | Downstream of such a source | Bound |
    /// |---|---|
    /// | A stream-table join, on either side; rolling features; keyed state, timers or a TTL; `deduplicate`; `suppress` with a time limit | Required |
    /// | A table, `reduce` or `aggregate`, also in windows | Required, unless you accept `Risk::ArrivalOrder` |
    /// | A windowed `count`, a stream join, a stream-table join with a grace period; the stream of a join with a versioned table | Optional: the grace period or the table's history covers the disorder |
    /// | An operator with a stated grace period of zero, and all that follows it | Optional: that states the order |
    ///
    /// The topology must be [exact](super::StreamsBuilder::exact) or [ordered](crate::topology::EventTime::ordered).
    /// Requests and global tables cannot be sorted. A sorted table always has its own changelog.
    ///
    /// In the test driver, `finish`, `advance_stream_time` and `advance_wall_clock` also release records.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream(Consumed::<String, i64>::from("in").sort_within(seconds(4))).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for time in [3_000, 1_000, 9_000, 6_000] {
    ///     driver.pipe_at("in", "phone".to_owned(), time, time)?;
    /// }
    /// let times = || driver.read::<String, i64>("out").map(|out| Vec::from_iter(out.into_iter().map(|(_, time)| time)));
    /// assert_eq!(times()?, [1_000, 3_000]);
    /// driver.finish()?;
    /// assert_eq!(times()?, [6_000, 9_000]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[doc(alias = "forBoundedOutOfOrderness")]
    pub fn sort_within(mut self, bound: Duration) -> Self {
        self.sort_bound = Some(bound);
        self
    }

    /// Follows the progress of the [exact](super::StreamsBuilder::exact) application that writes the topic. Its records are
    /// processed in timestamp order, each once that application has committed all results up to its time. While it is down
    /// or behind, the source waits, and so do the other sources. Speeds, restarts and promotions then change no result.
    ///
    /// The other application must be the only producer of the topic. If it has versions, name any
    /// of them. This one needs the ACL `READ` on its topics with the prefix `APP-millstream-`, and creates
    /// `APP-millstream-progress` if that is missing.
    ///
    /// - A table that it writes straight to the topic can skip updates. If operators here depend on them, the source waits,
    ///   and the log says how to get them all.
    /// - The topic must keep its timestamps: `LogAppendTime` is an error.
    /// - Its time advances only with its own input. If that can be quiet while other sources here are not, give it
    ///   `EventTime::close_when_idle`.
    /// - If it holds results, such as those of final windows, this source stays behind its clock by that hold.
    /// - If its own input is out of order, sort it there. A record that is older than the reported progress is processed
    ///   immediately, and counted in `millstream_out_of_order_records_total`.
    ///
    /// The rules of [`sort_within`](Self::sort_within) for waiting records and deployments apply. A backlog is read to its
    /// end before its first record is processed, so `state_dir` needs room for it. The test driver processes records as
    /// they are piped, and a replay sorts the topic.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let scores = builder.stream(Consumed::<String, i64>::from("scores").written_by("scorer"));
    /// scores.group_by_key().windowed_by(TimeWindows::of(minutes(1))).count().to_stream().to("scores-per-minute");
    /// builder.build()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn written_by(mut self, application_id: impl Into<String>) -> Self {
        self.written_by = Some(application_id.into().into());
        self.sort_bound.get_or_insert(Duration::ZERO);
        self
    }

    /// Says in rejections where the user sets these options, for a caller that creates the source itself.
    #[doc(hidden)]
    #[must_use]
    pub fn options_are_set(mut self, place: &'static str) -> Self {
        self.place = place;
        self
    }

    /// Records that the node `source` takes its time from the records, so that `build` can ask for a bound.
    pub(crate) fn declare_own_time(&self, source: &Arc<str>, builder: &mut Builder) {
        if builder.event_time.exact && !self.is_global && matches!(self.extractor, TimestampExtractor::Custom(_)) {
            builder.own_times.insert(source.clone(), self.place);
        }
    }

    /// Checks [`sort_within`](Self::sort_within) and [`written_by`](Self::written_by) against the other options, and saves
    /// them in `builder`.
    #[track_caller]
    pub(super) fn declare_sorting(&self, name: &Arc<str>, builder: &mut Builder) {
        let Some(bound) = self.sort_bound else { return };
        let has_extractor = matches!(self.extractor, TimestampExtractor::Custom(_));
        let problem = match &self.written_by {
            _ if self.is_global => "does not apply to global stores: use a table",
            _ if matches!(self.extractor, TimestampExtractor::WallClock) => {
                "needs event time: remove TimestampExtractor::WallClock"
            }
            Some(_) if has_extractor => "follows the timestamps that the application has written: remove the extractor",
            Some(_) if !bound.is_zero() => {
                "already sorts the topic: move sort_within to the sources of that application"
            }
            _ => {
                return (builder.sort_bounds)
                    .extend(self.topics.refs().iter().map(|topic| (topic.name().clone(), bound)));
            }
        };
        let option = self.written_by.as_ref().map_or("sort_within", |_| "written_by");
        builder.violation(name, format!("{option} {problem}"));
    }
}
