//! The options of a warm start: the cut-over of a source, and the sinks that receive history.
//!
//! In a warm start, a source first processes its *history*, the records from before the *cut-over* time, from separate
//! input. It then continues with its topic.
use std::sync::Arc;

use super::{Consumed, Produced, TimestampExtractor};
use crate::{
    engine::OffsetReset,
    topology::{Builder, CallSite, SourceTopics},
};

impl<K: 'static, V: 'static> Consumed<K, V> {
    /// Sets the cut-over time of a warm start, in milliseconds since the epoch. Records with an earlier event time are
    /// read from the input of `KafkaStreamsBuilder::history`, and all other records from the topic. Requires
    /// `EventTime::ordered()`. All sources with history must have the same cut-over.
    ///
    /// Sinks, async calls and `for_each` downstream skip what is emitted before the cut-over; see
    /// [`Produced::with_history`]. A replay and the test driver ignore the setting.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let payments = builder.stream(Consumed::<String, i64>::topic("payments").history_before(1_750_000_000_000));
    /// payments.group_by_key().count_with("counts");
    /// builder.build()?;
    /// # Ok::<(), BuildError>(())
    /// ```
    #[must_use]
    pub fn history_before(mut self, cut_over_ms: i64) -> Self {
        self.cut_over = Some(cut_over_ms);
        self
    }

    /// Checks [`history_before`](Self::history_before) against the other options, and saves the cut-over in `builder`.
    #[track_caller]
    pub(super) fn declare_history(&self, name: &Arc<str>, builder: &mut Builder) {
        let Some(cut_over) = self.cut_over else { return };
        let first_cut_over = *builder.history.cut_over.get_or_insert(cut_over);
        builder.history.cut_over_call = CallSite::caller().append_location(format!("history_before({cut_over})"));
        let problems = [
            (cut_over <= 0, "takes a time in milliseconds since the epoch"),
            (first_cut_over != cut_over, "must have the same value for all sources"),
            (self.is_global, "does not apply to global stores: use a table"),
            (
                self.reset.is_some_and(|reset| reset != OffsetReset::Earliest),
                "decides where the topic is read from: remove offset_reset",
            ),
            (
                matches!(self.extractor, TimestampExtractor::WallClock),
                "needs event time: remove TimestampExtractor::WallClock",
            ),
        ];
        for (_, problem) in problems.into_iter().filter(|(applies, _)| *applies) {
            builder.violation(name, format!("history_before {problem}"));
        }
        // A pattern needs no check here, because an ordered topology rejects it.
        if let SourceTopics::Names(topics) = &self.topics {
            builder.history.topics.extend(topics.iter().cloned());
        }
    }
}

impl<K, V> Produced<K, V> {
    /// Also writes what is emitted before the cut-over of a [warm start](Consumed::history_before), for example to fill a
    /// feature store. Default: the output begins at the cut-over.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let payments = builder.stream(Consumed::<String, i64>::topic("payments").history_before(1_750_000_000_000));
    /// payments.to(Produced::topic("all-payments").with_history());
    /// builder.build()?;
    /// # Ok::<(), BuildError>(())
    /// ```
    #[must_use]
    pub fn with_history(mut self) -> Self {
        self.takes_history = true;
        self
    }
}
