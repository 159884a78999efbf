//! Writes output through the repartition topic that an exact topology adds before a sink.
//!
//! The first sink does all that needs the types: it serializes for the output topic, and chooses that topic and its
//! partitions. The second only copies the bytes, so no round trip can change a value.
//!
//! The header `millstream.output` has the chosen topic as a field, null if it is fixed, and each chosen partition (4).
//! A record without it is from an earlier release, which has serialized it for the repartition topic, so it is read
//! and written again. No header is needed if that makes no difference.
use std::sync::Arc;

use millstream_state::Headers;

use super::{SinkOptions, TimestampExtractor, output::Output, sink::Sink, source::DecodedRecord, source_factory};
use crate::{
    engine::{
        AnyPort, NodeFactory, NodeScope, ProcessError, ProcessResult, RawHeaders, RawRecord, Receiver, Record,
        SourceFactory, TaskContext, port,
    },
    serde::{
        Assurance, BytesSerde, KeyBytes, OptionSerde, Serde, TopicSerdes,
        framing::{Malformed, Reader, put_field},
    },
};

const HEADER: &str = "millstream.output";

type Bytes = Option<Vec<u8>>;

/// The factories of the nodes around the repartition topic.
#[derive(Clone)]
pub(crate) struct Relay {
    pub(crate) first_sink: Arc<dyn NodeFactory>,
    pub(crate) source: Arc<dyn SourceFactory>,
    pub(crate) second_sink: Arc<dyn NodeFactory>,
}

impl Relay {
    /// Splits the sink `name`. The sinks that share a topic always need the header, because the second sink knows only
    /// the serdes of one of them.
    pub(crate) fn of<K: 'static, V: 'static>(name: &Arc<str>, options: SinkOptions<K, V>, is_shared: bool) -> Self {
        Self::of_any(name, Arc::new(options), is_shared)
    }

    fn of_any(name: &Arc<str>, sink: Arc<dyn AnySink>, is_shared: bool) -> Self {
        let needs_header = is_shared || sink.needs_header();
        let bytes = || Arc::new(OptionSerde::new(BytesSerde));
        Self {
            first_sink: Arc::new(FirstSinkFactory(name.clone(), sink.clone(), needs_header)),
            source: source_factory::<Bytes, Bytes>(bytes(), bytes(), TimestampExtractor::Record),
            second_sink: Arc::new(SecondSinkFactory(sink, needs_header)),
        }
    }
}

/// The options of a sink of any types.
trait AnySink: NodeFactory {
    fn needs_header(&self) -> bool;
    fn first_sink(&self, scope: &NodeScope<'_>, name: &Arc<str>, needs_header: bool) -> AnyPort;
    fn typed_sink(&self, scope: &NodeScope<'_>) -> Box<dyn TypedSink>;
}

/// The part of the second sink that has the types.
trait TypedSink {
    fn output(&self) -> &Output;
    fn keys(&self) -> &dyn KeyBytes;
    fn serialize_again(&self, cx: &TaskContext, raw: &RawRecord<'_>, headers: &Headers) -> ProcessResult;
}

fn ignores_topic<T>(serde: &dyn Serde<T>) -> bool {
    serde.is_json() || serde.assurance() >= Assurance::Float
}

impl<K: 'static, V: 'static> AnySink for SinkOptions<K, V> {
    fn needs_header(&self) -> bool {
        let chooses = self.topic_fn.is_some() || self.partitioner.is_some();
        chooses || !ignores_topic(&*self.key) || !ignores_topic(&*self.value)
    }

    fn first_sink(&self, scope: &NodeScope<'_>, name: &Arc<str>, needs_header: bool) -> AnyPort {
        let mut sink = self.open(scope);
        sink.output.relay_for(name, needs_header);
        port(sink)
    }

    fn typed_sink(&self, scope: &NodeScope<'_>) -> Box<dyn TypedSink> {
        Box::new(self.open(scope))
    }
}

impl<K: 'static, V: 'static> TypedSink for Sink<K, V> {
    fn output(&self) -> &Output {
        &self.output
    }

    fn keys(&self) -> &dyn KeyBytes {
        &self.key
    }

    fn serialize_again(&self, cx: &TaskContext, raw: &RawRecord<'_>, headers: &Headers) -> ProcessResult {
        let (name, mut pair) = (&self.output.name, DecodedRecord::EMPTY);
        let read = pair.read(cx, (name, &*self.key, &*self.value), raw, headers);
        match read.and_then(|()| pair.parts(name)) {
            Ok((key, value)) => self.receive(cx, Record::new(key, value, raw.timestamp, headers)),
            Err(error) => cx.deserialization_failed(error, raw, headers),
        }
    }
}

struct FirstSinkFactory(Arc<str>, Arc<dyn AnySink>, bool);

impl NodeFactory for FirstSinkFactory {
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<AnyPort, Box<ProcessError>> {
        Ok(self.1.first_sink(scope, &self.0, self.2))
    }
    fn serdes(&self) -> Option<TopicSerdes> {
        self.1.serdes()
    }
}

struct SecondSinkFactory(Arc<dyn AnySink>, bool);

impl NodeFactory for SecondSinkFactory {
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<AnyPort, Box<ProcessError>> {
        Ok(port(SecondSink {
            typed: self.0.typed_sink(scope),
            needs_header: self.1,
        }))
    }
    fn serdes(&self) -> Option<TopicSerdes> {
        self.0.serdes()
    }
}

/// What the first sink has chosen. `None` stands for the fixed topic, and for the default partitioner.
#[derive(Default)]
pub(super) struct Destination<'a> {
    pub(super) topic: Option<&'a str>,
    pub(super) partitions: Option<Vec<i32>>,
}

impl<'a> Destination<'a> {
    pub(super) fn add_to(&self, headers: &Headers) {
        let mut bytes = Vec::new();
        put_field(self.topic.map(str::as_bytes), &mut bytes);
        bytes.extend(self.partitions.iter().flatten().flat_map(|number| number.to_be_bytes()));
        headers.add(HEADER, Some(&bytes));
    }

    pub(super) fn remove_from(headers: &Headers) {
        headers.remove(HEADER);
    }

    fn read(header: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(header);
        let topic = reader.field()?.map(str::from_utf8).transpose().map_err(|_| Malformed)?;
        let partitions = reader.0.as_chunks().0.iter().copied().map(i32::from_be_bytes);
        let partitions = (!reader.is_empty()).then(|| partitions.collect());
        Ok(Self { topic, partitions })
    }
}

struct SecondSink {
    typed: Box<dyn TypedSink>,
    needs_header: bool,
}

impl Receiver<Bytes, Bytes> for SecondSink {
    fn receive(&self, cx: &TaskContext, record: Record<'_, Bytes, Bytes>) -> ProcessResult {
        let (output, headers) = (self.typed.output(), record.headers);
        let header = headers.last(HEADER).and_then(|header| header.value);
        if header.is_some() {
            Destination::remove_from(headers);
        }
        let mut raw = RawRecord {
            topic: None,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            timestamp: record.timestamp,
            offset: cx.offset(),
            headers: RawHeaders::None,
        };
        // The topic of a waiting record may have become fixed, or dynamic, with a deployment.
        let destination = match header.as_deref().map(Destination::read) {
            _ if !self.needs_header => Destination::default(),
            Some(Ok(chosen)) if chosen.topic.is_some() == output.has_topic_fn => chosen,
            Some(Ok(_)) if !output.has_topic_fn => Destination::default(),
            _ => {
                let topic = cx.topic();
                raw.topic = topic.as_deref();
                return self.typed.serialize_again(cx, &raw, headers);
            }
        };
        let partition_key = raw.key.map(|key| self.typed.keys().hashed(key));
        output.copy(cx, &destination, &raw, partition_key, headers)
    }
}
