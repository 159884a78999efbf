//! Avro serdes.
//!
//! `apache-avro` is used to derive schemas, but not to encode or decode. It applies schema resolution to values that
//! are already decoded and have lost their type names. It therefore confuses union branches and ignores aliases.
mod binary;
mod branches;
mod connect;
mod convert;
mod decode;
mod defaults;
mod encode;
pub(crate) mod generic;
mod logical;
mod resolve;
mod rewrite;
mod schema;
#[cfg(test)]
mod tests;
mod variants;

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use apache_avro::AvroSchema;
use millstream::dsl::serde::{Serde as _, SerdeError, json};
use serde::{Serialize, de::DeserializeOwned};

use crate::registry::{Reference, RegistryError, Schema, SchemaKind, SchemaRegistry};
use crate::serde::{Format, SchemaSerde, Variant};
use crate::value::{Datum, Mismatch};
use binary::Input;
pub(crate) use connect::connect_payloads;
use decode::Decoder;
use encode::Encoder;
use rewrite::Plan;
use schema::{Id, Kind, Types};
use variants::MatchMode;

/// The Avro format for values of type `T`.
///
/// Each pair of writer's and reader's schemas is resolved once, as the specification describes: aliases, defaults,
/// promotions, and union branches by name. Errors name the field. These cases differ from Java:
///
/// - A union branch is never read as another record that happens to have the same fields.
/// - Names of records, enums and fixed types are ignored where only one type is possible. The exception is the value of
///   a source topic with [several types](SchemaSerde::subject).
/// - A decimal with another scale, or a time in another unit, is converted exactly or fails.
/// - Decimals and UUIDs resolve to and from `string` as text.
/// - A value that fits also resolves from `long` to `int`, `double` to the nearest `float`, `string` to an enum,
///   `bytes` or `string` to `fixed`, `fixed` to `string`, an array to `bytes`, and a map to a record.
///
/// Outside these cases, Java Avro 1.12.2 agrees on the 10,000 random pairs of `tests/java/AvroPairs.java`.
pub struct Avro<T> {
    schema: Schema,
    referenced_schemas: Vec<(String, Schema)>,
    name: String,
    types: Types,
    variants: MatchMode,
    branches: Vec<Option<Variant>>,
    marker: PhantomData<fn() -> T>,
}

pub struct Writer {
    /// The schema to serialize with, or `None` for the type's own schema.
    other: Option<Types>,
    /// Whether the schema is a union whose branch index is left out, because the schema ID is that of the branch.
    is_branch: bool,
}
millstream::internal::dsl::opaque_debug!(Writer);

impl SchemaRegistry {
    /// Creates a serde for Avro records whose schema is derived from the type, with `#[derive(AvroSchema)]` of the
    /// crate [`apache_avro`].
    ///
    /// # Errors
    /// Fails if the derived schema is invalid, for example because two types have the same name.
    pub fn avro<T>(&self) -> Result<SchemaSerde<Avro<T>>, RegistryError>
    where
        T: AvroSchema + Serialize + DeserializeOwned + 'static,
    {
        let text = serde_json::to_string(&T::get_schema()).map_err(|error| RegistryError::Schema(error.to_string()))?;
        let mut serde = self.avro_of::<T>(&text)?;
        serde.format.variants = MatchMode::Derived;
        Ok(serde)
    }

    /// Creates a serde for Avro records with a schema that is given as text (a `.avsc` file). Fields, enum symbols and
    /// named union branches are matched by name.
    ///
    /// ```
    /// use millstream::dsl::serde::Serde;
    /// use millstream_schemas::SchemaRegistry;
    /// use serde::{Deserialize, Serialize};
    /// #[derive(Debug, PartialEq, Serialize, Deserialize)]
    /// struct Order {
    ///     cents: i64,
    /// }
    /// let text = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [{"name": "cents", "type": "long"}]}"#;
    /// let orders = SchemaRegistry::in_memory().avro_of::<Order>(text)?;
    /// let mut bytes = Vec::new();
    /// orders.serialize(&Order { cents: 5 }, &mut bytes)?;
    /// assert_eq!(bytes, [0, 0, 0, 0, 1, 10], "a zero, the number of the schema, and the record");
    /// assert_eq!(orders.deserialize(&bytes)?, Order { cents: 5 });
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the text is not a valid schema.
    pub fn avro_of<T>(&self, schema: &str) -> Result<SchemaSerde<Avro<T>>, RegistryError>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        self.avro_with_references(schema, &[])
    }

    /// Like [`avro_of`](Self::avro_of), for a schema that uses named types from other schemas. `references` has the
    /// texts of those schemas, dependencies first. The subject of each reference is the full name of its type.
    ///
    /// # Errors
    /// Fails if a text is not a valid schema, or uses a type that no earlier reference defines.
    pub fn avro_with_references<T>(
        &self,
        schema: &str,
        references: &[&str],
    ) -> Result<SchemaSerde<Avro<T>>, RegistryError>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        let format = Avro::new(schema, references).map_err(|error| RegistryError::Schema(error.to_string()))?;
        Ok(SchemaSerde::new(self, format))
    }
}

impl<T> Avro<T> {
    fn new(text: &str, references: &[&str]) -> Result<Self, Mismatch> {
        let mut types = Types::default();
        let mut roots: Vec<Id> = Vec::new();
        let mut add = |text: &str| -> Result<(String, Schema), Mismatch> {
            types.add(text)?;
            // Find the references that this schema uses. Type IDs are assigned in parsing order, starting with the root
            // of each schema. So a type belongs to the last schema whose root ID is not greater than the type's ID.
            let used: Vec<Id> = types
                .referenced_types
                .iter()
                .filter_map(|id| roots.iter().rfind(|root| *root <= id).copied())
                .collect();
            let names = roots
                .iter()
                .filter(|root| used.contains(root))
                .map(|root| &types[*root].name);
            let references = names.map(|name| Reference {
                name: name.clone(),
                subject: name.clone(),
                version: 0,
            });
            let schema = Schema {
                kind: SchemaKind::Avro,
                text: text.to_owned(),
                references: references.collect(),
            };
            roots.push(types.root);
            Ok((types[types.root].name.clone(), schema))
        };
        let referenced_schemas: Vec<_> = references.iter().map(|text| add(text)).collect::<Result<_, _>>()?;
        let (mut name, schema) = add(text)?;
        if roots.iter().take(references.len()).any(|root| !types[*root].is_named()) {
            return Err(Mismatch::new(
                "a referenced schema must be a record, an enum or a fixed type",
            ));
        }
        // Earlier releases accepted any schema that `apache-avro` parses, even with an invalid default. Such a schema
        // is still accepted. Only the records that need the invalid default fail.
        defaults::check_defaults(&types)
            .or_else(|error| apache_avro::Schema::parse_str(text).map(drop).map_err(|_| error))?;
        // Subjects can contain the type's name. An unnamed type, such as an array, uses its canonical form as its name.
        if !types[types.root].is_named()
            && let Ok(parsed) = apache_avro::Schema::parse_str(text)
        {
            name = parsed.canonical_form().trim_matches('"').to_owned();
        }
        Ok(Self {
            branches: branches::of_union(text, &types, &referenced_schemas),
            schema,
            referenced_schemas,
            name,
            types,
            variants: MatchMode::Unspecified,
            marker: PhantomData,
        })
    }
}

/// Encodes a value. Returns whether an enum variant was written to a union branch other than the one at its position.
fn encode<T: Serialize + DeserializeOwned>(
    types: &Types,
    value: &T,
    variants: MatchMode,
    out: &mut Vec<u8>,
) -> Result<bool, Mismatch> {
    let (start, mut encoder) = (out.len(), Encoder::new(types));
    encoder.variants = variants;
    encoder.put(types.root, &Datum::capture(value, is_human_readable())?, out)?;
    if encoder.by_position > 0 {
        // An enum variant was matched with a union branch by position. If a different variant has that branch's name,
        // the decoder would choose the wrong variant. The encoder cannot see the other variants, so decode to check.
        let mut decoder = Decoder::new(types, &out[start..]);
        decoder.read::<T>()?;
        if decoder.by_position != encoder.by_position {
            return Err(Mismatch::new(
                "an enum variant would be read back as another; give each variant the name of its union branch",
            ));
        }
    }
    if is_top_level_bytes(types) {
        remove_number(out, start);
    }
    Ok(encoder.reordered)
}

/// Removes the length or the branch index that the encoder has written at `start`.
fn remove_number(out: &mut Vec<u8>, start: usize) {
    let length = out[start..].iter().take_while(|byte| **byte >= 0x80).count() + 1;
    out.drain(start..start + length);
}

/// Returns `apache-avro`'s process-wide `human_readable` setting. Its setter returns the value that is in effect.
fn is_human_readable() -> bool {
    apache_avro::util::set_serde_human_readable(apache_avro::util::DEFAULT_SERDE_HUMAN_READABLE)
}

/// Returns whether the whole schema is `bytes`. Confluent's serializers write such a value without a length prefix.
fn is_top_level_bytes(types: &Types) -> bool {
    matches!(types[types.root].kind, Kind::Bytes) && types[types.root].logical.is_none()
}

/// Adds the length prefix that a top-level `bytes` value lacks. Returns any other payload unchanged.
fn with_length<'a>(writer: &Types, payload: &'a [u8]) -> Cow<'a, [u8]> {
    if !is_top_level_bytes(writer) {
        return payload.into();
    }
    let mut bytes = Vec::new();
    binary::put_bytes(payload, &mut bytes);
    bytes.into()
}

impl<T: Serialize + DeserializeOwned + 'static> Format for Avro<T> {
    type Value = T;
    type Writer = Writer;
    type Reader = Plan;

    fn schema(&self) -> &Schema {
        &self.schema
    }
    fn name(&self) -> &str {
        &self.name
    }
    fn needed(&self) -> &[(String, Schema)] {
        &self.referenced_schemas
    }
    fn writer(&self, other: Option<(&Schema, &[(String, Schema)])>) -> Result<Self::Writer, SerdeError> {
        let other = other
            .map(|(schema, references)| parse(schema, references))
            .transpose()?;
        Ok(Writer {
            other,
            is_branch: false,
        })
    }
    fn variants(&self) -> &[Option<Variant>] {
        &self.branches
    }
    fn variant_of(&self, value: &T) -> Result<usize, SerdeError> {
        let mut bytes = Vec::new();
        self.encode_value(None, value, false, &mut bytes)?;
        Input::new(&bytes)
            .number()
            .map_err(|error| schema_mismatch_error(&self.name, &error))
    }
    fn variant_writer(
        &self,
        index: usize,
        other: Option<(&Schema, &[(String, Schema)])>,
    ) -> Result<Writer, SerdeError> {
        let in_own_union = |(schema, references)| {
            let mut types = parse(&self.schema, &self.referenced_schemas)?;
            let union = types.root;
            add_schema(&mut types, schema, references)?;
            types.replace_branch(union, index);
            Ok::<_, SerdeError>(types)
        };
        let other = other.map(in_own_union).transpose()?;
        Ok(Writer { other, is_branch: true })
    }
    fn other_name<'a>(&self, plan: &'a Plan) -> Option<&'a str> {
        let root = plan.writer.root;
        plan.other_types
            .contains(&root)
            .then(|| plan.writer[root].name.as_str())
    }
    fn is_other_type(&self, plan: &Plan, _: &[u8], payload: &[u8]) -> bool {
        let written = match &plan.writer[plan.writer.root].kind {
            Kind::Union(branches) => Input::new(payload).read_indexed(branches).ok(),
            _ => Some(&plan.writer.root),
        };
        written.is_some_and(|id| plan.other_types.contains(id))
    }
    fn reader(&self, written: &Schema, references: &[(String, Schema)]) -> Result<Plan, SerdeError> {
        Ok(resolve::resolve(parse(written, references)?, &self.types))
    }
    fn write(&self, writer: &Self::Writer, value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        let start = out.len();
        self.encode_value(writer.other.as_ref(), value, false, out)?;
        if writer.is_branch {
            remove_number(out, start);
        }
        Ok(())
    }
    fn write_state(&self, writer: &Self::Writer, value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.encode_value(writer.other.as_ref(), value, true, out)
    }
    fn read(&self, plan: &Plan, _: &[u8], payload: &[u8]) -> Result<T, SerdeError> {
        self.decode_value(plan, payload, false)
    }
    fn read_state(&self, plan: &Plan, _: &[u8], payload: &[u8]) -> Result<T, SerdeError> {
        self.decode_value(plan, payload, true)
    }
    fn json(&self, value: &T) -> Option<String> {
        serde_json::to_string(&millstream::internal::dsl::sorted(value)).ok()
    }
    fn typed(&self, text: &str) -> Result<T, SerdeError> {
        json().parse_text(text)
    }
}

fn parse(schema: &Schema, references: &[(String, Schema)]) -> Result<Types, SerdeError> {
    let mut types = Types::default();
    add_schema(&mut types, schema, references).map(|()| types)
}

fn add_schema(types: &mut Types, schema: &Schema, references: &[(String, Schema)]) -> Result<(), SerdeError> {
    if schema.kind != SchemaKind::Avro {
        return Err(SerdeError::new("the schema is not an Avro schema"));
    }
    for schema in references.iter().map(|(_, schema)| schema).chain([schema]) {
        types
            .add(&schema.text)
            .map_err(|error| SerdeError::new(error.to_string()))?;
    }
    Ok(())
}

fn schema_mismatch_error(name: &str, error: &Mismatch) -> SerdeError {
    SerdeError::new(format!("the record does not fit the Avro schema `{name}`: {error}"))
}

impl<T> fmt::Debug for Avro<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Avro").field(&self.name).finish()
    }
}
