//! A wrapper around a `serde` serializer. It sorts each `HashMap` and `HashSet`, so that equal keys have equal bytes.
//! It also rejects NaN and infinity, which `serde_json` would write as `null`. Bit flags select these *rules*.
//!
//! All other values are serialized unchanged, because changing the bytes of a key would change its partition. The
//! exceptions are the floats of a computed key. The wrapper also notes the shapes that it passes; see `trace.rs`.
use std::any::type_name;

use serde::ser::{self, Error as _, Serialize, Serializer};

use super::trace;

pub(super) const REJECT_NON_FINITE: u8 = 1;
const SORT_HASHED: u8 = 2;
/// Rejects flattened maps that are out of order. Their entries arrive one by one, so they cannot be sorted.
const REJECT_UNORDERED: u8 = 4;
pub(super) const KEY_RULES: u8 = REJECT_NON_FINITE | SORT_HASHED | REJECT_UNORDERED;

pub(super) const NOT_FINITE_ERROR: &str =
    "JSON cannot represent NaN or infinity; replace the number, for example by `None`";
pub(super) const NOT_ORDERED_ERROR: &str = "a key has a flattened map without a fixed order; use a `BTreeMap`";

/// Wraps a value so that each `HashMap` and `HashSet` in it is serialized in a fixed order.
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

/// Notes the type of a map key. The optimizer removes the comparison.
#[inline]
fn note_key<K: ?Sized>() {
    let name = type_name::<K>();
    if !(name.ends_with("String") || name.ends_with("str")) {
        trace::fragile_number();
    }
}

fn sort_key<T: Serialize>(value: &T) -> Option<Vec<u8>> {
    serde_json::to_vec(&Strict::<_, SORT_HASHED>(value)).ok()
}

macro_rules! scalars {
    ($($method:ident($($argument:ident: $type:ty),*) $(=> $note:expr)?;)*) => {$(
        #[inline]
        fn $method(self, $($argument: $type),*) -> Result<S::Ok, S::Error> {
            $($note;)?
            self.0.$method($($argument),*)
        }
    )*};
}

macro_rules! floats {
    ($($method:ident($type:ty), $in_key:path;)*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Result<S::Ok, S::Error> {
            if R & REJECT_NON_FINITE != 0 && !value.is_finite() {
                return Err(S::Error::custom(NOT_FINITE_ERROR));
            }
            self.0.$method(if R & SORT_HASHED == 0 { value } else { $in_key(value) })
        }
    )*};
}

macro_rules! compounds {
    ($($method:ident($($argument:ident: $type:ty),*) -> $part:ident $(=> $note:expr)?;)*) => {$(
        type $part = Strict<S::$part, R>;
        #[inline]
        fn $method(self, $($argument: $type),*) -> Result<Self::$part, S::Error> {
            $($note;)?
            trace::enter();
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
        serialize_i128(value: i128) => trace::fragile_number();
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_u64(value: u64);
        serialize_u128(value: u128) => trace::fragile_number();
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_bytes(value: &[u8]);
        serialize_none() => trace::null(true);
        serialize_unit() => trace::null(false);
        serialize_unit_struct(name: Name) => trace::null(false);
        serialize_unit_variant(name: Name, index: u32, variant: Name) => trace::variant(index);
    }
    floats! {
        serialize_f32(f32), trace::f32_in_key;
        serialize_f64(f64), trace::f64_in_key;
    }
    compounds! {
        serialize_seq(length: Option<usize>) -> SerializeSeq;
        serialize_tuple(length: usize) -> SerializeTuple;
        serialize_tuple_struct(name: Name, length: usize) -> SerializeTupleStruct;
        serialize_tuple_variant(name: Name, index: u32, variant: Name, length: usize) -> SerializeTupleVariant
            => trace::variant(index);
        serialize_struct(name: Name, length: usize) -> SerializeStruct;
        serialize_struct_variant(name: Name, index: u32, variant: Name, length: usize) -> SerializeStructVariant
            => trace::variant(index);
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        trace::enter_some();
        let result = self.0.serialize_some(&Strict::<_, R>(value));
        trace::leave_some();
        result
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result<S::Ok, S::Error> {
        self.0.serialize_newtype_struct(name, &Strict::<_, R>(value))
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        index: u32,
        variant: Name,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        trace::variant(index);
        trace::enter();
        let result = self
            .0
            .serialize_newtype_variant(name, index, variant, &Strict::<_, R>(value));
        trace::leave();
        result
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Self::SerializeMap, S::Error> {
        if length.is_none() {
            trace::note(trace::RISKY);
            trace::unordered();
        }
        trace::enter();
        Ok(Entries {
            map: self.0.serialize_map(length)?,
            is_flattened: length.is_none(),
            previous_key: None,
        })
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<S::Ok, S::Error> {
        let items = items.into_iter().map(Strict::<_, R>);
        trace::enter();
        let result = if R & SORT_HASHED == 0 || !is_hash_collection::<I>() {
            self.0.collect_seq(items)
        } else {
            trace::unordered();
            let mut items: Vec<_> = items.collect();
            items.sort_by_cached_key(|item| sort_key(&item.0));
            self.0.collect_seq(items)
        };
        trace::leave();
        result
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(
        self,
        entries: I,
    ) -> Result<S::Ok, S::Error> {
        let entries = entries.into_iter().map(|(key, value)| (key, Strict::<_, R>(value)));
        trace::enter();
        if entries.size_hint().1 != Some(0) {
            note_key::<K>();
        }
        let result = if R & SORT_HASHED == 0 || !is_hash_collection::<I>() {
            self.0.collect_map(entries)
        } else {
            trace::unordered();
            let mut entries: Vec<_> = entries.collect();
            entries.sort_by_cached_key(|(key, _)| sort_key(key));
            self.0.collect_map(entries)
        };
        trace::leave();
        result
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
            $(#[inline]
            fn skip_field(&mut self, $field: Name) -> Result<(), S::Error> {
                let _ = $field;
                trace::note(trace::RISKY);
                Ok(())
            })?
            #[inline]
            fn end(self) -> Result<S::Ok, S::Error> {
                trace::leave();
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
            && !trace::allows_unordered()
        {
            return Err(S::Error::custom(NOT_ORDERED_ERROR));
        }
        note_key::<T>();
        self.map.serialize_key(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), S::Error> {
        self.map.serialize_value(&Strict::<_, R>(value))
    }

    fn end(self) -> Result<S::Ok, S::Error> {
        trace::leave();
        self.map.end()
    }
}
