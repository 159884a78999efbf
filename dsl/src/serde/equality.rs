//! Finds out that keys or values are equal although their bytes differ.
use super::{
    Assurance, ReadBack, Serde,
    trace::{self, NormalizedKeys},
    write_key,
};

/// Returns a computed key with one zero and one NaN, or `None` if that is the same key. A key that cannot be serialized
/// is left to the operator that writes it.
pub(crate) fn normalized<K>(serde: &dyn Serde<K>, key: &K) -> Option<K> {
    if serde.assurance() == Assurance::Plain {
        return None;
    }
    let (_keys, _unchecked) = (NormalizedKeys::when(true), ReadBack::Nothing.enter());
    let mut bytes = Vec::with_capacity(64);
    trace::take_normalized();
    write_key(serde, key, &mut bytes).ok()?;
    trace::take_normalized().then(|| serde.deserialize(&bytes).ok())?
}

/// Returns a value with its sets in a fixed order, if it has a collection without one. The result is JSON, whose objects
/// may still have any order, unless JSON cannot represent the value.
pub(crate) fn with_sorted_sets<T>(serde: &dyn Serde<T>, value: &T) -> Option<Vec<u8>> {
    if serde.has_unique_encoding() {
        return None;
    }
    let (_unchecked, mut sorted) = (ReadBack::Nothing.enter(), None);
    let as_key = || {
        let mut bytes = Vec::with_capacity(256);
        write_key(serde, value, &mut bytes).ok().map(|_| bytes)
    };
    // Another serde may be read-only, or need a schema registry to write a key.
    let is_unordered = trace::for_comparison(&mut || match serde.is_json() {
        true => sorted = as_key(),
        false => sorted = serde.to_json(value).map(String::into_bytes),
    });
    is_unordered.then(|| sorted.or_else(as_key))?
}
