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
    /// The topology must be [exact](super::StreamsBuilder::exact) or [ordered](crate::topology::EventTime::ordered).
    /// Requests and global tables cannot be sorted. A sorted table always has its own changelog.
    ///
    /// In the test driver, `finish`, `advance_stream_time` and `advance_wall_clock` also release records.
    ///
    /// ```
    /// # use millstream_dsl::testing::millstream;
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

    /// Checks [`sort_within`](Self::sort_within) against the other options, and saves the bound in `builder`.
    #[track_caller]
    pub(super) fn declare_sorting(&self, name: &Arc<str>, builder: &mut Builder) {
        let Some(bound) = self.sort_bound else { return };
        if self.is_global {
            builder.violation(name, "sort_within does not apply to global stores: use a table");
        } else if matches!(self.extractor, TimestampExtractor::WallClock) {
            builder.violation(
                name,
                "sort_within needs event time: remove TimestampExtractor::WallClock",
            );
        } else {
            let topics = self.topics.refs().into_iter();
            builder
                .sort_bounds
                .extend(topics.map(|topic| (topic.name().clone(), bound)));
        }
    }
}
