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
    /// immediately, and counted in `millstream_out_of_order_records_total`.
    ///
    /// Waiting records stay in the source topic, so its retention must be at least twice the `bound`. The application
    /// keeps a copy of them in memory, and beyond 16 MiB for each thread in a file in `state_dir`. A deployment may add or
    /// change the bound, but not the event time of records that are still waiting. To remove it, deploy a bound of zero first.
    ///
    /// An exact topology requires a bound for a source with [`event_time`](Self::event_time) or another custom extractor, if
    /// its order can change a result that no stated grace period covers. A bound of zero processes each partition as it is.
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
            _ => return self.save_sorting(name, bound, builder),
        };
        let option = self.written_by.as_ref().map_or("sort_within", |_| "written_by");
        builder.violation(name, format!("{option} {problem}"));
    }

    #[track_caller]
    fn save_sorting(&self, name: &Arc<str>, bound: Duration, builder: &mut Builder) {
        for topic in self.topics.refs() {
            let is_known = builder.sort_bounds.insert(topic.name().clone(), bound).is_some();
            if is_known && builder.written_by.get(topic.name()) != self.written_by.as_ref() {
                builder.violation(name, "another stream of its topics has a different written_by");
            }
            (builder.written_by).extend(self.written_by.clone().map(|id| (topic.name().clone(), id)));
        }
    }
}
