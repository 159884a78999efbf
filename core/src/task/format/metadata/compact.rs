//! A shorter encoding of the named entries in offset metadata. Topologies with ordered repartition use it. Kafka
//! Streams cannot read it.
//!
//! An entry is `tag(1) value name`. The top two bits of the tag select the encoding of the value, and the other six
//! select the encoding of the name.

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};

use super::{
    names,
    packed::{read_varint, write_varint},
    take,
};

/// The name is stored as a length and the text.
const TEXT: u8 = 0;
/// A name such as `#r0000002a` (see `names::hashed`) is stored as its letter and its four-byte hash.
const HASHED: u8 = 1;
/// The name contains an `order::Checkpoint` in base64. Each field of the checkpoint is stored as a tag and a value.
const CHECKPOINT: u8 = 2;
/// The first tag of a fixed name. The index in [`FIXED_NAMES`] is added to it.
const FIXED: u8 = 3;
/// The tag of the name `#0` (see `names::word`). The name `#n` has the tag `WORD + n`.
const WORD: u8 = 24;
const NAME_MASK: u8 = 0x3f;

/// The names that are stored as their index, so the order must never change.
const FIXED_NAMES: [&str; 12] = [
    names::SIGNATURE,
    names::TABLE_MARKER,
    names::KEYS_CHECKED,
    names::BY_INPUT,
    names::MAX_FETCHED_MS,
    names::LAST_STAMP_MS,
    names::HELD_COUNT,
    names::PENDING,
    names::HISTORY_PHASE,
    names::NEXT_DUE,
    names::REWOUND,
    names::STREAM_TIME,
];
const CHECKPOINT_FIELD_BYTES: [usize; 8] = [8, 8, 4, 8, 8, 8, 8, 8];

/// The bases of delta encoding: zero, the partition time and the previous value. A value is stored as a varint
/// relative to the nearest base, or in eight bytes if none is near.
struct DeltaBases([i64; 3]);

impl DeltaBases {
    const PLAIN: u8 = 3;

    fn write(&mut self, name: u8, value: i64, bytes: &mut Vec<u8>) {
        let distances = (0..).zip(self.0.map(|base| value.wrapping_sub(base)));
        let small_distances = distances.filter(|(_, distance)| distance.unsigned_abs() < 1 << 48);
        if let Some((form, distance)) = small_distances.min_by_key(|(_, distance)| distance.unsigned_abs()) {
            bytes.push((form << 6) | name);
            write_varint(distance, bytes);
        } else {
            bytes.push((Self::PLAIN << 6) | name);
            bytes.extend(value.to_be_bytes());
        }
        self.0[2] = value;
    }

    fn read(&mut self, rest: &mut &[u8]) -> Option<(u8, i64)> {
        let [tag] = take(rest)?;
        self.0[2] = match self.0.get(usize::from(tag >> 6)) {
            Some(base) => base.wrapping_add(read_varint(rest)?),
            None => i64::from_be_bytes(take(rest)?),
        };
        Some((tag & NAME_MASK, self.0[2]))
    }
}

pub(super) fn write(partition_time: i64, entries: &[(String, i64)], bytes: &mut Vec<u8>) {
    let mut bases = DeltaBases([0, partition_time, 0]);
    for (name, value) in entries {
        let fixed = (FIXED..).zip(FIXED_NAMES).find(|(_, fixed)| fixed == name);
        let word = || (WORD..=NAME_MASK).nth(names::word_index(name)?);
        if let Some(form) = fixed.map(|(form, _)| form).or_else(word) {
            bases.write(form, *value, bytes);
        } else if let Some((letter, hash)) = names::letter_and_hash(name) {
            bases.write(HASHED, *value, bytes);
            bytes.push(letter);
            bytes.extend(hash.to_be_bytes());
        } else if let Some(checkpoint) = checkpoint_in(name) {
            bases.write(CHECKPOINT, *value, bytes);
            let mut rest = checkpoint.into_iter().map(i64::from);
            for size in CHECKPOINT_FIELD_BYTES {
                let field = rest.by_ref().take(size).fold(0, |high, byte| (high << 8) | byte);
                bases.write(0, field, bytes);
            }
        } else {
            bases.write(TEXT, *value, bytes);
            write_varint(name.len() as i64, bytes);
            bytes.extend(name.as_bytes());
        }
    }
}

fn checkpoint_in(name: &str) -> Option<Vec<u8>> {
    let bytes = STANDARD_NO_PAD
        .decode(name.strip_prefix(names::CHECKPOINT_PREFIX)?)
        .ok()?;
    (bytes.len() == CHECKPOINT_FIELD_BYTES.iter().sum::<usize>()).then_some(bytes)
}

pub(super) fn read(partition_time: i64, rest: &mut &[u8]) -> Option<Vec<(String, i64)>> {
    let (mut bases, mut entries) = (DeltaBases([0, partition_time, 0]), Vec::new());
    while !rest.is_empty() {
        let (form, value) = bases.read(rest)?;
        let name = match form {
            TEXT => {
                let length = usize::try_from(read_varint(rest)?).ok()?;
                str::from_utf8(rest.split_off(..length)?).ok()?.to_owned()
            }
            HASHED => {
                let [letter, hash @ ..] = take::<5>(rest)?;
                names::hashed(letter, u32::from_be_bytes(hash))
            }
            CHECKPOINT => {
                let mut checkpoint = Vec::new();
                for size in CHECKPOINT_FIELD_BYTES {
                    checkpoint.extend_from_slice(&bases.read(rest)?.1.to_be_bytes()[8 - size..]);
                }
                names::CHECKPOINT_PREFIX.to_owned() + &STANDARD_NO_PAD.encode(checkpoint)
            }
            FIXED..WORD => (*FIXED_NAMES.get(usize::from(form - FIXED))?).to_owned(),
            WORD.. => names::word(usize::from(form - WORD)),
        };
        entries.push((name, value));
    }
    Some(entries)
}
