//! Default serdes for types with an obvious format.
use std::any::{Any, TypeId};
use std::sync::Arc;

use super::{
    BytesSerde, F32Serde, F64Serde, I16Serde, I32Serde, I64Serde, OptionSerde, SharedSerde, StringSerde, UnitSerde,
    registry::{find_registered_serde, serde_for},
    scalar::ScalarSerde,
};

/// A type with a default serde: primitive types, strings, bytes, custom implementations, and `Option` of these.
///
/// For JSON, use [`json_serde!`](crate::json_serde), which implements this trait and registers the type globally. A
/// handwritten implementation must be registered with each builder. That happens automatically when the builder reads
/// the type from a topic name, as in `stream::<String, Order>("orders")`. Otherwise call
/// [`use_serde_of`](crate::stream::StreamsBuilder::use_serde_of).
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no default serde",
    note = "for a type of your crate, derive `Serialize` and `Deserialize` and add `millstream::json_serde!({Self});`",
    note = "to pipe a `&str` in a test, use `driver.input(topic, StringSerde, StringSerde)?.pipe(..)`",
    note = "for any other type, pass a serde, as in `Consumed::topic(name).value_serde(json())`"
)]
pub trait DefaultSerde: Sized + 'static {
    /// The serde of the type.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Order {
    ///     cents: i64,
    /// }
    /// impl DefaultSerde for Order {
    ///     fn default_serde() -> SharedSerde<Self> {
    ///         std::sync::Arc::new(json())
    ///     }
    /// }
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, Order>("orders").filter(|_, order| order.cents > 5).to("large");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input("orders", StringSerde, StringSerde)?.pipe("a", r#"{"cents":7}"#)?;
    /// assert_eq!(driver.output("large", StringSerde, StringSerde)?.read_values()?, [r#"{"cents":7}"#]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    fn default_serde() -> SharedSerde<Self>;

    /// Passes the serdes of the type and of its `Option` to the callback.
    #[doc(hidden)]
    fn tell(register: &mut dyn FnMut(TypeId, Box<dyn Any>)) {
        register(TypeId::of::<Self>(), Box::new(Self::default_serde()));
        register(TypeId::of::<Option<Self>>(), Box::new(Option::<Self>::default_serde()));
    }
}

/// Implements `DefaultSerde` for each type, and defines the function `$find`, which looks up their serdes by type ID.
macro_rules! defaults {
    ($find:ident: $($type:ty => $serde:expr),* $(,)?) => {
        $(impl DefaultSerde for $type {
            fn default_serde() -> SharedSerde<Self> {
                Arc::new($serde)
            }
        })*

        pub(crate) fn $find(wanted: TypeId) -> Option<Box<dyn Any>> {
            let all: &[fn(TypeId) -> _] = &[$(serde_for::<$type>),*];
            all.iter().find_map(|find| find(wanted))
        }
    };
}
defaults! {
    find_scalar_serde:
    bool => ScalarSerde,
    char => ScalarSerde,
    i8 => ScalarSerde,
    i128 => ScalarSerde,
    isize => ScalarSerde,
    u8 => ScalarSerde,
    u16 => ScalarSerde,
    u32 => ScalarSerde,
    u64 => ScalarSerde,
    u128 => ScalarSerde,
    usize => ScalarSerde,
}
defaults! {
    find_standard_serde:
    String => StringSerde,
    i64 => I64Serde,
    i32 => I32Serde,
    i16 => I16Serde,
    f64 => F64Serde,
    f32 => F32Serde,
    Vec<u8> => BytesSerde,
    () => UnitSerde,
}

impl<T: DefaultSerde> DefaultSerde for Option<T> {
    fn default_serde() -> SharedSerde<Self> {
        Arc::new(OptionSerde::new(T::default_serde()))
    }
    fn tell(register: &mut dyn FnMut(TypeId, Box<dyn Any>)) {
        T::tell(register);
    }
}

/// Returns the `SharedSerde` of a type that is in the second list above or was registered by `json_serde!`. This is for
/// callers that have no `T: DefaultSerde` bound, for example for the result type of `map`.
pub(crate) fn find_default_serde(wanted: TypeId) -> Option<Box<dyn Any>> {
    find_standard_serde(wanted).or_else(|| find_registered_serde(wanted))
}
