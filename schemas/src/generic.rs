//! Reads Avro, Protobuf and JSON Schema records as JSON values, using only the writer's schema.
use millstream::dsl::serde::{Serde, SerdeError};
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, MessageDescriptor, SerializeOptions};
use serde_json::Value;

use crate::avro::generic::Generic;
use crate::protobuf::{file, split_indexes};
use crate::registry::{Schema, SchemaKind, SchemaRegistry};
use crate::serde::{Format, SchemaSerde};

impl SchemaRegistry {
    /// Creates a deserializer for Avro, Protobuf and JSON Schema records of any schema, for tools that display them.
    /// It shows a record as it is stored, whatever the rules of its schema, and cannot serialize. Requires the Cargo
    /// feature `generic`.
    #[must_use]
    pub fn generic(&self) -> impl Serde<Value> + use<> {
        let mut serde = SchemaSerde::new(self, AnyFormat(Generic::new()));
        serde.ignores_all_rules = true;
        serde
    }
}

struct AnyFormat(Generic<Value>);

enum Reader {
    Avro(Box<<Generic<Value> as Format>::Reader>),
    Protobuf(FileDescriptor),
    Json,
}

impl Format for AnyFormat {
    type Value = Value;
    type Writer = ();
    type Reader = Reader;

    fn schema(&self) -> &Schema {
        self.0.schema()
    }
    fn name(&self) -> &str {
        "JSON"
    }
    fn writer(&self, other: Option<(&Schema, &[(String, Schema)])>) -> Result<(), SerdeError> {
        self.0.writer(other)
    }
    fn write(&self, (): &(), value: &Value, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.0.write(&(), value, out)
    }
    fn reader(&self, written: &Schema, references: &[(String, Schema)]) -> Result<Reader, SerdeError> {
        Ok(match written.kind {
            SchemaKind::Avro => Reader::Avro(Box::new(self.0.reader(written, references)?)),
            SchemaKind::Protobuf => Reader::Protobuf(descriptor(written, references)?),
            SchemaKind::Json => Reader::Json,
        })
    }
    /// Returns all bytes that follow the schema ID in the header, because the format is not known yet. For Protobuf,
    /// they are the message indexes. If there are no such bytes, `read` looks for the indexes in the payload.
    fn split_header<'a>(&self, rest: &'a [u8]) -> Result<&'a [u8], SerdeError> {
        Ok(rest)
    }
    fn read(&self, reader: &Reader, choice: &[u8], payload: &[u8]) -> Result<Value, SerdeError> {
        match reader {
            Reader::Avro(types) => self.0.read(types, choice, payload),
            Reader::Json => serde_json::from_slice(payload).map_err(invalid),
            Reader::Protobuf(file) => {
                let (indexes, payload) = match choice {
                    [] => split_indexes(payload)?,
                    _ => (choice, payload),
                };
                let message = message_at(file, indexes).ok_or_else(|| invalid("the schema has no such message"))?;
                let options = SerializeOptions::new()
                    .use_proto_field_name(true)
                    .skip_default_fields(false);
                let options = options.stringify_64_bit_integers(false);
                let message = DynamicMessage::decode(message, payload).map_err(invalid)?;
                message
                    .serialize_with_options(serde_json::value::Serializer, &options)
                    .map_err(invalid)
            }
        }
    }
}

fn invalid(error: impl ToString) -> SerdeError {
    SerdeError::new(error.to_string())
}

fn descriptor(written: &Schema, references: &[(String, Schema)]) -> Result<FileDescriptor, SerdeError> {
    const NAME: &str = "millstream/written.proto";
    // Start with the global pool. It has Google's well-known types, which registries do not list as references.
    let mut pool = DescriptorPool::global();
    let references = references.iter().map(|(name, schema)| (name.as_str(), schema));
    for (name, schema) in references.chain([(NAME, written)]) {
        let mut file = file(&schema.text)?;
        file.name = Some(name.to_owned());
        if pool.get_file_by_name(name).is_none() {
            pool.add_file_descriptor_proto(file).map_err(invalid)?;
        }
    }
    pool.get_file_by_name(NAME)
        .ok_or_else(|| invalid("the schema is empty"))
}

fn message_at(file: &FileDescriptor, mut indexes: &[u8]) -> Option<MessageDescriptor> {
    let mut next = || usize::try_from(prost::encoding::decode_varint(&mut indexes).ok()? >> 1).ok();
    // An empty list of indexes means the first message.
    let count = next()?;
    let outermost = file.messages().nth(if count == 0 { 0 } else { next()? })?;
    (1..count).try_fold(outermost, |outer, _| outer.child_messages().nth(next()?))
}
