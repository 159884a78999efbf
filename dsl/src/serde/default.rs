//! Types whose format is obvious.
use std::any::{Any, TypeId};
use std::sync::Arc;

use super::{
    BytesSerde, F32Serde, F64Serde, I16Serde, I32Serde, I64Serde, OptionSerde, SharedSerde, StringSerde, UnitSerde,
};

/// A type with a default serde: strings, numbers, bytes, unit, custom implementations, and `Option` of these.
///
/// Reading a topic by name, as in `stream::<String, Order>("orders")`, registers both types with the builder. They and
/// their `Option` forms then need no explicit serde. Register a type that appears in no source with
/// [`use_serde_of`](crate::stream::StreamsBuilder::use_serde_of).
pub trait DefaultSerde: Sized + 'static {
    /// The serde of the type.
    ///
    /// ```
    /// # use millstream_dsl::testing::millstream;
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
    /// let builder = StreamsBuilder::new();
    /// builder.stream::<String, Order>("orders").filter(|_, order| order.cents > 5).to("large");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input("orders", StringSerde, StringSerde)?.pipe("a", r#"{"cents":7}"#)?;
    /// assert_eq!(driver.output("large", StringSerde, StringSerde)?.read_values()?, [r#"{"cents":7}"#]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    fn default_serde() -> SharedSerde<Self>;

    /// Tells of the serdes that follow from the type: its own, and that of values that may be null.
    #[doc(hidden)]
    fn tell(tell: &mut dyn FnMut(TypeId, Box<dyn Any>)) {
        tell(TypeId::of::<Self>(), Box::new(Self::default_serde()));
        tell(TypeId::of::<Option<Self>>(), Box::new(Option::<Self>::default_serde()));
    }
}

macro_rules! defaults {
    ($($type:ty => $serde:expr),* $(,)?) => {
        $(impl DefaultSerde for $type {
            fn default_serde() -> SharedSerde<Self> {
                Arc::new($serde)
            }
        })*

        /// The default serde of a type that is only known as `'static`, if it has one.
        ///
        /// Lets operators find the serde of, say, a `String` that a `map` made, without a bound on the method.
        pub(crate) fn default_serde_of<T: 'static>() -> Option<SharedSerde<T>> {
            $(if let Some(found) = lookup::<$type, T>() { return Some(found); }
              if let Some(found) = lookup::<Option<$type>, T>() { return Some(found); })*
            None
        }
    };
}
defaults! {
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
    fn tell(tell: &mut dyn FnMut(TypeId, Box<dyn Any>)) {
        T::tell(tell);
    }
}

fn lookup<D: DefaultSerde, T: 'static>() -> Option<SharedSerde<T>> {
    if TypeId::of::<D>() != TypeId::of::<T>() {
        return None;
    }
    let serde: Box<dyn Any> = Box::new(D::default_serde());
    serde.downcast::<SharedSerde<T>>().ok().map(|serde| *serde)
}
