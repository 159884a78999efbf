//! A record in a topic that an exact topology has added. Its timestamp and headers are those of the Kafka record.
//!
//! It is `stream time(8) offset(8) partition(4) topic key value source(1) [source key, source value]`, where a part without
//! a size is a field. It keeps its origin, so dead letters and processors see the same as without the topic.
use std::rc::Rc;

use millstream_state::{
    Headers,
    internal::{RecordContext, SourceRecord},
};

use crate::serde::framing::{Malformed, Reader, put_field};

/// The values of the `source` byte: the source record is not kept, equals the key and value, or follows the byte.
const NO_SOURCE: u8 = 0;
const SAME_SOURCE: u8 = 1;
const OTHER_SOURCE: u8 = 2;
/// The key and value are those of the source record, from which the record is computed again.
const ONLY_SOURCE: u8 = 3;

pub(super) struct Message<'a> {
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) is_source: bool,
    pub(super) stream_time: i64,
    /// Its timestamp and headers are not serialized.
    pub(super) origin: RecordContext,
}

impl<'a> Message<'a> {
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.stream_time.to_be_bytes());
        out.extend(self.origin.offset.to_be_bytes());
        out.extend(self.origin.partition.to_be_bytes());
        for field in [Some(self.origin.topic.as_bytes()), self.key, self.value] {
            put_field(field, out);
        }
        let source = self.origin.source.as_deref();
        match source.map(|source| [source.key.as_deref(), source.value.as_deref()]) {
            _ if self.is_source => out.push(ONLY_SOURCE),
            None => out.push(NO_SOURCE),
            Some(source) if source == [self.key, self.value] => out.push(SAME_SOURCE),
            Some(source) => {
                out.push(OTHER_SOURCE);
                source.into_iter().for_each(|field| put_field(field, out));
            }
        }
    }

    pub(super) fn read(mut reader: Reader<'a>, timestamp: i64) -> Result<Self, Malformed> {
        let (stream_time, offset, partition) = (reader.long()?, reader.long()?, i32::from_be_bytes(reader.array()?));
        let topic = std::str::from_utf8(reader.bytes()?).map_err(|_| Malformed)?.into();
        let (key, value) = (reader.field()?, reader.field()?);
        let [form] = reader.array()?;
        let source = match form {
            NO_SOURCE => None,
            SAME_SOURCE | ONLY_SOURCE => Some([key, value]),
            OTHER_SOURCE => Some([reader.field()?, reader.field()?]),
            _ => return Err(Malformed),
        };
        let source = source.map(|fields| fields.map(|field| field.map(Vec::from)));
        let origin = RecordContext {
            topic,
            partition,
            offset,
            timestamp,
            headers: Headers::new(),
            source: source.map(|[key, value]| Rc::new(SourceRecord { key, value })),
        };
        Ok(Self {
            key,
            value,
            is_source: form == ONLY_SOURCE,
            stream_time,
            origin,
        })
    }
}
