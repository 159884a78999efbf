//! The Kafka Streams format of offset metadata, or envelope: the partition time and a list of named numbers.
//!
//! It is base64 of `2 ++ partition time(8) ++ [count(4) {key length(4) key value(8)}]`. Version 1 ends after the time. As
//! in Kafka Streams, any other text decodes as empty metadata.

use base64::{Engine, engine::general_purpose::STANDARD};

use super::{compact, dense, names, take};

const LATEST_VERSION: u8 = 2;
/// Millstream's own version, with [`compact`] entries. Its base64 text starts with `T`.
const COMPACT_VERSION: u8 = b'M';
/// Like `COMPACT_VERSION`, with [`dense`] entries. Its text starts with `T` too.
const DENSE_VERSION: u8 = b'N';
/// The broker's default `offset.metadata.max.bytes`.
pub(super) const MAX_METADATA_BYTES: usize = 4096;
/// The number of bytes before the first entry.
pub(super) const HEAD_BYTES: usize = 13;
pub(super) const ENTRY_BYTES: usize = 12;

/// The decoded metadata of a committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedMetadata {
    /// The highest timestamp seen on the partition, or -1.
    pub partition_time: i64,
    /// Named values, sorted by name.
    pub processors: Vec<(String, i64)>,
}

impl Default for CommittedMetadata {
    fn default() -> Self {
        Self {
            partition_time: -1,
            processors: Vec::new(),
        }
    }
}

impl CommittedMetadata {
    /// Encodes the metadata in the form of Kafka Streams. If the text would exceed the broker's limit, processor names are
    /// replaced by hashes. If that is not enough, Kafka Streams could not commit it either, so a shorter form is used.
    pub fn encode(&self) -> String {
        self.encode_fitting(write).unwrap_or_else(|| self.encode_compact())
    }

    /// Writes the entries with their full or their hashed names. Returns `None` if both exceed the broker's limit.
    fn encode_fitting(&self, write: fn(i64, &[(String, i64)]) -> String) -> Option<String> {
        let if_fits = |text: String| (text.len() <= MAX_METADATA_BYTES).then_some(text);
        if_fits(write(self.partition_time, &self.processors))
            .or_else(|| if_fits(write(self.partition_time, &self.renamed(names::shortened))))
    }

    fn renamed(&self, rename: fn(&str) -> String) -> Vec<(String, i64)> {
        let mut entries = Vec::from_iter(self.processors.iter().map(|(name, value)| (rename(name), *value)));
        entries.sort();
        entries
    }

    /// Returns the length of the shortest form of metadata with this many clocks and emit positions, once they all have values.
    pub fn expected_length(entries: usize) -> usize {
        (HEAD_BYTES + entries * dense::ENTRY_BYTES).div_ceil(3) * 4
    }

    pub(super) fn is_compact(text: &str) -> bool {
        text.starts_with('T')
    }

    pub(super) fn encode_as(&self, is_compact: bool) -> String {
        if is_compact {
            self.encode_compact()
        } else {
            self.encode()
        }
    }

    pub(super) fn encode_compact(&self) -> String {
        let compact = |time, entries: &[(String, i64)]| write_as(COMPACT_VERSION, compact::write, time, entries);
        self.encode_fitting(compact).unwrap_or_else(|| self.encode_dense())
    }

    pub(super) fn encode_dense(&self) -> String {
        write_as(
            DENSE_VERSION,
            dense::write,
            self.partition_time,
            &self.renamed(names::shortest),
        )
    }

    /// Returns a processor's value, stored under either its name or a hash of it.
    pub fn value_of(processors: &[(String, i64)], name: &str) -> Option<i64> {
        let names = names::stored_as(name);
        let stored = processors.iter().filter(|(name, _)| names.contains(name));
        stored.map(|(_, value)| *value).max()
    }

    /// Returns `text` with its commit signature replaced.
    pub fn signed(text: &str, signature: i64) -> String {
        let mut metadata = Self::decode(text);
        metadata.processors.retain(|(name, _)| name != names::SIGNATURE);
        metadata.processors.push((names::SIGNATURE.into(), signature));
        metadata.processors.sort();
        metadata.encode_as(Self::is_compact(text))
    }

    pub fn decode(text: &str) -> Self {
        STANDARD.decode(text).ok().and_then(|b| parse(&b)).unwrap_or_default()
    }
}

type WriteEntries = fn(i64, &[(String, i64)], &mut Vec<u8>);

fn write_as(version: u8, write_entries: WriteEntries, partition_time: i64, entries: &[(String, i64)]) -> String {
    let mut bytes = [&[version][..], &partition_time.to_be_bytes()].concat();
    write_entries(partition_time, entries, &mut bytes);
    STANDARD.encode(bytes)
}

fn write(partition_time: i64, processors: &[(String, i64)]) -> String {
    let entry_bytes: usize = processors.iter().map(|(name, _)| ENTRY_BYTES + name.len()).sum();
    let mut bytes = Vec::with_capacity(HEAD_BYTES + entry_bytes);
    bytes.push(LATEST_VERSION);
    bytes.extend(partition_time.to_be_bytes());
    // The broker's size limit keeps lengths far below `i32::MAX`.
    if let (false, Ok(count)) = (processors.is_empty(), i32::try_from(processors.len())) {
        bytes.extend(count.to_be_bytes());
        for (key, value) in processors {
            bytes.extend((key.len() as i32).to_be_bytes());
            bytes.extend(key.as_bytes());
            bytes.extend(value.to_be_bytes());
        }
    }
    STANDARD.encode(bytes)
}

fn parse(bytes: &[u8]) -> Option<CommittedMetadata> {
    let (version, mut rest) = bytes.split_first()?;
    let partition_time = i64::from_be_bytes(take(&mut rest)?);
    let mut processors = Vec::new();
    match version {
        1 => {}
        &COMPACT_VERSION => processors = compact::read(partition_time, &mut rest)?,
        &DENSE_VERSION => processors = dense::read(partition_time, &mut rest)?,
        &LATEST_VERSION if rest.is_empty() => {}
        &LATEST_VERSION => {
            let count = i32::from_be_bytes(take(&mut rest)?);
            for _ in 0..count {
                let length = usize::try_from(i32::from_be_bytes(take(&mut rest)?)).ok()?;
                let key = String::from_utf8(rest.split_off(..length)?.to_vec()).ok()?;
                processors.push((key, i64::from_be_bytes(take(&mut rest)?)));
            }
        }
        _ => return None,
    }
    processors.sort();
    Some(CommittedMetadata {
        partition_time,
        processors,
    })
}

#[cfg(test)]
mod tests {
    use super::{
        names::{RESERVED_PREFIX, SIGNATURE},
        *,
    };
    use crate::dsl::internal::fnv::hash64;

    #[test]
    fn partition_time_encoding_matches_kafka_streams() {
        let m = CommittedMetadata {
            partition_time: 5,
            processors: vec![],
        };
        assert_eq!(m.encode(), "AgAAAAAAAAAF");
        assert_eq!(CommittedMetadata::decode("AgAAAAAAAAAF"), m);
    }

    #[test]
    fn processor_values_round_trip() {
        let m = CommittedMetadata {
            partition_time: i64::MAX,
            processors: vec![("a".into(), -1), ("store".into(), 77)],
        };
        assert_eq!(CommittedMetadata::decode(&m.encode()), m);
    }

    #[test]
    fn signing_replaces_only_the_previous_signature() {
        let signed = CommittedMetadata::signed("AgAAAAAAAAAF", 7);
        let re_signed = CommittedMetadata::signed(&signed, -8);
        let found = CommittedMetadata::decode(&re_signed);
        assert_eq!(
            (found.partition_time, found.processors),
            (5, vec![(SIGNATURE.into(), -8)])
        );
    }

    #[test]
    fn long_processor_names_fit_the_limit() {
        let name = |n: i64| format!("{}-{n}", "a-name-that-somebody-took-a-lot-of-care-to-find".repeat(2));
        let mut processors: Vec<(String, i64)> = (0..60).map(|n| (name(n), n)).collect();
        processors.push((format!("{RESERVED_PREFIX}commit"), 7));
        let text = CommittedMetadata {
            partition_time: 3,
            processors,
        }
        .encode();
        assert!(text.len() <= MAX_METADATA_BYTES, "{}", text.len());
        let read = CommittedMetadata::decode(&text);
        assert_eq!(read.partition_time, 3);
        for n in 0..60 {
            assert_eq!(CommittedMetadata::value_of(&read.processors, &name(n)), Some(n));
        }
        assert_eq!(CommittedMetadata::value_of(&read.processors, "another"), None);
        assert!(read.processors.contains(&(format!("{RESERVED_PREFIX}commit"), 7)));
    }

    #[test]
    fn name_hashes_are_stable() {
        assert_eq!(hash64(""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(hash64("foobar"), 0x8594_4171_f739_67e8);
    }

    #[test]
    fn version_one_is_decoded() {
        assert_eq!(
            CommittedMetadata::decode(&STANDARD.encode([1, 0, 0, 0, 0, 0, 0, 0, 9])).partition_time,
            9
        );
    }

    #[test]
    fn invalid_metadata_decodes_as_empty() {
        let full_text = CommittedMetadata {
            partition_time: 3,
            processors: vec![("k".into(), 1)],
        }
        .encode();
        let bytes = STANDARD.decode(&full_text).unwrap();
        for length in (0..bytes.len()).filter(|n| *n != 9) {
            assert_eq!(
                CommittedMetadata::decode(&STANDARD.encode(&bytes[..length])),
                CommittedMetadata::default(),
                "{length}"
            );
        }
        for text in ["", "!", "AwAAAAAAAAAF", "hello"] {
            assert_eq!(CommittedMetadata::decode(text), CommittedMetadata::default(), "{text}");
        }
        // A count that exceeds the remaining input must not cause an allocation.
        let mut huge_count = vec![2; 9];
        huge_count.extend([0x7f, 0xff, 0xff, 0xff]);
        assert_eq!(
            CommittedMetadata::decode(&STANDARD.encode(huge_count)),
            CommittedMetadata::default()
        );
    }
}
