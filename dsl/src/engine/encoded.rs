//! Lets an operator reuse the JSON of a value that has just come from a store.
//!
//! The JSON is remembered while the value is forwarded. Operators pass values by shared reference, so during that time
//! the same type and address identify the same value.
//!
//! The JSON of a topic is never reused. It can have fields that the type omits or masks, and lack its defaults.
use std::{
    any::TypeId,
    cell::{Cell, Ref, RefCell},
};

use crate::serde::{Serde, SerdeError, write};

type Identity = (usize, TypeId);

fn identity<T: 'static>(value: &T) -> Identity {
    (std::ptr::from_ref(value).addr(), TypeId::of::<T>())
}

#[derive(Default)]
pub(crate) struct EncodedJson {
    identity: Cell<Option<Identity>>,
    bytes: RefCell<Vec<u8>>,
}

/// Discards the remembered JSON when dropped. If calls of `remember` are nested, the inner call overwrites the JSON of
/// the outer call. Dropping the inner guard does not restore the outer JSON.
pub(crate) struct EncodedJsonGuard<'a>(&'a EncodedJson);

impl Drop for EncodedJsonGuard<'_> {
    fn drop(&mut self) {
        self.0.identity.set(None);
    }
}

impl EncodedJson {
    pub(crate) fn remember<'a, T: 'static>(&'a self, encoded: Option<(&'a T, &[u8])>) -> EncodedJsonGuard<'a> {
        self.identity.set(None);
        if let (Some((value, json)), Ok(mut bytes)) = (encoded, self.bytes.try_borrow_mut()) {
            bytes.clear();
            bytes.extend_from_slice(json);
            self.identity.set(Some(identity(value)));
        }
        EncodedJsonGuard(self)
    }

    /// If the remembered JSON belongs to `value`, reassigns the JSON to `clone`, which is a copy of `value`.
    pub(crate) fn transfer_to_clone<'a, T: 'static>(
        &'a self,
        value: Option<&T>,
        clone: &'a Option<T>,
    ) -> Option<EncodedJsonGuard<'a>> {
        self.identity
            .get()
            .filter(|known| Some(*known) == value.map(identity))?;
        self.identity.set(Some(identity(clone)));
        Some(EncodedJsonGuard(self))
    }

    /// Returns the remembered JSON, if `serde` would write it for `value`.
    #[inline]
    pub(crate) fn json_of<T: 'static>(&self, serde: &dyn Serde<T>, value: &T) -> Option<Ref<'_, Vec<u8>>> {
        let is_known = self.identity.get() == Some(identity(value)) && serde.is_json() && !serde.is_null(value);
        is_known.then(|| self.bytes.borrow())
    }

    /// Replaces `out` with the bytes of `value`, which is serialized only if they are not remembered.
    pub(crate) fn write<T: 'static>(
        &self,
        serde: &dyn Serde<T>,
        value: &T,
        out: &mut Vec<u8>,
    ) -> Result<(), SerdeError> {
        match self.json_of(serde, value) {
            Some(json) => out.clone_from(&json),
            None => _ = write(serde, value, out)?,
        }
        Ok(())
    }
}
