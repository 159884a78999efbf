//! Conversions between Rust values and schema types that Avro and Kafka Connect share.
mod datum;
pub(crate) mod decimal;
mod mismatch;
mod temporal;

pub(crate) use datum::Datum;
#[cfg(feature = "avro")]
pub(crate) use datum::UNSIZED;
pub(crate) use mismatch::{Mismatch, Result};
pub(crate) use temporal::{MICROS, MILLIS, NANOS, Temporal};

/// Limits nesting, so that a record cannot overflow the stack.
pub(crate) const MAX_DEPTH: usize = 128;

/// Whether `T` is `serde_json::Value`. `TypeId` is not available, because a visitor's value need not be `'static`.
pub(crate) fn is_json<T>() -> bool {
    std::any::type_name::<T>() == std::any::type_name::<serde_json::Value>()
}

/// Returns Java's spelling of NaN or an infinity, which JSON cannot represent. Returns `None` for a finite number.
pub(crate) fn non_finite(number: f64) -> Option<&'static str> {
    match number {
        f64::INFINITY => Some("Infinity"),
        f64::NEG_INFINITY => Some("-Infinity"),
        _ => number.is_nan().then_some("NaN"),
    }
}

/// The inverse of [`non_finite`].
pub(crate) fn parse_non_finite(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number| non_finite(*number) == Some(text))
}

/// Implements each listed `$method` of `Deserializer` as a call to the method `$target`.
macro_rules! forward {
    ($($target:ident: $($method:ident)*;)*) => {
        $($(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            self.$target(visitor)
        })*)*
    };
}
pub(crate) use forward;
