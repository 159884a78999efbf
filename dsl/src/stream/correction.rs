//! Corrections of the input of a follower, a version of a service that builds its state from another one's journal.
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use millstream_state::Headers;

use super::{Consumed, ExtractInput, TimestampExtractor, timestamps::Custom};
use crate::{
    engine::{
        RawRecord,
        following::{Correction, RawExtractor, first_attempt_time},
        requests::request_id,
    },
    serde::{SerdeContext, SerdeError, SharedSerde, read_at, write_at},
    topology::Builder,
};

pub(super) type Corrector<K, V> = Arc<dyn Fn(&K, Option<&V>, i64, &Headers) -> Correction<V> + Send + Sync>;

impl<K: 'static, V: 'static> Consumed<K, V> {
    /// Drops or replaces records while the application follows another version (`StreamsConfig::follow`). Its state
    /// and its own journal get only the result. A live application, a replay and the test driver do not call `f`.
    ///
    /// `f` gets the key, the value and the Kafka timestamp. The value is `None` if it is a tombstone or unreadable. A
    /// record with an unreadable key is kept. A retry has the timestamp of its request's first attempt, unless the version
    /// that was live read the requests with [`repartition`](Self::repartition). In that case, use
    /// [`correct_by_id`](Self::correct_by_id).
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
        self.corrector = Some(Arc::new(move |key, value, time, headers| {
            f(key, value, first_attempt_time(headers).unwrap_or(time))
        }));
        self
    }

    /// Like [`correct`](Self::correct), which it replaces, but `f` gets the request ID instead of the timestamp. All attempts of a
    /// request have the same ID. It is `None` for a record that is not a request.
    ///
    /// ```
    /// use millstream_dsl::{prelude::*, stream::Correction};
    ///
    /// let payments = Consumed::<String, i64>::topic("payments").correct_by_id(|_card, _cents, id| match id {
    ///     Some(b"payment-17") => Correction::Drop,
    ///     _ => Correction::Keep,
    /// });
    /// ```
    #[must_use]
    pub fn correct_by_id(
        mut self,
        f: impl Fn(&K, Option<&V>, Option<&[u8]>) -> Correction<V> + Send + Sync + 'static,
    ) -> Self {
        self.corrector = Some(Arc::new(move |key, value, _, headers| {
            f(key, value, request_id(headers).as_deref())
        }));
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
        for topic in self.topics.refs() {
            let mut extractor = match &self.extractor {
                TimestampExtractor::Custom(f) => Some(raw_extractor(
                    f.clone(),
                    topic.name().clone(),
                    (key.clone(), value.clone()),
                )),
                _ => None,
            };
            if let Some(until_ms) = self.snapshot_ms {
                let later = extractor.take();
                extractor = Some(Arc::new(move |raw, partition_time| match &later {
                    _ if (0..=until_ms).contains(&raw.timestamp) => raw.value.map(|_| 0),
                    Some(later) => later(raw, partition_time),
                    None => raw.value.map(|_| raw.timestamp),
                }));
            }
            (builder.history.journal.extracted_times).extend(extractor.map(|f| (topic.name().clone(), f)));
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
                let context = SerdeContext::value(&own, &headers);
                let old = readable(&value, raw.value, &context)?;
                Ok(match f(&key, old.as_ref(), raw.timestamp, &headers) {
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

fn raw_extractor<K: 'static, V: 'static>(
    f: Custom<K, V>,
    topic: Arc<str>,
    (key, value): (SharedSerde<K>, SharedSerde<V>),
) -> RawExtractor {
    Arc::new(move |raw, partition_time| {
        let extract = || {
            let headers = Headers::new();
            raw.headers.read_into(&headers);
            Some(f(ExtractInput {
                key: &readable(&key, raw.key, &SerdeContext::key(&topic, &headers)).ok()??,
                value: &readable(&value, Some(raw.value?), &SerdeContext::value(&topic, &headers)).ok()??,
                timestamp: raw.timestamp,
                partition_time,
            }))
        };
        catch_unwind(AssertUnwindSafe(extract)).ok()?.filter(|time| *time >= 0)
    })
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
