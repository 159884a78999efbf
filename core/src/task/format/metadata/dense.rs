//! The encoding of the named entries in offset metadata that is used if the [compact](super::compact) one is too long,
//! as in a task with hundreds of windowed aggregations.
//!
//! Most such entries are named by a letter and the hash of an operator, and most operators have nearly the same values.
//! So the entries of one hash form a *row*, and the rows with the same letters form a *table*:
//!
//! `tables {letters letter(1)* rows hash(4)* column*} compact entries`
//!
//! Counts and differences are zigzag varints. The rows are sorted by their values. A column has one value for each row, as
//! runs `count difference`, in which each value differs that much from the previous one. The first follows the partition time.

use std::collections::BTreeMap;

use super::{
    compact, names,
    packed::{read_varint, write_varint},
    take,
};

const HASH_BYTES: usize = 4;
/// What a clock or an emit position takes, with its share of the changelog position of its store.
pub(super) const ENTRY_BYTES: usize = HASH_BYTES + 2;
/// The most letters of a table. The limit keeps a short text from decoding into millions of entries.
const MAX_LETTERS: usize = 32;

pub(super) fn write(partition_time: i64, entries: &[(String, i64)], bytes: &mut Vec<u8>) {
    let (mut rows, mut others) = (BTreeMap::<u32, (Vec<u8>, Vec<i64>)>::new(), Vec::new());
    for (name, value) in entries {
        match names::letter_and_hash(name).map(|(letter, hash)| (letter, rows.entry(hash).or_default())) {
            Some((letter, (letters, values))) if letters.len() < MAX_LETTERS => {
                letters.push(letter);
                values.push(*value);
            }
            _ => others.push((name.clone(), *value)),
        }
    }
    let mut tables = BTreeMap::<Vec<u8>, Vec<(Vec<i64>, u32)>>::new();
    for (hash, (letters, values)) in rows {
        tables.entry(letters).or_default().push((values, hash));
    }
    write_varint(tables.len() as i64, bytes);
    for (letters, mut rows) in tables {
        rows.sort();
        write_varint(letters.len() as i64, bytes);
        bytes.extend(&letters);
        write_varint(rows.len() as i64, bytes);
        bytes.extend(rows.iter().flat_map(|(_, hash)| hash.to_be_bytes()));
        for column in 0..letters.len() {
            let mut previous = partition_time;
            let difference = |value: i64| value.wrapping_sub(std::mem::replace(&mut previous, value));
            let differences = Vec::from_iter(rows.iter().map(|(values, _)| values[column]).map(difference));
            for run in differences.chunk_by(i64::eq) {
                write_varint(run.len() as i64, bytes);
                write_varint(run[0], bytes);
            }
        }
    }
    compact::write(partition_time, &others, bytes);
}

pub(super) fn read(partition_time: i64, rest: &mut &[u8]) -> Option<Vec<(String, i64)>> {
    let read_count = |rest: &mut &[u8]| usize::try_from(read_varint(rest)?).ok();
    let mut entries = Vec::new();
    for _ in 0..read_count(rest)? {
        let count = read_count(rest).filter(|count| *count <= MAX_LETTERS)?;
        let letters = rest.split_off(..count)?;
        let hashes = (0..read_count(rest)?).map(|_| take::<HASH_BYTES>(rest).map(u32::from_be_bytes));
        let hashes = hashes.collect::<Option<Vec<u32>>>()?;
        for letter in letters {
            let (mut value, mut unread) = (partition_time, &hashes[..]);
            while !unread.is_empty() {
                let (run, difference) = (unread.split_off(..read_count(rest)?)?, read_varint(rest)?);
                for hash in run {
                    value = value.wrapping_add(difference);
                    entries.push((names::hashed(*letter, *hash), value));
                }
            }
        }
    }
    entries.extend(compact::read(partition_time, rest)?);
    Some(entries)
}
