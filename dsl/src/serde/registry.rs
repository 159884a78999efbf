//! The types that `json_serde!` has registered for the whole program.
//!
//! The key and value types of an operator have only a `'static` bound, so the operator cannot call
//! `DefaultSerde::default_serde`. Instead, it looks up the serde in this registry by `TypeId`.
use std::any::{Any, TypeId};

pub use inventory::submit;

use super::DefaultSerde;

/// Makes JSON the default serde of your types in every topology: in sources, sinks, repartition topics and stores.
///
/// Each type must implement `Serialize` and `Deserialize` and belong to your crate. The macro also covers `Option<T>`,
/// whose `None` is written as null.
///
/// An explicit serde and [`default_serde`](crate::stream::StreamsBuilder::default_serde) take precedence.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Invoice {
///     cents: i64,
/// }
/// millstream::json_serde!(Invoice);
///
/// let builder = StreamsBuilder::exact();
/// builder.stream::<String, i64>("in").map_values(|cents| Invoice { cents: *cents }).to("invoices");
/// assert!(builder.build().is_ok());
/// ```
#[macro_export]
macro_rules! json_serde {
    ($($type:ty),+ $(,)?) => {$(
        impl $crate::serde::DefaultSerde for $type {
            fn default_serde() -> $crate::serde::SharedSerde<Self> {
                ::std::sync::Arc::new($crate::serde::json::<Self>())
            }
        }
        $crate::internal::registry::submit! { $crate::internal::registry::Registered::of::<$type>() }
    )+};
}

/// A registered type.
pub struct Registered(fn(TypeId) -> Option<Box<dyn Any>>);
millstream_record::opaque_debug!(Registered);
inventory::collect!(Registered);

impl Registered {
    /// Creates the entry for `T` and `Option<T>`.
    pub const fn of<T: DefaultSerde>() -> Self {
        Self(serde_for::<T>)
    }
}

/// Returns the default serde of `T` or `Option<T>`, if one of them is the wanted type.
pub(super) fn serde_for<T: DefaultSerde>(wanted: TypeId) -> Option<Box<dyn Any>> {
    if wanted == TypeId::of::<T>() {
        Some(Box::new(T::default_serde()))
    } else if wanted == TypeId::of::<Option<T>>() {
        Some(Box::new(Option::<T>::default_serde()))
    } else {
        None
    }
}

pub(super) fn find_registered_serde(wanted: TypeId) -> Option<Box<dyn Any>> {
    inventory::iter::<Registered>
        .into_iter()
        .find_map(|entry| entry.0(wanted))
}
