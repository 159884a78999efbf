//! A schema as registries keep it.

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
    /// As registries name it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }
    /// Registries leave the name out for Avro.
    pub(super) fn of(name: Option<&str>) -> Option<Self> {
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

/// What a registry answers when it has a schema under a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Registered {
    pub(crate) number: u32,
    /// Older registries have none.
    pub(crate) universal: Option<[u8; 16]>,
    /// Not told when a schema is registered.
    pub(crate) version: Option<u32>,
    /// Not told either: it is the one that was sent.
    pub(crate) schema: Option<Schema>,
}
