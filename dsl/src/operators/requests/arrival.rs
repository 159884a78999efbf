//! What only the source knows about a request. It travels in a header, because a repartition topic may follow.
use millstream_state::Headers;
use serde_json::Value;

use super::headers::ARRIVAL;
use crate::{fnv, serde::framing::Reader};

#[derive(Clone, Copy)]
pub(super) struct Arrival {
    /// The Kafka timestamp.
    pub(super) time: i64,
    /// Whether the history of a warm start has counted the request.
    pub(super) is_in_history: bool,
    /// Whether it has missed its deadline. A retry still gets its reply.
    pub(super) is_overdue: bool,
    pub(super) digest: Option<u64>,
}

impl Arrival {
    pub(super) fn add_to(self, headers: &Headers) {
        let mut bytes = Vec::with_capacity(18);
        bytes.extend(self.time.to_be_bytes());
        bytes.extend([self.is_in_history, self.is_overdue].map(u8::from));
        bytes.extend(self.digest.into_iter().flat_map(u64::to_be_bytes));
        headers.add(ARRIVAL, Some(&bytes));
    }

    pub(super) fn take_from(headers: &Headers) -> Option<Self> {
        let bytes = headers.last(ARRIVAL)?.value?;
        headers.remove(ARRIVAL);
        let mut reader = Reader(&bytes);
        Some(Self {
            time: reader.long().ok()?,
            is_in_history: reader.array::<1>().ok()? != [0],
            is_overdue: reader.array::<1>().ok()? != [0],
            digest: reader.array().ok().map(u64::from_be_bytes),
        })
    }
}

/// Hashes the value of a request. A retry is serialized again, perhaps by another version of the caller, so in JSON the
/// order of fields, white space and null fields do not count.
pub(super) fn digest(value: Option<&[u8]>, is_json: bool) -> u64 {
    let Some(bytes) = value else { return 0 };
    match is_json.then(|| serde_json::from_slice::<Value>(bytes)) {
        Some(Ok(mut json)) => {
            normalize(&mut json);
            fnv::extend(fnv::EMPTY, serde_json::to_vec(&json).unwrap_or_default())
        }
        _ => fnv::extend(fnv::EMPTY, bytes.iter().copied()),
    }
}

fn normalize(json: &mut Value) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.sort_keys();
            fields.values_mut().for_each(normalize);
        }
        _ => {}
    }
}
