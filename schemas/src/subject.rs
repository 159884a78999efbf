//! Subject name strategies.
use millstream::dsl::serde::SerdeContext;

/// The subject name strategy. The registry checks compatibility between the versions of a subject.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SubjectName {
    /// `orders-value`, `orders-key`: one type for each topic. Confluent: `TopicNameStrategy`.
    #[default]
    Topic,
    /// `shop.Order`: the same in all topics. Confluent: `RecordNameStrategy`.
    Record,
    /// `orders-shop.Order`: several types in a topic. Confluent: `TopicRecordNameStrategy`.
    TopicRecord,
    /// A fixed subject.
    Named(String),
}

impl SubjectName {
    pub(crate) fn subject_for(&self, context: &SerdeContext<'_>, record: &str) -> String {
        match self {
            Self::Topic => format!("{}-{}", context.topic, if context.is_key { "key" } else { "value" }),
            Self::Record => record.to_owned(),
            Self::TopicRecord => format!("{}-{record}", context.topic),
            Self::Named(name) => name.clone(),
        }
    }
}

/// Returns the schema context prefix of a subject, if it has one. For `:.eu:orders-value`, that is `:.eu:`.
pub(crate) fn context_of(subject: &str) -> Option<&str> {
    subject.get(..subject.strip_prefix(":.")?.find(':')? + 3)
}

/// Prefixes a referenced `subject` with the schema context of `parent`, unless `subject` has its own context.
pub(crate) fn in_context_of(parent: &str, subject: &str) -> String {
    let context = context_of(parent).filter(|_| context_of(subject).is_none());
    format!("{}{subject}", context.unwrap_or_default())
}

/// Returns a state subject that contains a hash of the schema, so that different schemas never conflict in it.
pub(crate) fn subject_of_content(name: &str, schema: &str) -> String {
    format!(
        "millstream-{:016x}-{name}-state",
        millstream::internal::dsl::fnv::hash64(schema)
    )
}
