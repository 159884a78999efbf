//! Writes rows as JSON Lines.
use std::{collections::BTreeMap, path::Path};

use millstream::replay::Row;
use serde::{Serialize, de::IgnoredAny, ser::Error};

use super::{
    Layout,
    table::check_names,
    temporary::{TemporaryFile, TextFile},
};
use crate::{Timestamp, VALUE_COLUMN, problem::Problem};

const BUFFER_BYTES: usize = 64 << 10;

pub(super) struct JsonWriter {
    file: TextFile,
    buffer: Vec<u8>,
    value: Vec<u8>,
}

impl JsonWriter {
    pub(super) fn create(target: &Path) -> Result<Self, Problem> {
        Ok(Self {
            file: TextFile::create(target)?,
            buffer: Vec::new(),
            value: Vec::new(),
        })
    }

    pub(super) fn push<K, V: Serialize>(&mut self, row: &Row<K, V>, layout: &Layout<K>) -> Result<(), Problem> {
        self.value.clear();
        serde_json::to_writer(&mut self.value, &row.value).map_err(Problem::custom)?;
        self.check_names(layout)?;
        self.write_line(row, layout).map_err(Problem::custom)?;
        match self.buffer.len() >= BUFFER_BYTES {
            true => self.file.write_and_clear(&mut self.buffer),
            false => Ok(()),
        }
    }

    /// Fails if two of the key, time, tombstone and value columns have the same name. To save time, the serialized
    /// value is parsed only if its text contains the name of one of the first three.
    fn check_names<K>(&self, layout: &Layout<K>) -> Result<(), Problem> {
        let key = layout.key.as_ref().map(|key| key.name.as_str());
        let layout_names = key
            .into_iter()
            .chain(layout.time.as_deref())
            .chain(layout.tombstone.as_deref());
        if !self.value.starts_with(b"{") {
            return check_names(layout_names.chain([VALUE_COLUMN]));
        }
        let mut fields = BTreeMap::<String, IgnoredAny>::new();
        if layout_names
            .clone()
            .any(|name| String::from_utf8_lossy(&self.value).contains(name))
        {
            fields = serde_json::from_slice(&self.value).map_err(Problem::custom)?;
        }
        check_names(layout_names.chain(fields.keys().map(String::as_str)))
    }

    fn write_line<K, V>(&mut self, row: &Row<K, V>, layout: &Layout<K>) -> serde_json::Result<()> {
        let out = &mut self.buffer;
        out.push(b'{');
        if let Some(key) = &layout.key {
            push_name(out, &key.name)?;
            (key.to_json)(&row.key, out)?;
        }
        if let Some(time) = &layout.time {
            push_name(out, time)?;
            serde_json::to_writer(&mut *out, &Timestamp(row.timestamp).to_string())?;
        }
        if let Some(tombstone) = &layout.tombstone {
            push_name(out, tombstone)?;
            serde_json::to_writer(&mut *out, &row.value.is_none())?;
        }
        match &self.value[..] {
            b"{}" => {}
            [b'{', fields @ .., b'}'] => {
                push_comma(out);
                out.extend_from_slice(fields);
            }
            value => {
                push_name(out, VALUE_COLUMN)?;
                out.extend_from_slice(value);
            }
        }
        out.extend(b"}\n");
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<TemporaryFile, Problem> {
        self.file.write_and_clear(&mut self.buffer)?;
        self.file.finish()
    }
}

fn push_comma(out: &mut Vec<u8>) {
    if !out.ends_with(b"{") {
        out.push(b',');
    }
}

fn push_name(out: &mut Vec<u8>, name: &str) -> serde_json::Result<()> {
    push_comma(out);
    serde_json::to_writer(&mut *out, name)?;
    out.push(b':');
    Ok(())
}
