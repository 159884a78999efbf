//! Implements `Serializer` for `Column`. Structs, tuples, maps and enum variants with data become struct columns.
use serde::{Serialize, Serializer, ser};

use super::{
    column::{Column, Data, duplicate_column},
    key_name::KeyName,
};
use crate::{MAX_COLUMNS, problem::Problem, time::TIMESTAMP_NEWTYPE};

pub(super) type Done = Result<(), Problem>;

macro_rules! integers {
    ($($method:ident($type:ty))*) => {
        $(fn $method(self, value: $type) -> Done {
            self.push_int(value.into())
        })*
    };
}

impl<'a> Serializer for &'a mut Column {
    type Ok = ();
    type Error = Problem;
    type SerializeSeq = Items<'a>;
    type SerializeTuple = Fields<'a>;
    type SerializeTupleStruct = Fields<'a>;
    type SerializeTupleVariant = Fields<'a>;
    type SerializeMap = Fields<'a>;
    type SerializeStruct = Fields<'a>;
    type SerializeStructVariant = Fields<'a>;

    integers! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
    }

    fn serialize_i128(self, value: i128) -> Done {
        self.push_int(value)
    }

    fn serialize_u128(self, value: u128) -> Done {
        self.push_int(value.try_into().map_err(ser::Error::custom)?)
    }

    fn serialize_f32(self, value: f32) -> Done {
        self.push_float(value.into())
    }

    fn serialize_f64(self, value: f64) -> Done {
        self.push_float(value)
    }

    fn serialize_bool(self, value: bool) -> Done {
        match self.begin(|| Data::Bool(Vec::new())) {
            Data::Bool(values) => values.push(value),
            other => return Err(other.conflict("booleans")),
        }
        Ok(())
    }

    fn serialize_char(self, value: char) -> Done {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Done {
        let (ends, bytes) = (Vec::new(), Vec::new());
        match self.begin(|| Data::Text { ends, bytes }) {
            Data::Text { ends, bytes } => append(ends, bytes, value.as_bytes()),
            other => return Err(other.conflict("text")),
        }
        Ok(())
    }

    fn serialize_bytes(self, value: &[u8]) -> Done {
        let (ends, bytes) = (Vec::new(), Vec::new());
        match self.begin(|| Data::Bytes { ends, bytes }) {
            Data::Bytes { ends, bytes } => append(ends, bytes, value),
            other => return Err(other.conflict("bytes")),
        }
        Ok(())
    }

    fn serialize_none(self) -> Done {
        self.pad(self.len() + 1);
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Done {
        self.serialize_none()
    }

    fn serialize_unit_struct(self, _: &'static str) -> Done {
        self.serialize_none()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Done {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &'static str, value: &T) -> Done {
        if name != TIMESTAMP_NEWTYPE {
            return value.serialize(self);
        }
        let ms = serde_json::to_value(value).ok().and_then(|number| number.as_i64());
        match (self.begin(|| Data::Time(Vec::new())), ms) {
            (Data::Time(values), Some(ms)) => values.push(ms),
            (other, _) => return Err(other.conflict("times")),
        }
        Ok(())
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Done {
        value.serialize(Fields::begin_row(self)?.only_field(variant)?)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Items<'a>, Problem> {
        let empty = || Data::List {
            ends: Vec::new(),
            items: Box::default(),
        };
        match self.begin(empty) {
            Data::List { ends, items } => Ok(Items { ends, items }),
            other => Err(other.conflict("lists")),
        }
    }

    fn serialize_tuple(self, _: usize) -> Result<Fields<'a>, Problem> {
        Fields::begin_row(self)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Fields<'a>, Problem> {
        Fields::begin_row(self)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Fields<'a>, Problem> {
        Fields::begin_row(Fields::begin_row(self)?.only_field(variant)?)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Fields<'a>, Problem> {
        Fields::begin_row(self)
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Fields<'a>, Problem> {
        Fields::begin_row(self)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Fields<'a>, Problem> {
        Fields::begin_row(Fields::begin_row(self)?.only_field(variant)?)
    }
}

fn append(ends: &mut Vec<usize>, bytes: &mut Vec<u8>, value: &[u8]) {
    bytes.extend_from_slice(value);
    ends.push(bytes.len());
}

pub(super) struct Items<'a> {
    ends: &'a mut Vec<usize>,
    items: &'a mut Column,
}

impl ser::SerializeSeq for Items<'_> {
    type Ok = ();
    type Error = Problem;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        value.serialize(&mut *self.items)
    }

    fn end(self) -> Done {
        self.ends.push(self.items.len());
        Ok(())
    }
}

/// Adds one row to a struct column. Each field of the struct is a child column in `fields`.
pub(super) struct Fields<'a> {
    fields: &'a mut Vec<(String, Column)>,
    row: usize,
    /// One more than the index of the current field. Rows usually repeat the field order, so this index is tried first.
    next: usize,
}

impl<'a> Fields<'a> {
    fn begin_row(column: &'a mut Column) -> Result<Self, Problem> {
        let (row, next) = (column.len(), 0);
        match column.begin(|| Data::Struct(Vec::new())) {
            Data::Struct(fields) => Ok(Self { fields, row, next }),
            other => Err(other.conflict("structs")),
        }
    }

    /// Makes `name` the current field, to which `put` appends the next value.
    #[inline]
    fn select(&mut self, name: &str) -> Done {
        self.next = 1 + match self.fields.get(self.next) {
            Some((next, column)) if next == name && column.len() <= self.row => self.next,
            _ => find(self.fields, name, self.row)?,
        };
        Ok(())
    }

    fn put<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        let current = self.next.checked_sub(1).and_then(|index| self.fields.get_mut(index));
        let (name, column) = current.ok_or_else(|| <Problem as ser::Error>::custom("a value has no key"))?;
        value.serialize(column).map_err(|problem| problem.in_column(name))
    }

    fn put_next<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.select(&self.next.to_string())?;
        self.put(value)
    }

    fn finish(self) -> Done {
        self.fields.iter_mut().for_each(|(_, field)| field.pad(self.row + 1));
        Ok(())
    }

    /// Returns the column of the field `name`, and makes all other fields null in this row.
    fn only_field(self, name: &str) -> Result<&'a mut Column, Problem> {
        let index = find(self.fields, name, self.row)?;
        for (_, (_, field)) in self.fields.iter_mut().enumerate().filter(|(other, _)| *other != index) {
            field.pad(self.row + 1);
        }
        Ok(&mut self.fields[index].1)
    }
}

/// Returns the index of the field `name`. If the field is new, adds it with nulls in all rows before `row`.
fn find(fields: &mut Vec<(String, Column)>, name: &str, row: usize) -> Result<usize, Problem> {
    match fields.iter().position(|(other, _)| other == name) {
        Some(index) if fields[index].1.len() > row => Err(duplicate_column(&fields[index].0)),
        Some(index) => Ok(index),
        None if fields.len() >= MAX_COLUMNS => Err(Problem::file(
            format!("there are more than {MAX_COLUMNS} columns, one for each key of a map"),
            "write the map as a list of pairs, or write JSON Lines",
        )),
        None => {
            let mut column = Column::default();
            column.pad(row);
            fields.push((name.to_owned(), column));
            Ok(fields.len() - 1)
        }
    }
}

impl ser::SerializeMap for Fields<'_> {
    type Ok = ();
    type Error = Problem;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Done {
        key.serialize(KeyName(|name: &str| self.select(name)))
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.put(value)
    }

    fn end(self) -> Done {
        self.finish()
    }
}

macro_rules! compound {
    ($($trait:ident: $method:ident($($name:ident)?))*) => {
        $(impl ser::$trait for Fields<'_> {
            type Ok = ();
            type Error = Problem;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Done {
                compound!(@put self, value $(, $name)?)
            }

            fn end(self) -> Done {
                self.finish()
            }
        })*
    };
    (@put $this:ident, $value:ident) => { $this.put_next($value) };
    (@put $this:ident, $value:ident, $name:ident) => { $this.select($name).and_then(|()| $this.put($value)) };
}

compound! {
    SerializeTuple: serialize_element()
    SerializeTupleStruct: serialize_field()
    SerializeTupleVariant: serialize_field()
    SerializeStruct: serialize_field(name)
    SerializeStructVariant: serialize_field(name)
}
