//! Converts between the Rust types of keys and values in the DSL and [`Dyn`], the dynamic value of test cases.
//!
//! The DSL is statically typed, but test cases are not. Most operators can use [`Dyn`] directly. Some operators fix
//! their result type: a count is an `i64`, a windowed key is a `Windowed<K>`, and `to_stream` yields `Option<V>`.
use std::marker::PhantomData;

use millstream_dsl::{
    serde::{Serde, SerdeError},
    window::{Window, Windowed},
};

use crate::{
    serdes::{CodecError, SerdeKind},
    value::Dyn,
};

/// A Rust type for keys or values that converts to and from `Dyn`.
pub(crate) trait DynConvert: Clone + Send + Sync + Sized + 'static {
    fn to_dyn(&self) -> Dyn;
    /// Returns `None` if `value` does not have this type. Java would throw a `ClassCastException`.
    fn from_dyn(value: Dyn) -> Option<Self>;
}

impl DynConvert for Dyn {
    fn to_dyn(&self) -> Dyn {
        self.clone()
    }
    fn from_dyn(value: Dyn) -> Option<Self> {
        Some(value)
    }
}

/// A stream value. `None` is null, as in the changelog stream of a table.
pub(crate) type Nullable = Option<Dyn>;

pub(crate) fn nullable(value: Dyn) -> Nullable {
    (!value.is_null()).then_some(value)
}

/// Returns the value of one side of a join, or null if there is no matching record.
pub(crate) fn or_null(side: Option<&impl DynConvert>) -> Dyn {
    side.map_or(Dyn::Null, DynConvert::to_dyn)
}

impl DynConvert for i64 {
    fn to_dyn(&self) -> Dyn {
        Dyn::Long(*self)
    }
    fn from_dyn(value: Dyn) -> Option<Self> {
        match value {
            Dyn::Long(n) => Some(n),
            _ => None,
        }
    }
}

impl<T: DynConvert> DynConvert for Option<T> {
    fn to_dyn(&self) -> Dyn {
        self.as_ref().map_or(Dyn::Null, T::to_dyn)
    }
    fn from_dyn(value: Dyn) -> Option<Self> {
        if value.is_null() {
            Some(None)
        } else {
            T::from_dyn(value).map(Some)
        }
    }
}

impl<T: DynConvert> DynConvert for Windowed<T> {
    fn to_dyn(&self) -> Dyn {
        Dyn::Windowed {
            key: Box::new(self.key.to_dyn()),
            start: self.window.start,
            end: self.window.end,
        }
    }
    fn from_dyn(value: Dyn) -> Option<Self> {
        match value {
            Dyn::Windowed { key, start, end } => Some(Self {
                key: T::from_dyn(*key)?,
                window: Window { start, end },
            }),
            _ => None,
        }
    }
}

/// Implements `Serde<T>` for any `DynConvert` type `T`, by delegating to the `SerdeKind` that the test case names.
#[derive(Clone, Debug)]
pub(crate) struct DynSerde<T> {
    kind: SerdeKind,
    marker: PhantomData<fn() -> T>,
}

impl<T> DynSerde<T> {
    pub(crate) fn new(kind: SerdeKind) -> Self {
        Self {
            kind,
            marker: PhantomData,
        }
    }
}

impl<T: DynConvert> Serde<T> for DynSerde<T> {
    fn serialize(&self, value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.kind.encode(&value.to_dyn(), out).map_err(|e| match e {
            CodecError::WrongType => SerdeError::wrong_type(e.to_string()),
            CodecError::Bytes(_) => SerdeError::new(e.to_string()),
        })
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<T, SerdeError> {
        let value = self.kind.decode(bytes).map_err(|e| SerdeError::new(e.to_string()))?;
        T::from_dyn(value).ok_or_else(|| SerdeError::wrong_type("the serde is for another type"))
    }

    fn is_null(&self, value: &T) -> bool {
        value.to_dyn().is_null()
    }

    fn null(&self) -> Option<T> {
        T::from_dyn(Dyn::Null)
    }
}
