//! Notes the *shapes* in the value that this thread is serializing, and whether the value is a computed key.
//!
//! `strict.rs` writes the notes, and `checked.rs` reads them. They are thread-local because other serdes, including
//! those of users, can be between the two.
use std::cell::Cell;

/// A shape whose success says nothing about the next value.
pub(super) const RISKY: u64 = 1 << 63;
/// A collection whose order may differ between equal values.
const UNORDERED: u64 = 1 << 62;
/// Deserializers reject 128 levels. A variant with fields counts as one level here, but has two in JSON.
const RISKY_DEPTH: u32 = 60;

struct Trace {
    /// Bits 0 to 15 are the levels, 16 to 31 the levels with a fragile number, and 32 to 61 the variants.
    shapes: Cell<u64>,
    depth: Cell<u32>,
    /// The depth of the `Some` whose content is being serialized.
    some_depth: Cell<u32>,
    some_nulls: Cell<u32>,
    some_nones: Cell<u32>,
    normalizes: Cell<bool>,
    has_normalized: Cell<bool>,
    allows_unordered: Cell<bool>,
}

thread_local!(static TRACE: Trace = const {
    Trace {
        shapes: Cell::new(0),
        depth: Cell::new(0),
        some_depth: Cell::new(u32::MAX),
        some_nulls: Cell::new(0),
        some_nones: Cell::new(0),
        normalizes: Cell::new(false),
        has_normalized: Cell::new(false),
        allows_unordered: Cell::new(false),
    }
});

/// Forgets the previous value, whose serialization may have failed at any depth.
#[inline]
pub(super) fn reset() {
    TRACE.with(|trace| {
        trace.shapes.set(0);
        trace.depth.set(0);
        trace.some_depth.set(u32::MAX);
        trace.some_nulls.set(0);
        trace.some_nones.set(0);
    });
}

/// Returns the shapes since the last [`reset`], one bit for each.
#[inline]
pub(super) fn shapes() -> u64 {
    TRACE.with(|trace| trace.shapes.get())
}

/// Returns how often `Some` has contained a null since the last [`reset`], and how often that was `None`. JSON writes
/// either like `None`.
pub(super) fn some_nulls() -> (u32, u32) {
    TRACE.with(|trace| (trace.some_nulls.get(), trace.some_nones.get()))
}

#[inline]
pub(super) fn note(shape: u64) {
    TRACE.with(|trace| trace.shapes.update(|shapes| shapes | shape));
}

#[inline]
pub(super) fn enter() {
    TRACE.with(|trace| {
        let depth = trace.depth.get();
        note(if depth < RISKY_DEPTH { 1 << (depth % 16) } else { RISKY });
        trace.depth.set(depth.wrapping_add(1));
    });
}

#[inline]
pub(super) fn leave() {
    TRACE.with(|trace| trace.depth.update(|depth| depth.wrapping_sub(1)));
}

#[inline]
pub(super) fn variant(index: u32) {
    note(1 << (32 + index % 30));
}

/// Notes a map key that is not text, or an integer of 128 bits. serde cannot read either inside an `untagged` or
/// internally tagged enum, and a serializer does not see those attributes.
#[inline]
pub(super) fn fragile_number() {
    TRACE.with(|trace| note(1 << (16 + trace.depth.get() % 16)));
}

#[inline]
pub(super) fn unordered() {
    note(UNORDERED);
}

#[inline]
pub(super) fn enter_some() {
    TRACE.with(|trace| trace.some_depth.set(trace.depth.get()));
}

#[inline]
pub(super) fn leave_some() {
    TRACE.with(|trace| trace.some_depth.set(u32::MAX));
}

#[inline]
pub(super) fn null(is_none: bool) {
    TRACE.with(|trace| {
        if trace.some_depth.get() == trace.depth.get() {
            trace.some_nulls.update(|count| count.wrapping_add(1));
            trace.some_nones.update(|count| count.wrapping_add(is_none.into()));
            note(RISKY);
        }
    });
}

/// While this exists, the keys that the thread serializes have one zero and one NaN. It restores the previous setting.
pub(crate) struct NormalizedKeys(bool);

impl NormalizedKeys {
    #[inline]
    pub(crate) fn when(is_exact: bool) -> Self {
        Self(TRACE.with(|trace| trace.normalizes.replace(is_exact)))
    }
}

impl Drop for NormalizedKeys {
    #[inline]
    fn drop(&mut self) {
        TRACE.with(|trace| trace.normalizes.set(self.0));
    }
}

/// Returns whether a float has been replaced since the last call.
pub(super) fn take_normalized() -> bool {
    TRACE.with(|trace| trace.has_normalized.take())
}

macro_rules! float_in_key {
    ($($name:ident: $type:ty = $nan:literal;)*) => {$(
        /// Returns the float to write in a key. The bits of NaN are those of Java, and never change.
        #[inline]
        pub(super) fn $name(value: $type) -> $type {
            if !((value == 0.0 || value.is_nan()) && TRACE.with(|trace| trace.normalizes.get())) {
                return value;
            }
            let bits = if value == 0.0 { 0 } else { $nan };
            TRACE.with(|trace| trace.has_normalized.update(|known| known || bits != value.to_bits()));
            <$type>::from_bits(bits)
        }
    )*};
}
float_in_key! {
    f32_in_key: f32 = 0x7fc0_0000;
    f64_in_key: f64 = 0x7ff8_0000_0000_0000;
}

/// Serializes a value for a comparison, so that a flattened map may have any order. Returns whether the value has a
/// collection without a fixed order.
pub(super) fn for_comparison(serialize: &mut dyn FnMut()) -> bool {
    struct Restore;
    impl Drop for Restore {
        fn drop(&mut self) {
            TRACE.with(|trace| trace.allows_unordered.set(false));
        }
    }
    let _restore = Restore;
    TRACE.with(|trace| trace.allows_unordered.set(true));
    reset();
    serialize();
    shapes() & UNORDERED != 0
}

pub(super) fn allows_unordered() -> bool {
    TRACE.with(|trace| trace.allows_unordered.get())
}
