//! Protobuf serdes. A schema is a `.proto` file, which can define several messages. So each record has *message
//! indexes* after its schema ID. For example, `[1, 0]` is the first nested message of the file's second message.
mod variants;

use std::fmt;
use std::marker::PhantomData;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use millstream::dsl::serde::SerdeError;
use prost::{Message, Name};
use prost_types::{DescriptorProto, FileDescriptorProto, FileDescriptorSet};

use crate::registry::{Reference, RegistryError, Schema, SchemaKind, SchemaRegistry};
use crate::serde::{CONFLUENT_IMPORTS, Format, SchemaSerde};
pub use variants::ProtobufEnum;

/// Prefixes of the files that are built into every registry.
const BUILT_IN: [&str; 2] = ["google/protobuf/", "google/type/"];
/// The short form of the message indexes `[0]`, for the first message of a file.
const FIRST_MESSAGE: &[u8] = &[0];
/// The long form of `[0]`: the count 1 and the index 0, as zigzag varints.
const FIRST_MESSAGE_LONG_FORM: &[u8] = &[2, 0];

/// The Protobuf format for messages of type `T`.
pub struct Protobuf<T> {
    schema: Schema,
    referenced_schemas: Vec<(String, Schema)>,
    name: String,
    message_indexes: Vec<u8>,
    marker: PhantomData<fn() -> T>,
}

impl SchemaRegistry {
    /// Creates a serde for `prost` messages. `descriptors` is the file descriptor set from
    /// `protoc --include_imports --descriptor_set_out` or `prost_build::Config::file_descriptor_set_path`. Use
    /// `enable_type_names()` so that `prost-build` implements [`Name`](prost::Name).
    ///
    /// Imports are registered as references, except those in `google/protobuf/` and `google/type/`.
    /// `confluent/meta.proto` and `confluent/type/decimal.proto` need no subject with `never_register()`, and may be
    /// missing from the descriptors.
    ///
    /// # Errors
    /// Fails if the descriptors are invalid or do not contain the message.
    pub fn protobuf<T>(&self, descriptors: &[u8]) -> Result<SchemaSerde<Protobuf<T>>, RegistryError>
    where
        T: Message + Name + Default + 'static,
    {
        let schema_error = |message: String| RegistryError::Schema(message);
        let files = FileDescriptorSet::decode(descriptors)
            .map_err(|error| schema_error(format!("invalid Protobuf file descriptors: {error}")))?
            .file;
        let name = T::full_name();
        let found = files.iter().find_map(|file| Some((file, path(file, &name)?)));
        let (file, path) = found.ok_or_else(|| schema_error(format!("the descriptors have no message `{name}`")))?;
        let mut referenced_schemas = Vec::new();
        add_imports(file, &files, &mut referenced_schemas).map_err(schema_error)?;
        let format = Protobuf {
            schema: schema(file),
            referenced_schemas,
            name,
            message_indexes: encode_indexes(&path),
            marker: PhantomData,
        };
        Ok(SchemaSerde::new(self, format))
    }
}

fn is_built_in(import: &str) -> bool {
    BUILT_IN.iter().any(|folder| import.starts_with(folder))
}

/// Adds a file's transitive imports, dependencies first.
fn add_imports(
    file: &FileDescriptorProto,
    files: &[FileDescriptorProto],
    referenced_schemas: &mut Vec<(String, Schema)>,
) -> Result<(), String> {
    for import in file.dependency.iter().filter(|import| !is_built_in(import)) {
        if referenced_schemas.iter().any(|(name, _)| name == import) {
            continue;
        }
        let other = files.iter().find(|file| file.name() == import);
        if other.is_none() && CONFLUENT_IMPORTS.contains(&import.as_str()) {
            continue;
        }
        let other = other.ok_or_else(|| {
            format!("the descriptors lack the import `{import}`: let protoc write them with --include_imports")
        })?;
        add_imports(other, files, referenced_schemas)?;
        referenced_schemas.push((import.clone(), schema(other)));
    }
    Ok(())
}

fn schema(file: &FileDescriptorProto) -> Schema {
    let imports = file.dependency.iter().filter(|import| !is_built_in(import));
    let reference = |name: &String| Reference {
        name: name.clone(),
        subject: name.clone(),
        version: 0,
    };
    Schema {
        kind: SchemaKind::Protobuf,
        text: BASE64_STANDARD.encode(file.encode_to_vec()),
        references: imports.map(reference).collect(),
    }
}

/// Returns the indexes of a message in its file, outermost first.
fn path(file: &FileDescriptorProto, name: &str) -> Option<Vec<i32>> {
    let inside = match file.package() {
        "" => name,
        package => name.strip_prefix(package)?.strip_prefix('.')?,
    };
    let (mut messages, mut path): (&[DescriptorProto], _) = (&file.message_type, Vec::new());
    for part in inside.split('.') {
        let index = messages.iter().position(|message| message.name() == part)?;
        path.push(i32::try_from(index).ok()?);
        messages = &messages.get(index)?.nested_type;
    }
    Some(path)
}

/// Encodes the count and the indexes as zigzag varints.
fn encode_indexes(path: &[i32]) -> Vec<u8> {
    if path == [0] {
        return FIRST_MESSAGE.to_vec();
    }
    let count = i32::try_from(path.len()).unwrap_or(i32::MAX);
    let mut bytes = Vec::new();
    for number in [count].iter().chain(path) {
        prost::encoding::encode_varint(u64::from(number.unsigned_abs()) << 1, &mut bytes);
    }
    bytes
}

pub(crate) fn split_indexes(bytes: &[u8]) -> Result<(&[u8], &[u8]), SerdeError> {
    let truncated_error = || SerdeError::new("the record ends within its Protobuf message indexes");
    let mut rest = bytes;
    let mut number = || prost::encoding::decode_varint(&mut rest).map_err(|_| truncated_error());
    // The count comes from the record, but each iteration consumes a byte, so the input's length bounds the loop.
    let count = number()? >> 1;
    for _ in 0..count {
        number()?;
    }
    bytes
        .split_at_checked(bytes.len() - rest.len())
        .ok_or_else(truncated_error)
}

/// Parses a schema, which a registry returns either as `.proto` text or as a base64-encoded file descriptor.
pub(crate) fn file(text: &str) -> Result<FileDescriptorProto, SerdeError> {
    let bytes = BASE64_STANDARD.decode(text.trim()).ok();
    if let Some(file) = bytes.and_then(|bytes| FileDescriptorProto::decode(&*bytes).ok()) {
        return Ok(file);
    }
    protox_parse::parse("schema.proto", text)
        .map_err(|error| SerdeError::new(format!("the schema is not a valid Protobuf file: {error}")))
}

impl<T: Message + Name + Default + 'static> Format for Protobuf<T> {
    type Value = T;
    type Writer = ();
    /// The message indexes that a record of this type must have, or `None` if the schema lacks the message.
    type Reader = Option<Vec<u8>>;

    fn schema(&self) -> &Schema {
        &self.schema
    }
    fn name(&self) -> &str {
        &self.name
    }
    fn needed(&self) -> &[(String, Schema)] {
        &self.referenced_schemas
    }
    fn writer(&self, other: Option<(&Schema, &[(String, Schema)])>) -> Result<(), SerdeError> {
        let Some((schema, references)) = other else {
            return Ok(());
        };
        if self
            .reader(schema, references)?
            .ok_or_else(|| self.no_message_error())?
            == self.message_indexes
        {
            return Ok(());
        }
        Err(SerdeError::new("the latest schema has the message at another index"))
    }
    fn reader(&self, written_with: &Schema, _: &[(String, Schema)]) -> Result<Self::Reader, SerdeError> {
        if written_with.kind != SchemaKind::Protobuf {
            return Err(SerdeError::new("the schema is not a Protobuf file"));
        }
        Ok(path(&file(&written_with.text)?, &self.name).map(|path| encode_indexes(&path)))
    }
    fn is_other_type(&self, reader: &Self::Reader, choice: &[u8], _: &[u8]) -> bool {
        reader.as_deref()
            != Some(if choice == FIRST_MESSAGE_LONG_FORM {
                FIRST_MESSAGE
            } else {
                choice
            })
    }
    fn choice(&self) -> &[u8] {
        &self.message_indexes
    }
    fn split_choice<'a>(&self, bytes: &'a [u8]) -> Result<(&'a [u8], &'a [u8]), SerdeError> {
        split_indexes(bytes)
    }
    fn write(&self, (): &(), value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        value.encode(out).map_err(|error| SerdeError::new(error.to_string()))
    }
    fn read(&self, reader: &Self::Reader, choice: &[u8], payload: &[u8]) -> Result<T, SerdeError> {
        if reader.is_none() {
            return Err(self.no_message_error());
        }
        if self.is_other_type(reader, choice, payload) {
            return Err(SerdeError::new(format!(
                "the record is another message of the file than `{}`",
                self.name
            )));
        }
        T::decode(payload).map_err(|error| SerdeError::new(error.to_string()))
    }
}

impl<T> Protobuf<T> {
    fn no_message_error(&self) -> SerdeError {
        SerdeError::new(format!("the schema has no message `{}`", self.name))
    }
}

impl<T> fmt::Debug for Protobuf<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Protobuf").field(&self.name).finish()
    }
}
