//! Lets a sink reuse the JSON that a store has just produced for the same value.
//!
//! The store remembers the JSON while it forwards the value. Operators pass values by shared reference, so during that
//! time the same type and address identify the same value.
use std::{
    any::TypeId,
    cell::{Cell, Ref, RefCell},
};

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

    #[inline]
    pub(crate) fn json_of<T: 'static>(&self, value: &T) -> Option<Ref<'_, Vec<u8>>> {
        self.identity.get().filter(|known| *known == identity(value))?;
        Some(self.bytes.borrow())
    }
}
