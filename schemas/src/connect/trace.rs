//! Derives a Connect schema from a Rust type. `Tracer` is a deserializer that supplies sample values to the type's
//! `Deserialize` implementation, and records which kinds of values the implementation requests.
use serde::de::value::StrDeserializer;
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Value, json};

use super::types::{DOCUMENT, JSON};
use crate::value::{Mismatch, Result, is_json};

type Names = &'static [&'static str];

/// The sample strings, tried in turn, because types such as `Uuid` parse their string and reject most others.
const SAMPLES: Names = &[
    "",
    "0",
    "00000000-0000-4000-8000-000000000000",
    "2000-01-01T00:00:00Z",
    "2000-01-01T00:00:00",
    "2000-01-01",
    "00:00:00",
    "127.0.0.1",
    "::1",
];
const MAX_DEPTH: usize = 32;

pub(super) fn trace<T: DeserializeOwned>() -> Result<Value> {
    let mut run = TraceState::default();
    loop {
        let mut schema = Value::Null;
        (run.next, run.needs_another_pass) = (0, false);
        let result = T::deserialize(Tracer {
            run: &mut run,
            schema: &mut schema,
            depth: 0,
        });
        if result.is_err()
            && !run.needs_another_pass
            && let Some(last) = run.last_string.take()
        {
            // The type may have rejected the last sample string, so run again with the next sample.
            run.advance(last, SAMPLES.len());
        }
        if !run.needs_another_pass {
            return result.map(|_| schema);
        }
    }
}

/// The state of `trace` across its passes. The type is deserialized repeatedly, until it has accepted a sample for each
/// string, and every variant of its enums has been tried. `choices` has one entry per string or enum, in the order in
/// which the type reads them. The entry is the index of the sample or variant to try.
#[derive(Default)]
struct TraceState {
    choices: Vec<usize>,
    next: usize,
    last_string: Option<usize>,
    needs_another_pass: bool,
}

impl TraceState {
    fn choose(&mut self, options: Names) -> (usize, &'static str) {
        let index = self.next;
        self.next += 1;
        self.choices.resize(self.choices.len().max(self.next), 0);
        (index, options.get(self.choices[index]).copied().unwrap_or_default())
    }

    fn advance(&mut self, index: usize, options: usize) {
        if self.choices[index] + 1 < options {
            self.choices[index] += 1;
            self.needs_another_pass = true;
        }
    }
}

struct Tracer<'a> {
    run: &'a mut TraceState,
    schema: &'a mut Value,
    depth: usize,
}

impl<'a> Tracer<'a> {
    fn set_type(&mut self, kind: &str) {
        self.run.last_string = None;
        self.schema["type"] = kind.into();
        self.schema["optional"] = (self.schema["optional"] == true).into();
    }

    fn parts(mut self, kind: &str, rest: Names) -> Parts<'a> {
        self.set_type(kind);
        Parts { tracer: self, rest }
    }

    fn child_depth(&mut self) -> Result<usize> {
        self.run.last_string = None;
        (self.depth < MAX_DEPTH)
            .then_some(self.depth + 1)
            .ok_or_else(|| Mismatch::new("the type contains itself"))
    }

    fn unsupported<T>(self, what: &str) -> Result<T> {
        self.run.last_string = None;
        Err(Mismatch::new(format!("Connect has no type for {what}")))
    }
}

macro_rules! scalars {
    ($($method:ident => $kind:literal, $visit:ident($sample:expr);)*) => {
        $(fn $method<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value> {
            self.set_type($kind);
            visitor.$visit($sample)
        })*
    };
}

impl<'de> Deserializer<'de> for Tracer<'_> {
    type Error = Mismatch;

    scalars! {
        deserialize_bool => "boolean", visit_bool(false);
        deserialize_i8 => "int8", visit_i8(0);
        deserialize_i16 => "int16", visit_i16(0);
        deserialize_i32 => "int32", visit_i32(0);
        deserialize_i64 => "int64", visit_i64(0);
        deserialize_u8 => "int16", visit_u8(0);
        deserialize_u16 => "int32", visit_u16(0);
        deserialize_u32 => "int64", visit_u32(0);
        deserialize_u64 => "int64", visit_u64(0);
        deserialize_f32 => "float", visit_f32(0.0);
        deserialize_f64 => "double", visit_f64(0.0);
        deserialize_char => "string", visit_char('a');
        deserialize_bytes => "bytes", visit_bytes(&[]);
    }

    /// Treats any type but `serde_json::Value` as a string, because decimal types call this and serialize as strings.
    fn deserialize_any<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value> {
        if !is_json::<V::Value>() {
            return self.deserialize_str(visitor);
        }
        if self.depth == 0 {
            return self.unsupported("a row without fixed columns");
        }
        self.set_type(DOCUMENT);
        self.schema["name"] = JSON.into();
        visitor.visit_unit()
    }

    fn deserialize_str<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value> {
        self.set_type("string");
        let (index, sample) = self.run.choose(SAMPLES);
        self.run.last_string = Some(index);
        visitor.visit_str(sample)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.schema["optional"] = true.into();
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(mut self, _: &'static str, visitor: V) -> Result<V::Value> {
        self.depth = self.child_depth()?;
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(self.parts("array", &["items"]))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_map(self.parts("map", &["keys", "values"]))
    }

    fn deserialize_struct<V: Visitor<'de>>(self, name: &'static str, fields: Names, visitor: V) -> Result<V::Value> {
        self.schema["name"] = name.into();
        self.schema["fields"] = json!([]);
        let mut parts = self.parts("struct", fields);
        let value = visitor.visit_seq(&mut parts)?;
        // Serde lists aliases among the fields without marking them. So unread names mean that the struct has aliases.
        if parts.rest.is_empty() {
            Ok(value)
        } else {
            parts.tracer.unsupported("a struct with field aliases")
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(mut self, _: &'static str, variants: Names, visitor: V) -> Result<V::Value> {
        self.set_type("string");
        let (index, variant) = self.run.choose(variants);
        let Ok(value) = visitor.visit_enum(StrDeserializer::<Mismatch>::new(variant)) else {
            return self.unsupported("an enum with values");
        };
        self.run.advance(index, variants.len());
        Ok(value)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, _: V) -> Result<V::Value> {
        self.unsupported("a unit")
    }
    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, _: V) -> Result<V::Value> {
        self.unsupported("a unit")
    }
    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, _: V) -> Result<V::Value> {
        self.unsupported("a tuple")
    }
    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &'static str, _: usize, _: V) -> Result<V::Value> {
        self.unsupported("a tuple")
    }
    fn deserialize_identifier<V: Visitor<'de>>(self, _: V) -> Result<V::Value> {
        self.unsupported("a flattened struct")
    }

    crate::value::forward! {
        deserialize_i64: deserialize_i128 deserialize_u128;
        deserialize_str: deserialize_string;
        deserialize_bytes: deserialize_byte_buf;
        deserialize_unit: deserialize_ignored_any;
    }
}

/// Traces nested types. `rest` has the unread field names of a struct, or `items`, `keys` and `values` of a collection.
struct Parts<'a> {
    tracer: Tracer<'a>,
    rest: Names,
}

impl<'de> SeqAccess<'de> for Parts<'_> {
    type Error = Mismatch;
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some(&name) = self.rest.split_off_first() else {
            return Ok(None);
        };
        let (mut schema, depth) = (Value::Null, self.tracer.child_depth()?);
        let value = seed.deserialize(Tracer {
            run: self.tracer.run,
            schema: &mut schema,
            depth,
        });
        if let Some(Value::Array(fields)) = self.tracer.schema.get_mut("fields") {
            schema["field"] = name.into();
            fields.push(schema);
        } else {
            self.tracer.schema[name] = schema;
        }
        value.map(Some).map_err(|error| error.within(name))
    }
}

impl<'de> MapAccess<'de> for Parts<'_> {
    type Error = Mismatch;
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.next_element_seed(seed)
    }
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.next_element_seed(seed)?
            .ok_or_else(|| Mismatch::new("the type reads a value without a key"))
    }
}
