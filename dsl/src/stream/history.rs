//! The options of a warm start: the cut-over of a source, and the sinks that take history.
use std::sync::Arc;

use super::{Consumed, ExtractInput, Produced, TimestampExtractor};
use crate::{
    engine::OffsetReset,
    serde::SharedSerde,
    topology::{Builder, SourceTopics},
};

/// How a source with history reads its records. Not a stable interface.
#[doc(hidden)]
pub struct HistoryFormat<K, V> {
    pub key: SharedSerde<K>,
    pub value: SharedSerde<V>,
    extractor: TimestampExtractor<K, V>,
}

impl<K, V> HistoryFormat<K, V> {
    /// Returns the event time that the source will give a row. Negative: it has none.
    pub fn event_time(&self, (key, value): (Option<&K>, Option<&V>), timestamp: i64, partition_time: i64) -> i64 {
        let TimestampExtractor::Custom(extract) = &self.extractor else {
            return timestamp;
        };
        let (null_key, null_value) = (self.key.null(), self.value.null());
        match (key.or(null_key.as_ref()), value.or(null_value.as_ref())) {
            (Some(key), Some(value)) => extract(ExtractInput {
                key,
                value,
                timestamp,
                partition_time,
            }),
            _ => -1,
        }
    }
}

impl<K: 'static, V: 'static> Consumed<K, V> {
    /// Takes the records with an event time before `cut_over_ms`, in milliseconds since the epoch, from the input of
    /// `KafkaStreamsBuilder::history`, and only the others from the topic. Requires `EventTime::ordered()`. All sources
    /// with history must have the same cut-over.
    ///
    /// Sinks, async calls and `for_each` downstream skip what is emitted before the cut-over; see
    /// [`Produced::with_history`]. A replay and the test driver ignore the setting.
    ///
    /// ```
    /// # use millstream_dsl::testing::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::new();
    /// builder.event_time(EventTime::ordered());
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

    /// Checks [`history_before`](Self::history_before) against the other options, and records it.
    #[track_caller]
    pub(super) fn declare_history(
        &self,
        name: &Arc<str>,
        serdes: Option<(SharedSerde<K>, SharedSerde<V>)>,
        builder: &mut Builder,
    ) {
        let Some(cut_over) = self.cut_over else { return };
        let known = *builder.history.cut_over.get_or_insert(cut_over);
        let problems = [
            (cut_over <= 0, "takes a time in milliseconds since the epoch"),
            (known != cut_over, "must have the same value for all sources"),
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
        // Ordering rejects a pattern.
        if let SourceTopics::Names(topics) = &self.topics {
            builder.history.topics.extend(topics.iter().cloned());
            let Some((key, value)) = serdes else { return };
            let extractor = self.extractor.clone();
            let format = Arc::new(HistoryFormat { key, value, extractor });
            for topic in topics {
                builder.history.formats.insert(topic.clone(), format.clone());
            }
        }
    }
}

impl<K, V> Produced<K, V> {
    /// Also writes what is emitted before the cut-over of a [warm start](Consumed::history_before), for example to fill a
    /// feature store. Default: the output begins at the cut-over.
    ///
    /// ```
    /// # use millstream_dsl::testing::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::new();
    /// builder.event_time(EventTime::ordered());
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
