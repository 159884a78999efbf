//! Moves an update in a suppression buffer to another key. To survive a crash, a move first marks the row under the old
//! key as an *intent* (`stores/rekey.rs`). Other stores append that marker to the value. Here restoration parses the
//! value and would reject extra bytes, so the marker is appended to the topic name inside the row.
use super::{BufferValue, FORMAT, Values, encode, index_key, row_key, time_of_index};
use crate::{
    Headers, Result, StateError,
    stores::{
        core::Core,
        rekey::{Entry, INTENT, MergeValues},
    },
};

fn parse<'a>(core: &Core, row: &'a [u8]) -> Result<BufferValue<'a>> {
    BufferValue::parse(row).ok_or_else(|| core.malformed())
}

/// The row key of the update that is buffered for a key.
fn find(core: &Core, key: &[u8]) -> Result<Option<Vec<u8>>> {
    let (mut buffer, mut time) = (Vec::new(), Vec::new());
    index_key(key, &mut buffer);
    if core.get(&buffer, &mut time)?.is_none() {
        return Ok(None);
    }
    row_key(time_of_index(&time).ok_or_else(|| core.malformed())?, key, &mut buffer);
    Ok(Some(buffer))
}

pub(crate) fn read(core: &Core, key: &[u8]) -> Result<Option<Entry>> {
    let Some(stored_key) = find(core, key)? else {
        return Ok(None);
    };
    let mut row = Vec::new();
    core.get(&stored_key, &mut row)?;
    let timestamp = parse(core, &row)?.origin.context().timestamp;
    Ok(Some(Entry {
        value: Some(row),
        timestamp,
    }))
}

fn write(core: &Core, key: &[u8], row: Option<&[u8]>) -> Result<()> {
    if let Some(stored_key) = find(core, key)? {
        core.put(&stored_key, None, -1)?;
    }
    let mut buffer = Vec::new();
    index_key(key, &mut buffer);
    let Some(row) = row else {
        core.put(&buffer, None, -1)?;
        return core.log_untimed(key, None, None);
    };
    let time = parse(core, row)?.time;
    core.put(&buffer, Some(&time.to_be_bytes()), -1)?;
    row_key(time, key, &mut buffer);
    core.put(&buffer, Some(row), -1)?;
    core.log_untimed(key, Some(row), Some(&headers()))
}

pub(crate) fn headers() -> Headers {
    let format = Headers::new();
    format.add(FORMAT.0, Some(FORMAT.1));
    format
}

fn with_topic(row: &[u8], topic: impl FnOnce(&str) -> Option<String>) -> Option<Vec<u8>> {
    let (value, mut row) = (BufferValue::parse(row)?, Vec::new());
    let mut context = value.origin.context();
    context.topic = topic(&context.topic)?.into();
    encode(&context, value.values, value.time, &mut row);
    Some(row)
}

pub(crate) fn without_intent(row: &[u8]) -> Option<Vec<u8>> {
    with_topic(row, |topic| topic.strip_suffix(INTENT).map(str::to_owned))
}

pub(crate) fn move_row(core: &Core, (from, to): (&[u8], &[u8]), entry: &Entry, intent: Option<&[u8]>) -> Result<()> {
    if let Some(intent) = intent.and_then(|row| with_topic(row, |topic| Some(format!("{topic}{INTENT}")))) {
        write(core, from, Some(&intent))?;
    }
    write(core, to, entry.value.as_deref())?;
    write(core, from, None)
}

pub(crate) fn merge<E: From<StateError>>(
    core: &Core,
    older: &[u8],
    newer: &[u8],
    merge: MergeValues<'_, E>,
) -> std::result::Result<Vec<u8>, E> {
    let (older, newer) = (parse(core, older)?, parse(core, newer)?);
    let both = |older: Option<&[u8]>, newer: Option<&[u8]>| match (older, newer) {
        (Some(older), Some(newer)) => merge(older, newer).map(Some),
        _ => Ok(newer.or(older).map(Vec::from)),
    };
    let prior = both(older.values.prior, newer.values.prior)?;
    let old = both(older.values.old, newer.values.old)?;
    let new = both(older.values.new, newer.values.new)?;
    let values = Values {
        prior: prior.as_deref(),
        old: old.as_deref(),
        new: new.as_deref(),
    };
    let mut row = Vec::new();
    encode(&newer.origin.context(), values, older.time.min(newer.time), &mut row);
    Ok(row)
}
