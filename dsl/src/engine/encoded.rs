//! Lets a sink reuse the JSON that a store has just produced for the same value.
//!
//! The store *lends* the JSON while it forwards the value. Operators pass values by shared reference, so during the
//! loan the same type and address identify the same value.
use std::{
    any::TypeId,
    cell::{Cell, Ref, RefCell},
};

type Identity = (usize, TypeId);

fn identity<T: 'static>(value: &T) -> Identity {
    (std::ptr::from_ref(value).addr(), TypeId::of::<T>())
}

#[derive(Default)]
pub(crate) struct Encoded {
    of: Cell<Option<Identity>>,
    bytes: RefCell<Vec<u8>>,
}

/// A guard that ends a loan when dropped. It does not restore an enclosing loan, whose bytes have been overwritten.
pub(crate) struct Lent<'a>(&'a Encoded);

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        self.0.of.set(None);
    }
}

impl Encoded {
    pub(crate) fn lend<'a, T: 'static>(&'a self, encoded: Option<(&'a T, &[u8])>) -> Lent<'a> {
        self.of.set(None);
        if let (Some((value, json)), Ok(mut bytes)) = (encoded, self.bytes.try_borrow_mut()) {
            bytes.clear();
            bytes.extend_from_slice(json);
            self.of.set(Some(identity(value)));
        }
        Lent(self)
    }

    /// Moves the loan of `value`, if it has one, to a clone of it.
    pub(crate) fn pass_on<'a, T: 'static>(&'a self, value: Option<&T>, clone: &'a Option<T>) -> Option<Lent<'a>> {
        self.of.get().filter(|of| Some(*of) == value.map(identity))?;
        self.of.set(Some(identity(clone)));
        Some(Lent(self))
    }

    #[inline]
    pub(crate) fn of<T: 'static>(&self, value: &T) -> Option<Ref<'_, Vec<u8>>> {
        self.of.get().filter(|of| *of == identity(value))?;
        Some(self.bytes.borrow())
    }
}
