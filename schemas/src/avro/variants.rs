//! Matches Rust enum variants with Avro union branches, by name or by position.
//!
//! Earlier releases matched by position, whereas other producers match by name. *State*, meaning the bytes in stores
//! and internal topics, can contain records of both kinds under the same schema ID. If matching by name and by position
//! both succeed but disagree, the serde cannot tell which is right. It then fails until the user chooses.
use millstream::dsl::serde::SerdeError;
use serde::{Serialize, de::DeserializeOwned};

use super::decode::Decoder;
use super::rewrite::Plan;
use super::schema::Types;
use super::{Avro, encode, schema_mismatch_error, with_length};
use crate::serde::SchemaSerde;
use crate::value::Mismatch;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MatchMode {
    /// The user has not chosen. Matches by name, but fails on state that would decode differently by position.
    Unspecified,
    /// The schema is derived, so unions are in enum order. A name matches only a branch that belongs to the variant.
    Derived,
    ByName,
    ByPosition,
}

impl<T: Serialize + DeserializeOwned + 'static> SchemaSerde<Avro<T>> {
    /// Matches enum variants with union branches only by position, to read state that an earlier release wrote so.
    ///
    /// Use this serde only for stores and repartition topics, because other programs match branches by name.
    #[must_use]
    pub fn variants_by_position(mut self) -> Self {
        self.format.variants = MatchMode::ByPosition;
        self
    }

    /// Matches enum variants with union branches by name, and declares that no state was written by position. This is
    /// needed only if an enum and its union list interchangeable types in different orders.
    #[must_use]
    pub fn variants_by_name(mut self) -> Self {
        self.format.variants = MatchMode::ByName;
        self
    }
}

impl<T: Serialize + DeserializeOwned> Avro<T> {
    /// Encodes a value with the schema `other`, or else with the type's own schema. `is_state` is true for stores and
    /// internal topics, where a value is rejected if an earlier release would have encoded it differently.
    pub(super) fn encode_value(
        &self,
        other: Option<&Types>,
        value: &T,
        is_state: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), SerdeError> {
        let (types, variants) = match other {
            Some(other) if self.variants == MatchMode::Derived => (other, MatchMode::Unspecified),
            _ => (other.unwrap_or(&self.types), self.variants),
        };
        // `encode` returns `Ok(false)` if matching by name and by position select the same branches.
        let written = encode(types, value, variants, out);
        if is_state
            && self.may_be_ambiguous()
            && !matches!(written, Ok(false))
            && encode(types, value, MatchMode::ByPosition, &mut Vec::new()).is_ok()
        {
            return Err(self.ambiguous_state_error(written.err()));
        }
        written
            .map(drop)
            .map_err(|error| schema_mismatch_error(&self.name, &error))
    }

    /// Decodes a payload. If `is_state` is set, rejects a payload that decodes differently by name and by position.
    pub(super) fn decode_value(&self, plan: &Plan, payload: &[u8], is_state: bool) -> Result<T, SerdeError> {
        let schema_mismatch_error = |error| schema_mismatch_error(&self.name, &error);
        let payload = with_length(&plan.writer, payload);
        let payload = plan.rewrite(&self.types, &payload).map_err(schema_mismatch_error)?;
        let by_position = || Decoder::new(&self.types, &payload).positional().read::<T>();
        if self.variants == MatchMode::ByPosition {
            return by_position().map_err(schema_mismatch_error);
        }
        let mut decoder = Decoder::new(&self.types, &payload);
        let read = decoder.read::<T>();
        // A derived union is in the order of its enum, so try matching by position. A hand-written `AvroSchema` may use
        // another order. So accept the value only if encoding it again selects the branches at the same positions.
        if self.variants == MatchMode::Derived
            && (decoder.reordered || read.is_err())
            && let Ok(value) = by_position()
            && matches!(
                encode(&self.types, &value, MatchMode::Derived, &mut Vec::new()),
                Ok(false)
            )
        {
            return Ok(value);
        }
        // The decoder counts serde aliases as variants, so it may report a reordering falsely. Confirm it by encoding.
        let reordered = |value: &T| {
            decoder.reordered
                && !matches!(
                    encode(&self.types, value, MatchMode::ByName, &mut Vec::new()),
                    Ok(false)
                )
        };
        if is_state && self.may_be_ambiguous() && read.as_ref().ok().is_none_or(reordered) && by_position().is_ok() {
            return Err(self.ambiguous_state_error(read.err()));
        }
        read.map_err(schema_mismatch_error)
    }

    fn may_be_ambiguous(&self) -> bool {
        matches!(self.variants, MatchMode::Unspecified | MatchMode::Derived)
    }

    /// Returns the error for ambiguous state. It is an `unavailable` error, so that no handler skips the valid record.
    fn ambiguous_state_error(&self, by_name: Option<Mismatch>) -> SerdeError {
        let cause = by_name.map(|error| format!(" ({error})")).unwrap_or_default();
        SerdeError::unavailable(format!(
            "an enum and its union in the Avro schema `{}` differ in order{cause}, so state is ambiguous; call \
             `variants_by_position()` on this serde to keep state that an earlier release wrote, or \
             `variants_by_name()` if the state is new or holds other producers' records",
            self.name
        ))
    }
}
