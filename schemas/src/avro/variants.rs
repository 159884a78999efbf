//! Matches enum variants with union branches, by name or by position.
//!
//! Earlier releases matched by position. A store can hold state that such a release wrote, and also records that other
//! producers wrote by name, under the same schema ID. So if both ways of matching succeed and disagree, only the user
//! can say which one applies. *State* here means the bytes in stores and internal topics.
use millstream::dsl::serde::SerdeError;
use serde::{Serialize, de::DeserializeOwned};

use super::decode::Decoder;
use super::rewrite::Plan;
use super::schema::Types;
use super::{Avro, encode, unfit, with_length};
use crate::serde::SchemaSerde;
use crate::value::Mismatch;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Variants {
    /// Matches by name, but fails on state that would decode differently by position.
    Unspecified,
    /// The schema is derived, so each union is in the order of its enum. A name matches only the variant's own record.
    Derived,
    ByName,
    ByPosition,
}

impl<T: Serialize + DeserializeOwned + 'static> SchemaSerde<Avro<T>> {
    /// Matches enum variants with union branches by position alone, to keep the state of a release that did so.
    ///
    /// Use this serde only for stores and repartition topics: other programs go by the names of the branches.
    #[must_use]
    pub fn variants_by_position(mut self) -> Self {
        self.format.variants = Variants::ByPosition;
        self
    }

    /// Declares that no state was written by position. Needed only if an enum and its union list interchangeable
    /// types in different orders.
    #[must_use]
    pub fn variants_by_name(mut self) -> Self {
        self.format.variants = Variants::ByName;
        self
    }
}

impl<T: Serialize + DeserializeOwned> Avro<T> {
    pub(super) fn put(
        &self,
        other: Option<&Types>,
        value: &T,
        is_state: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), SerdeError> {
        let (types, variants) = match other {
            Some(other) if self.variants == Variants::Derived => (other, Variants::Unspecified),
            _ => (other.unwrap_or(&self.types), self.variants),
        };
        let written = encode(types, value, variants, out);
        if is_state
            && self.is_undecided()
            && !matches!(written, Ok(false))
            && encode(types, value, Variants::ByPosition, &mut Vec::new()).is_ok()
        {
            return Err(self.ambiguous(written.err()));
        }
        written.map(drop).map_err(|error| unfit(&self.name, &error))
    }

    pub(super) fn get(&self, plan: &Plan, payload: &[u8], is_state: bool) -> Result<T, SerdeError> {
        let unfit = |error| unfit(&self.name, &error);
        let payload = with_length(&plan.writer, payload);
        let payload = plan.rewrite(&self.types, &payload).map_err(unfit)?;
        let by_position = || Decoder::new(&self.types, &payload).positional().read::<T>();
        if self.variants == Variants::ByPosition {
            return by_position().map_err(unfit);
        }
        let mut decoder = Decoder::new(&self.types, &payload);
        let read = decoder.read::<T>();
        // A derived union is in the order of its enum, so positions are reliable. A hand-written `AvroSchema` can have
        // another order, so the value is accepted only if encoding it selects the same positions.
        if self.variants == Variants::Derived
            && (decoder.reordered || read.is_err())
            && let Ok(value) = by_position()
            && matches!(
                encode(&self.types, &value, Variants::Derived, &mut Vec::new()),
                Ok(false)
            )
        {
            return Ok(value);
        }
        // Serde aliases shift the positions that the decoder sees. The encoder has the real ones.
        let reordered = |value: &T| {
            decoder.reordered && !matches!(encode(&self.types, value, Variants::ByName, &mut Vec::new()), Ok(false))
        };
        if is_state && self.is_undecided() && read.as_ref().ok().is_none_or(reordered) && by_position().is_ok() {
            return Err(self.ambiguous(read.err()));
        }
        read.map_err(unfit)
    }

    fn is_undecided(&self) -> bool {
        matches!(self.variants, Variants::Unspecified | Variants::Derived)
    }

    /// Returns the error for ambiguous state. The record is not at fault, so no handler may skip it.
    fn ambiguous(&self, by_name: Option<Mismatch>) -> SerdeError {
        let cause = by_name.map(|error| format!(" ({error})")).unwrap_or_default();
        SerdeError::unavailable(format!(
            "an enum and its union in the Avro schema `{}` differ in order{cause}, so state is ambiguous; call \
             `variants_by_position()` on this serde to keep state that an earlier release wrote, or \
             `variants_by_name()` if the state is new or holds other producers' records",
            self.name
        ))
    }
}
