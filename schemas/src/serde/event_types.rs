//! Several event types in one topic: tells them apart when reading, and gives each its own subject when writing.
use millstream::dsl::serde::{OptionSerde, SerdeContext, SerdeError};

use super::{Branch, Format, IdSource, Origin, SchemaSerde, Written, none_if_refused};
use crate::framing::SchemaId;
use crate::subject::{SubjectName, context_of};

impl<F: Format> SchemaSerde<F> {
    /// Reads a record of another type as `None`, for a stream that needs only some event types of its topic. A null
    /// value is `None` too.
    ///
    /// Only names decide, whatever the subject name strategy. For Avro these are the unqualified name and the aliases
    /// of the record, or of each branch of a union. For JSON Schema it is the title, and for Protobuf the full name.
    #[must_use]
    pub fn ignore_other_types(mut self) -> OptionSerde<F::Value>
    where
        F::Value: 'static,
    {
        self.ignores_other_types = true;
        OptionSerde::new(self)
    }

    /// Returns `None` for a record whose type has another name.
    pub(crate) fn read_own_type(
        &self,
        bytes: &[u8],
        context: Option<&SerdeContext<'_>>,
    ) -> Result<Option<F::Value>, SerdeError> {
        self.with_frame(bytes, context, |written, frame, origin| {
            let readable = if written.rule_error.is_none() {
                frame.payload
            } else {
                &[]
            };
            match self.format.is_other_type(&written.reader, frame.choice, readable) {
                true => Ok(None),
                false => self.decode(written, &frame, origin).map(Some),
            }
        })
    }

    fn has_subjects_by_type(&self, context: &SerdeContext<'_>) -> bool {
        matches!(
            self.strategy_at(context),
            SubjectName::Record | SubjectName::TopicRecord
        )
    }

    /// Returns the subjects under which producers have registered a schema, if `check_type` will need them.
    pub(super) fn deciding_subjects(
        &self,
        id: SchemaId,
        reader: &F::Reader,
        context: Option<&SerdeContext<'_>>,
    ) -> Result<Vec<String>, SerdeError> {
        let is_open = Origin::of(context) == Origin::SourceValue
            && !self.ignores_other_types
            && self.format.other_name(reader).is_some();
        let Some(context) = context.filter(|context| is_open && !self.has_subjects_by_type(context)) else {
            return Ok(Vec::new());
        };
        let versions = none_if_refused(self.registry.versions_of(id, &self.subject_at(context)))?;
        let subjects = versions
            .into_iter()
            .flatten()
            .map(|(subject, _)| subject[context_of(&subject).map_or(0, str::len)..].to_owned());
        // Applications register the types of their stores and repartition topics, which says nothing about a source.
        let is_of_state = |subject: &String| subject.ends_with("-state") || subject.ends_with("-repartition-value");
        Ok(subjects.filter(|subject| !is_of_state(subject)).collect())
    }

    /// Fails for a source value of another event type. In a topic of one type, another name is only a renaming.
    pub(super) fn check_type(
        &self,
        written: &Written<F::Reader>,
        context: &SerdeContext<'_>,
    ) -> Result<(), SerdeError> {
        match self.format.other_name(&written.reader) {
            Some(name)
                if self.has_subjects_by_type(context) || is_event_type(name, &written.subjects, context.topic) =>
            {
                Err(SerdeError::new(format!(
                    "the record is a `{name}`, which this serde does not read; add that type to its schema, give its \
                     own type that name or alias, or skip such records with `ignore_other_types()`"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Returns the variant under whose subject a value is written. Keys and internal topics keep the whole union,
    /// because stores have its schema ID.
    pub(super) fn variant_to_write(
        &self,
        value: &F::Value,
        context: &SerdeContext<'_>,
    ) -> Result<Branch<'_>, SerdeError> {
        let variants = self.format.variants();
        if variants.is_empty()
            || Origin::of(Some(context)) != Origin::SourceValue
            || !self.has_subjects_by_type(context)
        {
            return Ok(None);
        }
        let index = self.format.variant_of(value)?;
        Ok(variants
            .get(index)
            .and_then(Option::as_ref)
            .map(|variant| (index, variant)))
    }

    /// Returns `None` in place of a variant that is not registered and may not be, if its union is.
    pub(super) fn unless_only_union_is_registered<'a>(
        &self,
        variant: Branch<'a>,
        context: &SerdeContext<'_>,
    ) -> Result<Branch<'a>, SerdeError> {
        let source = self.topic_source();
        if variant.is_none() || source == IdSource::Registered {
            return Ok(variant);
        }
        let is_registered = |variant: Branch<'_>| {
            let subject = self.subject_of(variant, context);
            let found = match source {
                IdSource::Latest => self.registry.latest(&subject),
                _ => self.register_or_find(&subject, variant, source, self.registry.settings().normalize),
            };
            none_if_refused(found).map(|found| found.is_some())
        };
        let is_kept = is_registered(variant)? || !is_registered(None)?;
        Ok(variant.filter(|_| is_kept))
    }
}

/// Returns whether the subjects of a schema show that it is one of several types in `topic`.
fn is_event_type(name: &str, subjects: &[String], topic: &str) -> bool {
    let has = |ending| {
        let mut endings = subjects
            .iter()
            .filter_map(|subject| subject.strip_prefix(topic)?.strip_prefix('-'));
        endings.any(|found| found == ending)
    };
    let is_record_name = |subject: &String| {
        subject
            .strip_suffix(name)
            .is_some_and(|rest| rest.is_empty() || rest.ends_with('-'))
    };
    // The same schema may also be the only type of another topic.
    let is_own_subject = subjects.iter().any(|subject| subject == name);
    !has("value") && (has(name) || is_own_subject || (!subjects.is_empty() && subjects.iter().all(is_record_name)))
}
