//! Groups the results that belong together, in bounded memory: a temporary file is split by hash until each part fits.
use std::{
    collections::BTreeMap,
    fs::File,
    hash::{BuildHasher, RandomState},
    io::{self, BufReader, BufWriter, Read, Seek, Write},
};

use millstream::{
    dsl::engine::RawRecord,
    internal::dsl::request_headers::{CORRELATION_ID, ERROR, NO_RESULT},
    state::Headers,
};

use crate::failure::{Exit, Failure, Result};

pub(super) const LIVE: usize = 0;
pub(super) const FOLLOWER: usize = 1;
pub(super) const SCHEMA_HEADER: &str = "__value_schema_id";

const MEMORY_BYTES: usize = if cfg!(test) { 64 << 10 } else { 64 << 20 };
/// An estimate of the memory that a grouped item needs besides its bytes.
const ITEM_BYTES: usize = 640;
const PARTS: u64 = 16;

/// The results of each side with one identity, in the order of writing.
pub(super) type Group = [Vec<Item>; 2];

/// One result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Item {
    side: usize,
    pub(super) is_tail: bool,
    pub(super) is_reply: bool,
    /// Whether it is the reply to a rejected request, which may not be in the journal.
    pub(super) is_rejection: bool,
    pub(super) timestamp: i64,
    /// For a reply, its correlation ID.
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) error: Option<Vec<u8>>,
    pub(super) schema: Option<Vec<u8>>,
}

impl Item {
    pub(super) fn new(record: &RawRecord<'_>, side: usize, is_tail: bool) -> Self {
        let headers = Headers::new();
        record.headers.read_into(&headers);
        let header = |name: &str| {
            headers
                .last(name)
                .and_then(|header| header.value)
                .map(|value| value.to_vec())
        };
        let correlation = header(CORRELATION_ID).filter(|_| record.key.is_none());
        let error = header(ERROR).filter(|_| correlation.is_some());
        Self {
            side,
            is_tail,
            is_reply: correlation.is_some(),
            is_rejection: error.is_some() && headers.last(NO_RESULT).is_none(),
            timestamp: record.timestamp,
            key: record.key.map(<[u8]>::to_vec).or(correlation),
            value: record.value.map(<[u8]>::to_vec),
            error,
            schema: header(SCHEMA_HEADER),
        }
    }

    fn identity(&self, is_table: bool) -> Identity {
        (
            (!is_table && !self.is_reply).then_some(self.timestamp),
            self.key.clone(),
        )
    }

    /// Returns the number of bytes in its fields.
    fn write(&self, out: &mut impl Write) -> io::Result<usize> {
        out.write_all(&[self.side == FOLLOWER, self.is_tail, self.is_reply, self.is_rejection].map(u8::from))?;
        out.write_all(&self.timestamp.to_ne_bytes())?;
        let fields = [&self.key, &self.value, &self.error, &self.schema];
        for field in fields {
            out.write_all(&field.as_ref().map_or(-1, |bytes| bytes.len() as i32).to_ne_bytes())?;
            out.write_all(field.as_deref().unwrap_or_default())?;
        }
        Ok(fields.into_iter().flatten().map(Vec::len).sum())
    }

    fn read(input: &mut impl Read) -> io::Result<Self> {
        let flags: [u8; 4] = read_array(input)?;
        Ok(Self {
            side: flags[0].into(),
            is_tail: flags[1] != 0,
            is_reply: flags[2] != 0,
            is_rejection: flags[3] != 0,
            timestamp: i64::from_ne_bytes(read_array(input)?),
            key: read_field(input)?,
            value: read_field(input)?,
            error: read_field(input)?,
            schema: read_field(input)?,
        })
    }
}

type Identity = (Option<i64>, Option<Vec<u8>>);

fn read_array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn read_field(input: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let Ok(length) = usize::try_from(i32::from_ne_bytes(read_array(input)?)) else {
        return Ok(None);
    };
    let mut bytes = vec![0_u8; length];
    input.read_exact(&mut bytes)?;
    Ok(Some(bytes))
}

fn failed(error: io::Error) -> Failure {
    let message =
        format!("a temporary file cannot be used: {error}; set TMPDIR to a directory with room for the results");
    Failure::new(Exit::Failed, message)
}

pub(super) struct Spool {
    file: BufWriter<File>,
    count: usize,
    bytes: usize,
    /// Whether a split has not made it smaller, so that it has hardly more than one identity.
    is_indivisible: bool,
}

impl Spool {
    pub(super) fn new() -> Result<Self> {
        let file = BufWriter::new(tempfile::tempfile().map_err(failed)?);
        Ok(Self {
            file,
            count: 0,
            bytes: 0,
            is_indivisible: false,
        })
    }

    pub(super) fn push(&mut self, item: &Item) -> Result {
        self.bytes += ITEM_BYTES + item.write(&mut self.file).map_err(failed)?;
        self.count += 1;
        Ok(())
    }

    /// Visits each group. That of a table has only the last item of each side before the tail, and the tail.
    pub(super) fn groups(self, is_table: bool, visit: &mut dyn FnMut(Group) -> Result) -> Result {
        let mut file = BufReader::new(self.file.into_inner().map_err(|error| failed(error.into_error()))?);
        file.rewind().map_err(failed)?;
        let items = (0..self.count).map(move |_| Item::read(&mut file).map_err(failed));
        if self.bytes > MEMORY_BYTES && !self.is_indivisible {
            let mut parts = (0..PARTS).map(|_| Self::new()).collect::<Result<Vec<_>>>()?;
            let hasher = RandomState::new();
            for item in items {
                let item = item?;
                parts[(hasher.hash_one(item.identity(is_table)) % PARTS) as usize].push(&item)?;
            }
            for mut part in parts {
                part.is_indivisible = part.count == self.count;
                part.groups(is_table, visit)?;
            }
            return Ok(());
        }
        let mut groups = BTreeMap::<Identity, Group>::new();
        for item in items {
            let item = item?;
            let side = &mut groups.entry(item.identity(is_table)).or_default()[item.side];
            if is_table && !item.is_tail {
                side.clear();
            }
            side.push(item);
        }
        groups.into_values().try_for_each(visit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splitting_keeps_groups_whole_and_in_order_even_with_a_hot_key() {
        let item = |n: usize| Item {
            side: n % 2,
            key: (n < 2_000).then(|| (n % 1_000 / 2).to_string().into_bytes()),
            value: Some(n.to_string().into_bytes()),
            ..Item::default()
        };
        let items = Vec::from_iter((0..3_000).map(item));
        for is_table in [false, true] {
            let (mut spool, mut count) = (Spool::new().unwrap(), 0);
            items.iter().for_each(|item| spool.push(item).unwrap());
            let mut check = |group: Group| -> Result {
                for (side, found) in group.iter().enumerate() {
                    let all = items
                        .iter()
                        .filter(|item| item.side == side && item.key == group[LIVE][0].key);
                    let all = Vec::from_iter(all.cloned());
                    let first = if is_table { all.len() - 1 } else { 0 };
                    assert_eq!(found[..], all[first..]);
                }
                count += 1;
                Ok(())
            };
            spool.groups(is_table, &mut check).unwrap();
            assert_eq!(count, 501);
        }
    }
}
