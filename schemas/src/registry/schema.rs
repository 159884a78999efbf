//! Schemas and references as a registry stores them.
use super::Rule;

/// The schema format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SchemaKind {
    /// Avro.
    #[default]
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl SchemaKind {
    /// Returns the `schemaType` of the REST API.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }
    /// Parses a `schemaType`. Registries omit it for Avro.
    pub(super) fn parse(name: Option<&str>) -> Option<Self> {
        [Self::Avro, Self::Protobuf, Self::Json]
            .into_iter()
            .find(|kind| kind.name() == name.unwrap_or("AVRO"))
    }
}

/// A reference to another registered schema.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reference {
    /// The name used in the referencing schema: an Avro full name, a Protobuf import or a JSON Schema URL.
    pub name: String,
    /// The subject.
    pub subject: String,
    /// The version within the subject.
    pub version: u32,
}

/// A schema definition and its references.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Schema {
    /// The schema format.
    pub kind: SchemaKind,
    /// The definition. For Protobuf, it may be a base64-encoded file descriptor.
    pub text: String,
    /// The referenced schemas.
    pub references: Vec<Reference>,
}

/// The response for a schema that is registered under a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Registered {
    pub(crate) id: u32,
    /// The GUID, which older registries omit.
    pub(crate) guid: Option<[u8; 16]>,
    /// The version within the subject. `None` in the response to a registration.
    pub(crate) version: Option<u32>,
    /// The schema. `None` in the response to a registration, because the caller has just sent the schema.
    pub(crate) schema: Option<Schema>,
    pub(crate) rules: Vec<Rule>,
}
