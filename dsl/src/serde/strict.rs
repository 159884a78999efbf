//! A wrapper around a `serde` serializer. It sorts each `HashMap` and `HashSet`, so that equal keys have equal bytes.
//! It also rejects NaN and infinity, which `serde_json` would write as `null`. Bit flags select these *rules*.
//!
//! All other values are serialized unchanged, because changing the bytes of a key would change its partition.
use std::any::type_name;

use serde::ser::{self, Error as _, Serialize, Serializer};

pub(super) const REJECT_NON_FINITE: u8 = 1;
const SORT_HASHED: u8 = 2;
/// Rejects flattened maps that are out of order. Their entries arrive one by one, so they cannot be sorted.
const REJECT_UNORDERED: u8 = 4;
pub(super) const KEY_RULES: u8 = REJECT_NON_FINITE | SORT_HASHED | REJECT_UNORDERED;

pub(super) const NOT_FINITE_ERROR: &str =
    "JSON cannot represent NaN or infinity; replace the number, for example by `None`";
pub(super) const NOT_ORDERED_ERROR: &str = "a key has a flattened map without a fixed order; use a `BTreeMap`";

/// Wraps a value so that each `HashMap` and `HashSet` in it is serialized in a fixed order.
#[doc(hidden)]
pub fn sorted<T: Serialize>(value: T) -> impl Serialize {
    Strict::<T, SORT_HASHED>(value)
}

/// Applies the bit flags `RULES` to `T`. `T` is a value, a serializer, or a compound serializer such as `SerializeSeq`.
pub(super) struct Strict<T, const RULES: u8>(pub(super) T);

impl<T: Serialize, const R: u8> Serialize for Strict<T, R> {
    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(Strict::<S, R>(serializer))
    }
}

/// Detects a `HashMap` or `HashSet` by its type name, because serde does not distinguish a set from a list.
fn is_hash_collection<I>() -> bool {
    let name = type_name::<I>().split('<').next().unwrap_or_default();
    name.ends_with("HashMap") || name.ends_with("HashSet")
}

fn sort_key<T: Serialize>(value: &T) -> Option<Vec<u8>> {
    serde_json::to_vec(&Strict::<_, SORT_HASHED>(value)).ok()
}

macro_rules! scalars {
    ($($method:ident($($argument:ident: $type:ty),*) $(if $finite:expr)?;)*) => {$(
        #[inline]
        fn $method(self, $($argument: $type),*) -> Result<S::Ok, S::Error> {
            $(if R & REJECT_NON_FINITE != 0 && !$finite {
                return Err(S::Error::custom(NOT_FINITE_ERROR));
            })?
            self.0.$method($($argument),*)
        }
    )*};
}

macro_rules! wrappers {
    ($($method:ident($($argument:ident: $type:ty),*);)*) => {$(
        #[inline]
        fn $method<T: Serialize + ?Sized>(self, $($argument: $type,)* value: &T) -> Result<S::Ok, S::Error> {
            self.0.$method($($argument,)* &Strict::<_, R>(value))
        }
    )*};
}

macro_rules! compounds {
    ($($method:ident($($argument:ident: $type:ty),*) -> $part:ident;)*) => {$(
        type $part = Strict<S::$part, R>;
        #[inline]
        fn $method(self, $($argument: $type),*) -> Result<Self::$part, S::Error> {
            self.0.$method($($argument),*).map(Strict)
        }
    )*};
}

type Name = &'static str;

impl<S: Serializer, const R: u8> Serializer for Strict<S, R> {
    type Ok = S::Ok;
    type Error = S::Error;
    type SerializeMap = Entries<S::SerializeMap, R>;

    scalars! {
        serialize_bool(value: bool);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_i64(value: i64);
        serialize_i128(value: i128);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_u64(value: u64);
        serialize_u128(value: u128);
        serialize_f32(value: f32) if value.is_finite();
        serialize_f64(value: f64) if value.is_finite();
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_bytes(value: &[u8]);
        serialize_none();
        serialize_unit();
        serialize_unit_struct(name: Name);
        serialize_unit_variant(name: Name, index: u32, variant: Name);
    }
    wrappers! {
        serialize_some();
        serialize_newtype_struct(name: Name);
        serialize_newtype_variant(name: Name, index: u32, variant: Name);
    }
    compounds! {
        serialize_seq(length: Option<usize>) -> SerializeSeq;
        serialize_tuple(length: usize) -> SerializeTuple;
        serialize_tuple_struct(name: Name, length: usize) -> SerializeTupleStruct;
        serialize_tuple_variant(name: Name, index: u32, variant: Name, length: usize) -> SerializeTupleVariant;
        serialize_struct(name: Name, length: usize) -> SerializeStruct;
        serialize_struct_variant(name: Name, index: u32, variant: Name, length: usize) -> SerializeStructVariant;
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Self::SerializeMap, S::Error> {
        Ok(Entries {
            map: self.0.serialize_map(length)?,
            is_flattened: length.is_none(),
            previous_key: None,
        })
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<S::Ok, S::Error> {
        let items = items.into_iter().map(Strict::<_, R>);
        if R & SORT_HASHED == 0 || !is_hash_collection::<I>() {
            return self.0.collect_seq(items);
        }
        let mut items: Vec<_> = items.collect();
        items.sort_by_cached_key(|item| sort_key(&item.0));
        self.0.collect_seq(items)
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(
        self,
        entries: I,
    ) -> Result<S::Ok, S::Error> {
        let entries = entries.into_iter().map(|(key, value)| (key, Strict::<_, R>(value)));
        if R & SORT_HASHED == 0 || !is_hash_collection::<I>() {
            return self.0.collect_map(entries);
        }
        let mut entries: Vec<_> = entries.collect();
        entries.sort_by_cached_key(|(key, _)| sort_key(key));
        self.0.collect_map(entries)
    }

    fn collect_str<T: std::fmt::Display + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.0.collect_str(value)
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

macro_rules! parts {
    ($($part:ident::$method:ident($($field:ident)?);)*) => {$(
        impl<S: ser::$part, const R: u8> ser::$part for Strict<S, R> {
            type Ok = S::Ok;
            type Error = S::Error;
            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $($field: Name,)? value: &T) -> Result<(), S::Error> {
                self.0.$method($($field,)? &Strict::<_, R>(value))
            }
            #[inline]
            fn end(self) -> Result<S::Ok, S::Error> {
                self.0.end()
            }
        }
    )*};
}

parts! {
    SerializeSeq::serialize_element();
    SerializeTuple::serialize_element();
    SerializeTupleStruct::serialize_field();
    SerializeTupleVariant::serialize_field();
    SerializeStruct::serialize_field(field);
    SerializeStructVariant::serialize_field(field);
}

/// A map that is written entry by entry.
pub(super) struct Entries<S, const RULES: u8> {
    map: S,
    is_flattened: bool,
    previous_key: Option<String>,
}

impl<S: ser::SerializeMap, const R: u8> ser::SerializeMap for Entries<S, R> {
    type Ok = S::Ok;
    type Error = S::Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), S::Error> {
        // Fail if this key sorts before the previous key. `replace` returns the previous key and stores this key.
        // Only the keys of a flattened map are checked. They arrive as `&String`, whereas field names arrive as `str`.
        if R & REJECT_UNORDERED != 0
            && self.is_flattened
            && type_name::<T>() == type_name::<&String>()
            && let Ok(serde_json::Value::String(key)) = serde_json::to_value(key)
            && self.previous_key.replace(key) > self.previous_key
        {
            return Err(S::Error::custom(NOT_ORDERED_ERROR));
        }
        self.map.serialize_key(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), S::Error> {
        self.map.serialize_value(&Strict::<_, R>(value))
    }

    fn end(self) -> Result<S::Ok, S::Error> {
        self.map.end()
    }
}
