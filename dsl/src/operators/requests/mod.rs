//! Request and reply: `requests` reads the requests of a topic, and `reply` returns their results.
//!
//! ```text
//! source -> admit -> (the user's operators) -> respond -> reply topic
//!             | retries                           | a copy
//!             +-------------> repeat <------------+
//!                               +-> reply topic
//! ```
//!
//! `repeat` stores each reply and sends it to retries. If the user's operators include a repartition or an async call,
//! both edges to `repeat` go through repartition topics, and an exact topology adds those of `hop.rs`.
//!
//! A first attempt carries a *ticket* header with its reply address and the key of its reply. The time of a request is
//! at least its partition's time, so a limit sees every earlier arrival. Under `exact()`, admission depends only on the
//! log, except for a deadline and `max_ahead`.
mod admit;
mod arrival;
mod deadline;
mod format;
pub mod headers;
mod hop;
mod moves;
mod nodes;
mod outbox;
mod source;
mod token;

use std::{sync::Arc, time::Duration};

pub(crate) use self::{format::token_of, hop::Hop};
use self::{
    format::{ReplyState, ReplyStateSerde},
    source::RequestChecks,
};
use super::{merge::pass_through, repartition::added_repartition};
use crate::{
    serde::{BytesSerde, Serde, SharedSerde},
    store::Store,
    stream::{Consumed, KStream, SinkOptions, StreamsBuilder, TimestampExtractor, sink_factory},
    topology::{
        Builder, Operator, SinkTarget, Step, StoreBuilder, TopicKind, TopicRef, TopologyWriter, node::NodeKind,
        requests::RequestSource,
    },
};

/// A reply is kept this much longer than its request ID, because a retry reaches the reply store after the ID store.
const REPLY_MARGIN: Duration = Duration::from_secs(60);

/// Where the replies to [requests](StreamsBuilder::requests) go, and how long they are kept.
#[derive(Clone, Debug)]
#[must_use]
pub struct Replies {
    topics: Vec<Arc<str>>,
    retention: Duration,
    max_request_bytes: usize,
}

impl Replies {
    /// Replies go to this topic, unless a request names another one that is [allowed](Self::or_to).
    pub fn to(topic: impl Into<Arc<str>>) -> Self {
        Self {
            topics: vec![topic.into()],
            retention: Duration::from_secs(3_600),
            max_request_bytes: 256 << 10,
        }
    }

    /// Allows callers to choose this topic too. A request that names any other topic is rejected.
    pub fn or_to(mut self, topic: impl Into<Arc<str>>) -> Self {
        let topic = topic.into();
        if !self.topics.contains(&topic) {
            self.topics.push(topic);
        }
        self
    }

    /// Sets how long after the first attempt a retry is recognized. Default: one hour.
    ///
    /// An exact topology compares the times at which the broker received them, and others use the wall clock.
    ///
    /// A later retry is a new request. An exact topology deletes an ID and its reply once their partition has a request
    /// from after that time.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.retention = retention;
        self
    }

    /// Sets the size of key, value and headers above which a request is rejected. Default: 256 KiB.
    pub fn max_request_bytes(mut self, bytes: usize) -> Self {
        self.max_request_bytes = bytes;
        self
    }
}

impl<S: Into<Arc<str>>> From<S> for Replies {
    fn from(topic: S) -> Self {
        Self::to(topic)
    }
}

#[track_caller]
fn store<V: 'static>(
    builder: &mut Builder,
    name: String,
    value: impl Serde<V> + 'static,
    ttl: Duration,
) -> StoreBuilder {
    // Expire by wall-clock time. Callers set the event time, so one timestamp in the future could expire every ID.
    let store = Store::<Vec<u8>, V>::key_value(name).ttl_by_clock(ttl);
    store.with(BytesSerde, value).resolve(builder)
}

impl StreamsBuilder {
    /// Reads a topic of requests. End the stream, or one derived from it, with [`reply`](KStream::reply).
    ///
    /// Each request enters the stream once. A retry, which has the same key and request ID, gets the reply of the first
    /// attempt. An unreadable or oversized request gets an error reply. Records without request headers are read as by
    /// [`stream`](Self::stream), and get no reply.
    ///
    /// In an [exact](Self::exact) topology, the topic needs `message.timestamp.type=LogAppendTime`, so that the clocks
    /// of callers do not matter. A retry with another value is rejected, and a failure gives an error reply instead of
    /// stopping the application.
    ///
    /// Otherwise, a request with a lower timestamp than the previous one in its partition is given that timestamp, and
    /// one that is more than [`max_ahead`](Consumed::max_ahead) (default: 1 s) in the future is rejected. A timestamp
    /// from a custom extractor is used unchanged.
    ///
    /// The IDs and the replies are kept in the stores `TOPIC-request-ids` and `TOPIC-replies`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let payments = builder.requests::<String, i64>("payments", "totals");
    /// payments.group_by_key().reduce(|sum, cents| sum + cents).to_stream().reply();
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let pay = |id| driver.request::<String, i64, i64>("payments", id, "card", 5);
    /// assert_eq!([pay("first")?, pay("second")?, pay("first")?], [5, 10, 5]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # In an exact topology
    ///
    /// - No record of the topic stops the application, including a tombstone and a row of its history. A failed one is
    ///   logged, counted and written to the dead-letter topic, if there is one. `Consumed::on_error`, or a handler of
    ///   the application other than `LogAndFail`, decides instead.
    /// - The command-line tool replays the dead letter of a request only with `--force`. It then gets no reply.
    /// - For historical times, use `Consumed::event_time`. An older request then does not see the newer ones. One whose
    ///   time is more than 1 s after its arrival is rejected, unless you set `max_ahead`.
    /// - `Risk::CallerClock` gives the times and the retention of `like_kafka_streams()`.
    /// - The simulator sets `LogAppendTime` itself. In the test driver, the timestamp that you pass is the arrival.
    ///
    /// # Under `like_kafka_streams()`
    ///
    /// - The value of a retry is ignored.
    /// - A request in the wrong partition causes a warning and sees other state. Its retry can count again.
    /// - After a repartition, only strict order keeps the order of requests.
    /// - With a versioned global table, keep `max_ahead` within half its lead time.
    /// - After an outage longer than the retention, a retry in the backlog is not counted again, but may get no result.
    /// - A request that a stream join drops times out.
    /// - `to` keeps the header `millstream.request` if another stream leads to `reply()`, so that a response can bring
    ///   it back. In an exact topology, `to` removes the request headers.
    #[must_use]
    #[track_caller]
    pub fn requests<K: 'static, V: 'static>(
        &self,
        consumed: impl Into<Consumed<K, V>>,
        replies: impl Into<Replies>,
    ) -> KStream<K, V> {
        let (mut consumed, replies): (Consumed<K, V>, Replies) = (consumed.into(), replies.into());
        let topic = consumed.topics.single();
        let in_arrival_order = !matches!(consumed.extractor, TimestampExtractor::Custom(_));
        let (has_max_ahead, repartitions) = (consumed.max_ahead.is_some(), consumed.repartitions);
        consumed.errors.skips_by_default = self.inner.borrow().event_time.exact && consumed.errors.handler.is_none();
        let is_sorted = consumed.sort_bound.is_some();
        let input = self.stream(consumed);
        let builder = &mut *self.inner.borrow_mut();
        if is_sorted {
            builder.violation(
                &input.name,
                "requests are answered as they arrive: remove sort_within or written_by",
            );
        }
        // Another stream of the topic would see every retry, so it must not share this source.
        builder.stream_sources.pop();
        let (Some(topic), Some(key), Some(value)) = (topic, input.key_serde.clone(), input.value_serde.clone()) else {
            builder.violation(&input.name, "requests must be read from exactly one topic, by name");
            return input;
        };
        if replies.topics.contains(&topic) {
            builder.violation(&input.name, format!("replies cannot go to the request topic {topic}"));
        }
        let mut ids = store(builder, format!("{topic}-request-ids"), BytesSerde, replies.retention);
        ids.mover = Some(moves::ids(key.clone()));
        let ttl = replies.retention.saturating_add(REPLY_MARGIN);
        let source = RequestSource {
            admit: format!("{topic}-requests").into(),
            retries: format!("{topic}-retries").into(),
            respond: format!("{topic}-reply").into(),
            replies: store(builder, format!("{topic}-replies"), ReplyStateSerde, ttl),
            reply_topics: replies.topics.clone(),
            headers: headers::OF_CALLERS,
        };
        builder
            .history
            .journal
            .request_stores
            .push([&ids, &source.replies].map(|store| store.spec.name.clone()));
        let checks = Arc::new(RequestChecks {
            topic,
            in_arrival_order,
            has_max_ahead,
            retention_ms: crate::window::whole_millis(replies.retention),
            repartitions,
            key,
            value,
            max_bytes: replies.max_request_bytes,
            reply_topics: replies.topics,
        });
        let name = source.admit.clone();
        let write = move |_: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            write_requests(writer, parents, &source, &checks);
            writer.add_store(ids.clone(), std::slice::from_ref(&source.admit));
        };
        KStream {
            node: builder.add(&[input.node], name.clone(), Step::ChangesValues, write),
            name,
            ..input
        }
    }
}

fn write_requests<K: 'static, V: 'static>(
    writer: &mut TopologyWriter,
    parents: &[Arc<str>],
    source: &RequestSource,
    checks: &Arc<RequestChecks<K, V>>,
) {
    // The checks come before any repartition topic, which an unreadable request could not pass.
    let topic = [TopicRef::External(checks.topic.clone())];
    if let Some(node) = writer.nodes.iter_mut().rfind(|node| node.source_topics() == topic)
        && let NodeKind::Source { factory, .. } = &mut node.kind
    {
        *factory = checks.clone().wrap(factory.clone());
        let name = node.name.clone();
        outbox::add_sinks(writer, &name, &source.reply_topics, None);
    }
    let by_arrival = writer.has_arrival_times();
    writer
        .request_plan
        .broker_time_topics
        .extend(by_arrival.then(|| checks.topic.clone()));
    let admit = admit::admit(
        checks.key.clone(),
        checks.value.clone(),
        source.retries.clone(),
        by_arrival,
    );
    writer.add_processor(&source.admit, parents, Operator::admit_requests(), admit);
    let retries = pass_through::<Vec<u8>, ReplyState>();
    writer.add_processor(
        &source.retries,
        std::slice::from_ref(&source.admit),
        Operator::map(),
        retries,
    );
    writer.requests.push(source.clone());
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Sends each value to the caller whose [request](StreamsBuilder::requests) caused it.
    ///
    /// Call it once for each topic of requests, after merging any branches. A request should lead to one record here.
    /// Further records are dropped with a warning. If no record arrives, the caller gets an error reply. Unless the
    /// topology is exact, it times out instead after a repartition, an async call or a custom processor. Tables between
    /// `requests` and `reply` forward every update. `build()` rejects operators between them that merge records or
    /// buffer them until event time advances.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.requests::<String, i64>("payments", "verdicts").map_values(|cents| *cents < 100).reply();
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// assert!(driver.request::<String, i64, bool>("payments", "id", "card", 5)?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Operators before the reply
    ///
    /// - `build()` rejects `caching(true)`, `suppress`, final window results, outer stream joins, joins with a grace
    ///   period, `top_n`, `top_values` and foreign-key joins.
    /// - With sliding windows, the reply is the window that ends at the request. With sessions, it is the request's
    ///   session.
    /// - In an inner stream join, only a match that is already there gives a result.
    /// - If several results arrive in different tasks, or between other requests, the first attempt gets them all. With
    ///   `Risk::Slack` or a partitioner that multicasts, such a request can get an error reply before its result.
    /// - A processor must forward the headers of its input. To forward a request later, it must declare a positive
    ///   `Processing::hold`. A request that it then drops times out.
    /// - A repartition or an async call adds the repartition topics `TOPIC-retries` and `TOPIC-reply`, and several in a
    ///   row add `TOPIC-reply-N`. A first result never waits for them. A deployment can add or remove such operators.
    ///
    /// Unless the caller chooses a partition, the reply goes to that of the task, modulo the partition count.
    #[track_caller]
    pub fn reply(&self) {
        self.add_reply(None);
    }

    /// Like [`reply`](Self::reply), with the serde of the replies.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.requests::<String, i64>("numbers", "pairs").map_values(|n| (*n, -n)).reply_with(json());
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// assert_eq!(driver.request::<String, i64, String>("numbers", "id", "key", 5)?, "[5,-5]");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn reply_with(&self, serde: impl Serde<V> + 'static) {
        self.add_reply(Some(Arc::new(serde)));
    }

    #[track_caller]
    fn add_reply(&self, serde: Option<SharedSerde<V>>) {
        let (builder, name) = (&mut *self.builder.borrow_mut(), Arc::from("reply"));
        let value = builder.resolve_serde(&name, serde.as_ref(), self.value_serde.as_ref());
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            let Some(source) = writer.requests_before(name, parents) else {
                return;
            };
            let respond = nodes::respond::<K, V>(value.clone(), source.reply_topics.clone());
            writer.add_processor(&source.respond, parents, Operator::map(), respond);
            let serdes = outbox::reply_serdes(&value);
            outbox::add_sinks(writer, &source.respond, &source.reply_topics, Some(&serdes));
            write_reply_store(writer, &source);
        };
        builder.add(&[self.node], name, Step::Other, write);
    }
}

/// Adds a repartition topic to the reply store, and returns its source.
fn add_topic(writer: &mut TopologyWriter, name: &str, parent: Arc<str>) -> Arc<str> {
    let (key, value) = (Arc::new(BytesSerde), Arc::new(ReplyStateSerde));
    // The name is not generated, so the builder's counter is not needed.
    added_repartition::<Vec<u8>, ReplyState>(&mut Builder::default(), name, key, value, false)(parent, writer)
}

fn add_retries_topic(writer: &mut TopologyWriter, retries: &Arc<str>) -> Arc<str> {
    let (first, source) = (writer.nodes.len(), add_topic(writer, retries, retries.clone()));
    // This is no custom partitioner for a deployment or a move, because it includes the default partition.
    let partitioner = |_: &str, token: &Vec<u8>, _: &ReplyState, count: i32| token::possible_partitions(token, count);
    for node in &mut writer.nodes[first..] {
        if let NodeKind::Source { kind, .. } = &mut node.kind {
            *kind = TopicKind::Retries;
        }
        if let NodeKind::Sink {
            target: SinkTarget::Internal(topic),
            factory,
        } = &mut node.kind
        {
            *factory = sink_factory::<Vec<u8>, ReplyState>(SinkOptions {
                key: Arc::new(BytesSerde),
                value: Arc::new(ReplyStateSerde),
                reuse_key_bytes: false,
                topic: topic.name.clone(),
                topic_fn: None,
                partitioner: Some(Arc::new(partitioner)),
            });
        }
    }
    source
}

/// Adds the topics of the reply store in the order of the hops. That order breaks ties between the updates for one
/// request, so the store learns of each copy before it learns that the copy was dropped.
fn add_topics(writer: &mut TopologyWriter, source: &RequestSource, hops: &[(usize, bool)]) -> Vec<Arc<str>> {
    let (mut inputs, mut outcomes) = (vec![add_retries_topic(writer, &source.retries)], source.respond.clone());
    if writer.event_time.exact {
        let mut last_hops = vec![outcomes];
        for (index, is_last) in hops {
            let reporter = hop::add_reporter(writer, *index);
            match is_last {
                true => last_hops.push(reporter),
                false => inputs.push(add_topic(
                    writer,
                    &format!("{}-{}", source.respond, inputs.len()),
                    reporter,
                )),
            }
        }
        outcomes = format!("{}-or-error", source.respond).into();
        writer.add_processor(
            &outcomes,
            &last_hops,
            Operator::map(),
            pass_through::<Vec<u8>, ReplyState>(),
        );
    }
    inputs.push(add_topic(writer, &source.respond, outcomes));
    writer.copartition(&inputs);
    inputs
}

fn write_reply_store(writer: &mut TopologyWriter, source: &RequestSource) {
    let (hops, mut store) = (writer.request_hops(source), source.replies.clone());
    let may_wait = !hops.is_empty() || writer.may_keep_requests(source);
    store.mover = Some(moves::replies(!hops.is_empty()));
    let inputs = match hops.is_empty() {
        true => vec![source.retries.clone(), source.respond.clone()],
        false => add_topics(writer, source, &hops),
    };
    let name = &source.replies.spec.name;
    let repeat = nodes::repeat(source.reply_topics.clone(), writer.has_arrival_times(), may_wait);
    writer.add_processor(name, &inputs, Operator::store_replies(), repeat);
    writer.add_store(store, std::slice::from_ref(name));
    outbox::add_sinks(writer, name, &source.reply_topics, None);
}
