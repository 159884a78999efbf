//! Deserializes the rows of a sink topic and writes them to a typed [`Output`].
use std::sync::Arc;

use super::{
    Output, Row,
    codec::{Codec, codecs, raw_serdes, unknown_topic},
    packed::RawRow,
};
use crate::{
    dsl::{
        prelude::Headers,
        serde::{SerdeContext, SerdeError},
        topology::Topology,
    },
    error::{Error, ErrorKind, Result},
};

/// A type-erased [`Output`].
pub(super) trait Sink: Send {
    /// Writes packed rows. Returns the number of rows that the output wrote, and the number that it omitted.
    fn write(&mut self, rows: &[u8]) -> Result<(u64, u64)>;
    fn flush(&mut self) -> Result<()>;
    fn commit(&mut self) -> Result<()>;
}

/// Prepares an output. Fails if the topology does not write the topic, or writes it with other types.
pub(super) fn open<O: Output>(
    topology: &Topology,
    dead_letter_topic: Option<&str>,
    topic: Arc<str>,
    mut output: O,
) -> Result<Box<dyn Sink>> {
    let mut sinks = topology.plan().sink_topics();
    sinks.extend(dead_letter_topic.map(|name| (Some(name.into()), raw_serdes())));
    let of_sources = topology.plan().dead_letter_topics().into_iter();
    sinks.extend(of_sources.map(|(name, _)| (Some(name), raw_serdes())));
    let serdes_of = |name: Option<&Arc<str>>| {
        let found = sinks.iter().filter(|(own, _)| own.as_ref() == name);
        found.map(|(_, serdes)| serdes.clone()).collect::<Vec<_>>()
    };
    let Some(declared) = [serdes_of(Some(&topic)), serdes_of(None)]
        .into_iter()
        .find(|all| !all.is_empty())
    else {
        let names = sinks.iter().filter_map(|(name, _)| name.as_deref());
        return Err(unknown_topic(&topic, "write", names));
    };
    let (key, value) = codecs(&topic, &declared)?;
    output.prepare(topology)?;
    Ok(Box::new(TypedSink {
        topic,
        output,
        key,
        value,
    }))
}

struct TypedSink<O: Output> {
    topic: Arc<str>,
    output: O,
    key: Codec<O::Key>,
    value: Codec<O::Value>,
}

impl<O: Output> TypedSink<O> {
    #[cold]
    fn deserialization_error(&self, part: &str, error: SerdeError) -> Error {
        let message = format!(
            "a {part} for the topic `{}` cannot be deserialized: {error}",
            self.topic
        );
        Error::new(ErrorKind::Processing, message)
            .advised("make the serde of the sink read what it writes")
            .caused_by(error)
    }
}

impl<O: Output> Sink for TypedSink<O> {
    fn write(&mut self, rows: &[u8]) -> Result<(u64, u64)> {
        let (mut written, mut left_out) = (0, 0);
        for row in RawRow::all(rows) {
            let (record, headers) = (row.record(), Headers::new());
            record.headers.read_into(&headers);
            let key = self.key.decode(record.key, &SerdeContext::key(&self.topic, &headers));
            let value = self
                .value
                .decode(record.value, &SerdeContext::value(&self.topic, &headers));
            let row = Row {
                clock: None,
                key: key.map_err(|e| self.deserialization_error("key", e))?,
                value: value.map_err(|e| self.deserialization_error("value", e))?,
                timestamp: record.timestamp,
                partition: Some(row.partition()),
                headers,
            };
            match self.output.write(row)? {
                true => written += 1,
                false => left_out += 1,
            }
        }
        Ok((written, left_out))
    }

    fn flush(&mut self) -> Result<()> {
        self.output.flush()
    }

    fn commit(&mut self) -> Result<()> {
        self.output.commit()
    }
}
