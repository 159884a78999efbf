//! Corrections of the input of a follower, a version of a service that builds its state from another one's journal.
use std::sync::Arc;

use millstream_state::Headers;

use super::{Consumed, TimestampExtractor};
use crate::{
    engine::{
        RawRecord,
        following::{Correction, first_attempt_time},
    },
    serde::{SerdeContext, SerdeError, SharedSerde, read_at, write_at},
    topology::Builder,
};

pub(super) type Corrector<K, V> = Arc<dyn Fn(&K, Option<&V>, i64) -> Correction<V> + Send + Sync>;

impl<K: 'static, V: 'static> Consumed<K, V> {
    /// Drops or replaces records while the application follows another version (`StreamsConfig::follow`). Its state
    /// and its own journal get only the result. A live application, a replay and the test driver do not call `f`.
    ///
    /// `f` gets the key, the value and the Kafka timestamp. The value is `None` if it is a tombstone or unreadable. A
    /// record with an unreadable key is kept. A retry has the timestamp of its request's first attempt, unless the version
    /// that was live read the requests with [`repartition`](Self::repartition).
    ///
    /// ```
    /// use millstream_dsl::{prelude::*, stream::Correction};
    ///
    /// let correct = |card: &String, cents: Option<&i64>, _time| match (card.as_str(), cents) {
    ///     ("erased", _) => Correction::Drop,
    ///     ("card-7", Some(90_000)) => Correction::Replace(900),
    ///     _ => Correction::Keep,
    /// };
    /// let builder = StreamsBuilder::exact();
    /// builder.stream(Consumed::topic("payments").correct(correct)).to("copies");
    /// assert!(builder.build().is_ok());
    /// ```
    #[must_use]
    pub fn correct(mut self, f: impl Fn(&K, Option<&V>, i64) -> Correction<V> + Send + Sync + 'static) -> Self {
        self.corrector = Some(Arc::new(f));
        self
    }

    /// Tells `builder` what a follower needs: where the event time comes from, and the function of
    /// [`correct`](Self::correct) in a form that works on bytes.
    #[track_caller]
    pub(super) fn declare_corrections(
        &self,
        name: &Arc<str>,
        (key, value): (&SharedSerde<K>, &SharedSerde<V>),
        builder: &mut Builder,
    ) {
        if matches!(self.extractor, TimestampExtractor::Custom(_)) {
            let topics = self.topics.refs().into_iter().map(|topic| topic.name().clone());
            builder.history.journal.extracted_times.extend(topics);
        }
        let Some(f) = &self.corrector else { return };
        for topic in self.topics.refs() {
            let (f, key, value, own) = (f.clone(), key.clone(), value.clone(), topic.name().clone());
            let correct = move |raw: &RawRecord<'_>| -> Result<Correction<Option<Vec<u8>>>, SerdeError> {
                let (headers, mut bytes) = (Headers::new(), Vec::new());
                raw.headers.read_into(&headers);
                let Some(key) = readable(&key, raw.key, &SerdeContext::key(&own, &headers))? else {
                    return Ok(Correction::Keep);
                };
                let time = first_attempt_time(&headers).unwrap_or(raw.timestamp);
                let context = SerdeContext::value(&own, &headers);
                Ok(match f(&key, readable(&value, raw.value, &context)?.as_ref(), time) {
                    Correction::Keep => Correction::Keep,
                    Correction::Drop => Correction::Drop,
                    Correction::Replace(new) => {
                        Correction::Replace(write_at(&*value, &new, &context, &mut bytes)?.then_some(bytes))
                    }
                })
            };
            let corrections = &mut builder.history.journal.corrections;
            if corrections.insert(topic.name().clone(), Arc::new(correct)).is_some() || self.is_global {
                builder.violation(
                    name,
                    "correct() applies once to a topic, and not to a global store, which has no journal",
                );
            }
        }
    }
}

/// Fails only if the serde is unavailable, because the bytes may then be valid.
fn readable<T>(
    serde: &SharedSerde<T>,
    bytes: Option<&[u8]>,
    context: &SerdeContext<'_>,
) -> Result<Option<T>, SerdeError> {
    let mut value = None;
    match read_at(&**serde, bytes, context, &mut value) {
        Err(error) if error.is_unavailable() => Err(error),
        read => Ok(read.ok().and(value)),
    }
}
