//! The default serde of the primitive types that have no named serde.
use super::{Assurance, Serde, SerdeError, text::quoted};

/// Writes a big-endian integer. `bool` is one byte, as with Kafka's `BooleanSerializer`, and `char` is its code point.
pub(super) struct ScalarSerde;

/// Implements the serde of each `$type`, which is written as the integer type `$wire`. `$json` is a function that
/// converts the `Display` text of a value to JSON.
macro_rules! scalars {
    ($json:expr; $($type:ty => $wire:ty),+) => {$(
        impl Serde<$type> for ScalarSerde {
            fn encoding(&self) -> Option<String> {
                Some(stringify!($wire).to_owned())
            }
            fn assurance(&self) -> Assurance {
                Assurance::Plain
            }
            fn has_unique_encoding(&self) -> bool {
                true
            }
            fn serialize(&self, value: &$type, out: &mut Vec<u8>) -> Result<(), SerdeError> {
                out.extend_from_slice(&convert::<$type, $wire>(*value)?.to_be_bytes());
                Ok(())
            }
            fn deserialize(&self, bytes: &[u8]) -> Result<$type, SerdeError> {
                let len_error = |_| SerdeError::new(format!("{} bytes instead of {}", bytes.len(), size_of::<$wire>()));
                convert(<$wire>::from_be_bytes(bytes.try_into().map_err(len_error)?))
            }
            fn parse_text(&self, text: &str) -> Result<$type, SerdeError> {
                text.parse().or_else(|_| text.trim().parse()).map_err(|_| invalid_value_error::<$type>())
            }
            fn to_json(&self, value: &$type) -> Option<String> {
                Some($json(value.to_string().as_str()))
            }
        }
    )+};
}
scalars!(str::to_owned; i8 => i8, i128 => i128, u8 => u8, u16 => u16, u32 => u32, u64 => u64, u128 => u128);
// `isize` and `usize` are always written as 64 bits, so that the format does not depend on the platform.
scalars!(str::to_owned; isize => i64, usize => u64, bool => u8);
scalars!(quoted; char => u32);

fn convert<A, B: TryFrom<A>>(value: A) -> Result<B, SerdeError> {
    B::try_from(value).map_err(|_| invalid_value_error::<B>())
}

fn invalid_value_error<T>() -> SerdeError {
    SerdeError::new(format!("not a valid `{}`", std::any::type_name::<T>()))
}
