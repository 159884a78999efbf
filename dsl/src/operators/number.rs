//! The number types and the errors of rolling features and rankings.
use std::sync::Arc;

use crate::serde::DefaultSerde;

/// `i64`, `f64`, or an `Option` of either. A record whose number is `None` is left out.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be aggregated or ranked",
    note = "return `i64`, `f64`, or an `Option` of either"
)]
pub trait Numeric: sealed::Sealed + 'static {
    /// `i64` or `f64`.
    type Number: DefaultSerde + Copy;
}

pub(super) mod sealed {
    #[derive(Clone, Copy, Debug)]
    pub enum Number {
        Int(i64),
        Float(f64),
    }

    pub trait Sealed {
        const IS_FLOAT: bool;
        fn number(self) -> Option<Number>;
    }
}

macro_rules! numeric {
    ($($type:ty => $number:ty, $variant:ident, $is_float:literal;)*) => {$(
        impl Numeric for $type {
            type Number = $number;
        }
        impl sealed::Sealed for $type {
            const IS_FLOAT: bool = $is_float;
            fn number(self) -> Option<sealed::Number> {
                Option::<$number>::from(self).map(sealed::Number::$variant)
            }
        }
    )*};
}
numeric! {
    i64 => i64, Int, false;
    Option<i64> => i64, Int, false;
    f64 => f64, Float, true;
    Option<f64> => f64, Float, true;
}

/// The reason that `rolling` or a ranking rejected a record. The processing handler receives it as the source of an error
/// of kind `InvalidArgument`. Each variant has the name of the feature or ranking.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FeatureError {
    /// The record's number is NaN or infinite.
    #[error("the number for `{0}` is NaN or infinite; return None to leave such a record out")]
    NotFinite(Arc<str>),
    /// A sum does not fit its type.
    #[error("the sum for `{0}` overflows; use a larger unit, or filter out implausible values")]
    Overflow(Arc<str>),
    /// A value for `distinct`, `last` or `top_values` is longer than 1,024 bytes.
    #[error("the value for `{0}` is longer than 1,024 bytes; use a hash or an ID instead")]
    TooLong(Arc<str>),
    /// The magnitude of a number for a variance, a quantile, a decayed feature or `top_values` exceeds 1e19.
    #[error("the number for `{0}` is beyond 1e19; use a larger unit, or filter out implausible values")]
    TooLarge(Arc<str>),
    /// A weight for `top_values` is negative.
    #[error("the weight for `{0}` is negative; return None to leave such a record out, or use aggregate and top_n")]
    Negative(Arc<str>),
}
