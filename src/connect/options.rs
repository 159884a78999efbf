//! The options that apply to every source or sink. An *adapter* is the `Source` or `Sink` for one external system. A
//! *split* is a part of a source that is read independently. An *invalid* message cannot become a record.

use std::{sync::Arc, time::Duration};

use super::{Message, Sink, Source};

type KeyOf = Arc<dyn Fn(&Message) -> Option<Vec<u8>> + Send + Sync>;
/// Computes the timestamp of a message. The second argument is its arrival time.
type TimeOf = Arc<dyn Fn(&Message, i64) -> Option<i64> + Send + Sync>;

/// A [`Source`] with options for [`KafkaStreamsBuilder::source`](crate::KafkaStreamsBuilder::source). Every `Source`
/// converts into `SourceOptions` with the default options.
#[derive(Clone)]
#[must_use]
pub struct SourceOptions {
    pub(crate) adapter: Arc<dyn Source>,
    pub(crate) name: Option<String>,
    pub(crate) key: KeyOf,
    pub(crate) allows_null_keys: bool,
    pub(crate) partition_per_split: bool,
    pub(crate) time: TimeOf,
    pub(crate) max_disorder: Duration,
    pub(crate) at_least_once: bool,
    pub(crate) dead_letter_topic: Option<String>,
    pub(crate) drops_oversized_bodies: bool,
    pub(crate) max_lag: Option<u64>,
}
millstream_dsl::internal::opaque_debug!(SourceOptions { name });

impl SourceOptions {
    /// Creates the default options for an adapter.
    pub fn new(adapter: impl Source) -> Self {
        Self {
            adapter: Arc::new(adapter),
            name: None,
            key: Arc::new(|message| message.key.clone()),
            allows_null_keys: false,
            partition_per_split: false,
            time: Arc::new(|message, _| message.timestamp),
            max_disorder: Duration::from_secs(1),
            at_least_once: false,
            dead_letter_topic: None,
            drops_oversized_bodies: false,
            max_lag: None,
        }
    }

    /// Sets the name under which the source's read positions are stored. A renamed source starts without stored
    /// positions. Two sources of one topic need different names. Default: the topic name.
    pub fn named(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Computes the serialized key of each record. `None` makes the message invalid. Default: [`Message::key`].
    pub fn key(mut self, key: impl Fn(&Message) -> Option<Vec<u8>> + Send + Sync + 'static) -> Self {
        self.key = Arc::new(key);
        self
    }

    /// Takes the key from a header.
    pub fn key_header(self, name: impl Into<String>) -> Self {
        let name = name.into();
        self.key(move |message| header(message, &name).map(<[u8]>::to_vec))
    }

    /// Accepts messages without a key. They are spread over the partitions, so they lose their order.
    pub fn allow_null_keys(mut self) -> Self {
        self.allows_null_keys = true;
        self
    }

    /// Writes split `i` to partition `i` instead of partitioning by key, so that each partition is in time order even if one
    /// split is behind the others. The topology must call `repartition()` before it groups or joins by key. Start-up fails if
    /// the topic has too few partitions.
    ///
    /// Without this option, several splits that hold back event time fail the start-up of an exact topology. Any other
    /// ordered topology logs a warning.
    pub fn partition_per_split(mut self) -> Self {
        self.partition_per_split = true;
        self
    }

    /// Computes the timestamp of each record, in milliseconds since the epoch. `None` makes the message invalid. Default:
    /// [`Message::timestamp`].
    pub fn time(mut self, time_ms: impl Fn(&Message) -> Option<i64> + Send + Sync + 'static) -> Self {
        self.time = Arc::new(move |message, _| time_ms(message));
        self
    }

    /// Takes the timestamp from a header whose value is the milliseconds since the epoch as decimal text.
    pub fn time_header(self, name: impl Into<String>) -> Self {
        let name = name.into();
        self.time(move |message| str::from_utf8(header(message, &name)?).ok()?.parse().ok())
    }

    /// Uses the time at which a message is read as its timestamp.
    pub fn arrival_time(mut self) -> Self {
        self.time = Arc::new(|_, now_ms| Some(now_ms));
        self
    }

    /// Sets how far out of order messages may arrive. A message may be this much older than an earlier message of its
    /// split or, once the source has caught up, than the wall clock. Event time is held back this long. Default: 1 s.
    ///
    /// Each split commits a *watermark*: its highest timestamp, or the clock once it has caught up, minus this
    /// duration. In an idle partition of the topic, time does not advance beyond the lowest watermark. Results then
    /// take this duration plus up to 0.5 s, if that is longer than `max_delay`.
    ///
    /// A watermark never decreases, and stays where it is while the split is unreachable. A slow clock delays results.
    /// After the clock jumps ahead, the watermark holds nothing back until that time has come.
    pub fn max_disorder(mut self, disorder: Duration) -> Self {
        self.max_disorder = disorder;
        self
    }

    /// Accepts messages without an ID from a system that [redelivers](super::Recovery::Redelivery). Such messages
    /// cannot be deduplicated, so a failure can write them to the topic twice. By default they are invalid.
    pub fn at_least_once(mut self) -> Self {
        self.at_least_once = true;
        self
    }

    /// Writes invalid messages, and messages that Kafka rejects, to this topic and acknowledges them. By default such a
    /// message stops the instance.
    ///
    /// Each restart then uses up a delivery. So that the message is not deleted, its fourth delivery from a RabbitMQ
    /// quorum queue, or from an SQS queue with a redrive policy, stalls the source instead.
    ///
    /// A dead letter is written in the transaction of its batch, with these headers:
    ///
    /// | Header | Content |
    /// |---|---|
    /// | `__streams.errors.message`, `__streams.errors.source` | The reason and the split |
    /// | `millstream.message.id`, `millstream.message.timestamp` | The message's own ID and time |
    /// | `millstream.message.key` | The message's own key, if an option has replaced it |
    /// | `millstream.payload.omitted` | What an oversized letter omits, with [`drop_oversized_bodies`](Self::drop_oversized_bodies) |
    ///
    /// A value that the topology cannot deserialize goes to the topology's handler instead.
    pub fn dead_letter_topic(mut self, topic: impl Into<String>) -> Self {
        self.dead_letter_topic = Some(topic.into());
        self
    }

    /// Acknowledges a message that is too large even for the [dead-letter topic](Self::dead_letter_topic). Its letter has no
    /// value, so **the body is lost**. By default such a message stops the instance, and stays in its system.
    pub fn drop_oversized_bodies(mut self) -> Self {
        self.drops_oversized_bodies = true;
        self
    }

    /// Pauses the source while the application's lag on the source's topic exceeds this many records. The lag is
    /// checked twice a second. Default: no limit.
    ///
    /// In an ordered topology, one batch passes every 3 s while the lag does not change, because tasks may be waiting
    /// for it.
    pub fn max_lag(mut self, records: u64) -> Self {
        self.max_lag = Some(records);
        self
    }
}

impl<S: Source> From<S> for SourceOptions {
    fn from(adapter: S) -> Self {
        Self::new(adapter)
    }
}

fn header<'a>(message: &'a Message, name: &str) -> Option<&'a [u8]> {
    message.headers.iter().rfind(|(key, _)| key == name)?.1.as_deref()
}

/// A [`Sink`] with options for [`KafkaStreamsBuilder::sink`](crate::KafkaStreamsBuilder::sink). Every `Sink` converts
/// into `SinkOptions` with the default options.
#[derive(Clone)]
#[must_use]
pub struct SinkOptions {
    pub(crate) adapter: Arc<dyn Sink>,
    pub(crate) name: Option<String>,
    pub(crate) headers: Option<Vec<String>>,
    pub(crate) max_connections: usize,
    pub(crate) pauses_on_failure: Option<bool>,
}
millstream_dsl::internal::opaque_debug!(SinkOptions { name });

impl SinkOptions {
    /// Creates the default options for an adapter.
    pub fn new(adapter: impl Sink) -> Self {
        Self {
            max_connections: adapter.max_connections(),
            adapter: Arc::new(adapter),
            name: None,
            headers: None,
            pauses_on_failure: None,
        }
    }

    /// Sets the name under which the sink's offsets are stored. A renamed sink publishes the topic again from its
    /// beginning. Two sinks of one topic need different names. Default: the topic name.
    pub fn named(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Publishes only the headers with these names, which may include [control headers](Sink::is_control_header). A dead
    /// letter keeps all. Default: all but the target's control headers.
    pub fn headers(mut self, names: &[&str]) -> Self {
        self.headers = Some(names.iter().map(|name| (*name).to_owned()).collect());
        self
    }

    /// Limits the connections that the partitions of this sink share in one instance. Zero fails start-up. Default:
    /// [`Sink::max_connections`].
    ///
    /// That is 4 for the adapters of `millstream-connectors`.
    pub fn max_connections(mut self, connections: usize) -> Self {
        self.max_connections = connections;
        self
    }

    /// Sets whether a failure that would stop the instance, such as a rejected record, only pauses its partition of the sink.
    /// The partition reports the error and retries at least every 5 s. Default: `true` only for an exact topology.
    ///
    /// While it retries a rejected record, it calls the handler once a minute, and writes no dead letter.
    pub fn pause_on_failure(mut self, pauses: bool) -> Self {
        self.pauses_on_failure = Some(pauses);
        self
    }
}

impl<S: Sink> From<S> for SinkOptions {
    fn from(adapter: S) -> Self {
        Self::new(adapter)
    }
}
