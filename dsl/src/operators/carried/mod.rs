//! Takes a record through a topic that an exact topology has added, so that the operators downstream get it unchanged.
mod message;

use std::sync::Arc;

use millstream_state::Headers;

use self::message::Message;
use crate::{
    engine::{
        Children, NodeScope, ProcessError, ProcessErrorKind, ProcessResult, RawHeaders, RawRecord, Receiver, Record,
        TaskContext, receiver::handle_downstream_error,
    },
    serde::{
        Assurance, SerdeError, SharedSerde,
        framing::{Malformed, Reader},
        read, write, write_key,
    },
    table::faults,
    topology::{
        TopologyWriter,
        derivation::{Derivation, Recomputation},
    },
};

type Result<T> = std::result::Result<T, Box<ProcessError>>;

pub(super) struct RecordSerdes<K, V> {
    pub(super) key: SharedSerde<K>,
    pub(super) value: SharedSerde<V>,
}

/// The forms in which the records of a stream can travel. Both are read, because a deployment can change the choice.
pub(super) struct Carrier<K, V> {
    /// `None` if a type has no serde.
    serdes: Option<Arc<RecordSerdes<K, V>>>,
    derivation: Option<Derivation>,
    /// Whether the serdes are built in, and known to read back all that they write.
    has_lossless_serdes: bool,
}

impl<K: 'static, V: 'static> Carrier<K, V> {
    /// Returns the carrier of the records that `parents` forward.
    pub(super) fn new(
        writer: &TopologyWriter,
        parents: &[Arc<str>],
        serdes: Option<Arc<RecordSerdes<K, V>>>,
    ) -> Arc<Self> {
        let assurance = (serdes.as_ref()).map(|serdes| serdes.key.assurance().min(serdes.value.assurance()));
        Arc::new(Self {
            serdes,
            derivation: writer.derivation(parents),
            has_lossless_serdes: assurance >= Some(Assurance::Float),
        })
    }

    /// Whether each record is certain to arrive unchanged.
    pub(super) fn is_lossless(&self) -> bool {
        self.has_lossless_serdes || self.derivation.is_some()
    }

    pub(super) fn has_serdes(&self) -> bool {
        self.serdes.is_some()
    }

    /// A record that `leaves_task` for good keeps its source record, in case a later carrier needs it.
    pub(super) fn packer(&self, scope: &NodeScope<'_>, leaves_task: bool) -> Packer<K, V> {
        let sends_source = self.derivation.is_some() && !self.has_lossless_serdes;
        if sends_source || (leaves_task && self.derivation.is_some()) {
            scope.context().keep_source_bytes();
        }
        Packer {
            node: scope.name().clone(),
            serdes: self.serdes.clone(),
            sends_source,
        }
    }

    pub(super) fn unpacker(&self, scope: &NodeScope<'_>) -> Result<Unpacker> {
        let (node, children) = (scope.name().clone(), scope.children::<K, V>()?);
        let deserialize = |serdes: Arc<RecordSerdes<K, V>>| -> Deserialize {
            Box::new(move |cx, message, headers| {
                let decode = || Ok((read(&*serdes.key, message.key)?, read(&*serdes.value, message.value)?));
                let (key, value) = cx.call(&node, decode)?.map_err(|e| faults::read(&node, e))?;
                children.forward(cx, Record::new(&key, &value, message.origin.timestamp, headers))
            })
        };
        Ok(Unpacker {
            node: scope.name().clone(),
            deserialize: self.serdes.clone().map(deserialize),
            recomputation: self
                .derivation
                .as_ref()
                .map(|derivation| derivation.open(scope))
                .transpose()?,
        })
    }
}

#[cold]
fn changed_stream(node: &Arc<str>) -> Box<ProcessError> {
    let message = "the record was waiting in an internal topic when a deployment changed the operators upstream; first close \
                   the previous version with CloseOptions::drain";
    ProcessError::new(ProcessErrorKind::Other, node, message)
}

pub(super) struct Packer<K, V> {
    node: Arc<str>,
    serdes: Option<Arc<RecordSerdes<K, V>>>,
    sends_source: bool,
}

impl<K, V> Packer<K, V> {
    /// Appends the [`Message`] of a record to `out`.
    pub(super) fn pack(&self, cx: &TaskContext, record: &Record<'_, K, V>, out: &mut Vec<u8>) -> ProcessResult {
        let (origin, mut key, mut value) = (cx.current_context(), Vec::new(), Vec::new());
        let source = origin.source.clone().filter(|_| self.sends_source);
        let (key, value) = match (&source, &self.serdes) {
            (Some(source), _) => (source.key.as_deref(), source.value.as_deref()),
            (None, Some(serdes)) => {
                let serialize = || -> std::result::Result<_, SerdeError> {
                    let has_key = write_key(&*serdes.key, record.key, &mut key)?;
                    Ok((has_key, write(&*serdes.value, record.value, &mut value)?))
                };
                let written = cx.call(&self.node, serialize)?;
                let (has_key, has_value) = written.map_err(|e| faults::write("record", &self.node, e))?;
                (has_key.then_some(&key[..]), has_value.then_some(&value[..]))
            }
            (None, None) => return Err(changed_stream(&self.node)),
        };
        let message = Message {
            key,
            value,
            is_source: source.is_some(),
            stream_time: cx.stream_time(),
            origin,
        };
        message.write(out);
        Ok(())
    }
}

/// Deserializes a record, and runs the operators downstream.
type Deserialize = Box<dyn Fn(&TaskContext, &Message<'_>, &Headers) -> ProcessResult>;

pub(super) struct Unpacker {
    node: Arc<str>,
    deserialize: Option<Deserialize>,
    recomputation: Option<Recomputation>,
}

impl Unpacker {
    /// Runs the operators downstream for a message. `number` is unique among the messages of a source record.
    /// `around` runs before the dead letters of the record are sent.
    pub(super) fn unpack(
        &self,
        cx: &TaskContext,
        (bytes, number): (Reader<'_>, u64),
        (timestamp, headers): (i64, &Headers),
        around: &dyn Fn(&dyn Fn() -> ProcessResult) -> ProcessResult,
    ) -> ProcessResult {
        let message = Message::read(bytes, timestamp).map_err(|_| faults::read(&self.node, Malformed.into()))?;
        let forward = || {
            (self.forward(cx, &message, headers))
                .or_else(|error| cx.operator_failed(error, timestamp, headers))
                .or_else(|error| handle_downstream_error(cx, error, timestamp, headers))
        };
        cx.resume(&message.origin, message.stream_time, number, &|| around(&forward))
    }

    fn forward(&self, cx: &TaskContext, message: &Message<'_>, headers: &Headers) -> ProcessResult {
        let origin = &message.origin;
        if !message.is_source {
            return self.deserialize.as_ref().ok_or_else(|| changed_stream(&self.node))?(cx, message, headers);
        }
        let source = self.recomputation.as_ref().and_then(|all| all.source(&origin.topic));
        let raw = RawRecord {
            topic: Some(&origin.topic),
            key: message.key,
            value: message.value,
            timestamp: origin.timestamp,
            offset: origin.offset,
            headers: RawHeaders::None,
        };
        source
            .ok_or_else(|| changed_stream(&self.node))?
            .forward_again(cx, &raw, headers)
    }
}

/// The node before the topic of a direct branch.
pub(super) struct SendBranch<K, V>(pub(super) Packer<K, V>, pub(super) Children<K, Vec<u8>>);

impl<K, V> Receiver<K, V> for SendBranch<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let mut bytes = Vec::new();
        match self.0.pack(cx, &record, &mut bytes) {
            Ok(()) => self.1.forward(cx, record.with_value(&bytes)),
            Err(error) => cx.operator_failed(error, record.timestamp, record.headers),
        }
    }
}

/// The node after that topic.
impl Receiver<Option<Vec<u8>>, Vec<u8>> for Unpacker {
    fn receive(&self, cx: &TaskContext, record: Record<'_, Option<Vec<u8>>, Vec<u8>>) -> ProcessResult {
        let message = (Reader(record.value), cx.offset().unsigned_abs());
        self.unpack(cx, message, (record.timestamp, record.headers), &|forward| forward())
    }
}
