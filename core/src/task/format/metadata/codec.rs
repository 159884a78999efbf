//! Converts between [`OffsetMetadata`] and the *envelope*, the Kafka Streams format: a list of named `i64` entries.
//! Fields of variable size are *packed* into eight-byte *words*, with one entry for each word (`packed.rs`).

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};

use super::{
    CommittedMetadata, HeldCount, OffsetMetadata,
    envelope::{ENTRY_BYTES, HEAD_BYTES},
    names::{self, legacy},
    packed,
};
use crate::task::format::{HistoryPhase, Lineage, MovePhase, Pending, TableMarker, checkpoint::Checkpoint};

/// Optional content is stored only while the text stays within this length. All offsets of a commit are written as one
/// record batch, which brokers limit to 1 MiB.
pub(super) const TARGET_LENGTH: usize = 300;

impl OffsetMetadata {
    pub(crate) fn decode(text: &str) -> Self {
        Self::from_envelope(CommittedMetadata::decode(text))
    }

    pub(crate) fn from_envelope(envelope: CommittedMetadata) -> Self {
        let mut metadata = Self {
            partition_time: Some(envelope.partition_time).filter(|time| *time != -1),
            ..Self::default()
        };
        let mut words = BTreeMap::new();
        for (name, value) in envelope.processors {
            match names::word_index(&name) {
                Some(index) => words.extend([(index, value)]),
                None => metadata.read_entry(name, value),
            }
        }
        // If the packed fields are missing or invalid, the offset is treated like one that a tool has set.
        let _intact = packed::read(words.into_values(), &mut metadata);
        metadata
    }

    /// Returns the offset metadata `text` with its move phase set to `Drain`, which requests a move of rows. It edits
    /// the envelope, because a round trip through `OffsetMetadata` would lose the entries of earlier releases.
    pub(crate) fn request_move(text: &str, limit: i64) -> String {
        let mut envelope = CommittedMetadata::decode(text);
        let entries = &mut envelope.processors;
        entries.retain(|(name, _)| ![names::KEYS_CHECKED, names::MOVE_PHASE, names::MOVE_LIMIT].contains(&&**name));
        let request = [(names::MOVE_PHASE, MovePhase::Drain as i64), (names::MOVE_LIMIT, limit)];
        entries.extend(request.map(|(name, value)| (name.to_owned(), value)));
        entries.sort();
        envelope.encode()
    }

    fn read_entry(&mut self, name: String, value: i64) {
        match name.as_str() {
            names::SIGNATURE | legacy::SIGNATURE => self.signature = Some(value),
            names::TABLE_MARKER => {
                self.table = Some(TableMarker {
                    in_source: value & 1 != 0,
                    switched: value & 2 != 0,
                });
            }
            names::KEYS_CHECKED => self.keys_checked = true,
            names::BY_INPUT => self.by_input = true,
            names::MOVE_PHASE => self.move_phase = MovePhase::ALL.into_iter().find(|phase| *phase as i64 == value),
            names::HISTORY_PHASE => {
                self.history_phase = HistoryPhase::ALL.into_iter().find(|phase| *phase as i64 == value)
            }
            names::MOVE_LIMIT => self.move_limit = Some(value),
            names::MAX_FETCHED_MS => self.max_fetched_ms = Some(value),
            names::LAST_STAMP_MS => self.last_stamp_ms = Some(value),
            names::AHEAD => self.ahead = Some(value),
            names::QUIET => self.quiet = Some(value),
            names::HELD_COUNT => {
                self.work.held = Some(HeldCount {
                    records: value.cast_unsigned() >> 16,
                    subtopology: value as u16,
                });
            }
            names::PENDING => {
                self.work.pending = u32::try_from(value >> 1).ok().map(|open_stage| Pending {
                    is_due: value & 1 == 1,
                    open_stage,
                });
            }
            names::NEXT_DUE => self.work.next_due = Some(value),
            names::REWOUND => self.work.rewound = Some(value),
            names::STREAM_TIME => self.operators.clocks.stream_time = Some(value),
            _ => self.read_dynamic_entry(name, value),
        }
    }

    /// Reads an entry whose name is not a constant.
    fn read_dynamic_entry(&mut self, name: String, value: i64) {
        let bytes = |text| STANDARD_NO_PAD.decode(text).unwrap_or_default();
        if let Some(part) = names::clock_part(&name) {
            self.operators.clocks.parts.insert(part, value);
        } else if let Some((_, field)) = self.version.fields().into_iter().find(|(known, _)| *known == name) {
            *field = value;
        } else if let Some(Ok(first @ 0..)) = name.strip_prefix(names::FAILED_PREFIX).map(str::parse::<i64>) {
            self.failed_offsets.insert(first, value.clamp(0, i64::MAX - first));
        } else if let Some(text) = name.strip_prefix(names::CHECKPOINT_PREFIX) {
            self.checkpoint = self.checkpoint.or(Checkpoint::from_bytes(&bytes(text), value));
        } else if let Some(text) = name.strip_prefix(legacy::LINEAGE) {
            let leader_epoch = i32::try_from(value).ok().filter(|epoch| *epoch >= 0);
            let lineage = Lineage::from_bytes(&bytes(text)).map(|lineage| Lineage {
                leader_epoch,
                ..lineage
            });
            self.legacy.lineages.extend(lineage);
        } else if let Some(store) = name.strip_prefix(legacy::LOGGED) {
            let hashes = &mut self.legacy.logged.hashes;
            match store.strip_prefix('*').map(bytes) {
                Some(bytes) => hashes.extend(bytes.as_chunks().0.iter().copied().map(u32::from_be_bytes)),
                None => hashes.extend([Lineage::hash(store)]),
            }
        } else {
            self.operators.named.push((name, value));
        }
    }

    pub(crate) fn encode(&self) -> String {
        self.to_envelope().encode()
    }

    pub(crate) fn encode_as(&self, is_compact: bool) -> String {
        self.to_envelope().encode_as(is_compact)
    }

    fn to_envelope(&self) -> CommittedMetadata {
        let mut entries = self.entries();
        // Always reserve room for the signature, the number that identifies a commit. It is added after encoding.
        let lengths = entries.iter().map(|(name, _)| name.len());
        let used_bytes: usize = lengths
            .chain([names::SIGNATURE.len()])
            .map(|name| ENTRY_BYTES + name)
            .sum();
        let mut free_bytes = (TARGET_LENGTH / 4 * 3).saturating_sub(HEAD_BYTES + used_bytes);
        let mut word_count = 0;
        while let Some(remaining_bytes) = free_bytes.checked_sub(ENTRY_BYTES + names::word_length(word_count)) {
            (free_bytes, word_count) = (remaining_bytes, word_count + 1);
        }
        entries.extend((0..).map(names::word).zip(packed::write(self, word_count)));
        entries.extend(self.signature.map(|value| (names::SIGNATURE.to_owned(), value)));
        entries.sort();
        CommittedMetadata {
            partition_time: self.partition_time.unwrap_or(-1),
            processors: entries,
        }
    }

    /// Returns the entries that are not packed, apart from the signature.
    fn entries(&self) -> Vec<(String, i64)> {
        let (work, operators) = (&self.work, &self.operators);
        let table = |table: TableMarker| i64::from(table.in_source) | (i64::from(table.switched) << 1);
        let held = |held: HeldCount| (held.records << 16).cast_signed() | i64::from(held.subtopology);
        let pending = |pending: Pending| (i64::from(pending.open_stage) << 1) | i64::from(pending.is_due);
        let fixed = [
            (names::TABLE_MARKER, self.table.map(table)),
            (names::KEYS_CHECKED, self.keys_checked.then_some(1)),
            (names::BY_INPUT, self.by_input.then_some(1)),
            (names::MOVE_PHASE, self.move_phase.map(|phase| phase as i64)),
            (names::MOVE_LIMIT, self.move_limit),
            (names::HISTORY_PHASE, self.history_phase.map(|phase| phase as i64)),
            (names::MAX_FETCHED_MS, self.max_fetched_ms),
            (names::LAST_STAMP_MS, self.last_stamp_ms),
            (names::AHEAD, self.ahead),
            (names::QUIET, self.quiet),
            (names::HELD_COUNT, work.held.map(held)),
            (names::PENDING, work.pending.map(pending)),
            (names::NEXT_DUE, work.next_due),
            (names::REWOUND, work.rewound),
            (names::STREAM_TIME, operators.clocks.stream_time),
        ];
        let mut version = self.version;
        let version = version
            .fields()
            .map(|(name, value)| (name, Some(*value).filter(|value| *value != 0)));
        let fixed = fixed
            .into_iter()
            .chain(version)
            .filter_map(|(name, value)| Some((name.to_owned(), value?)));
        let failed = self.failed_offsets.iter();
        let fixed = fixed.chain(failed.map(|(first, length)| (format!("{}{first}", names::FAILED_PREFIX), *length)));
        let clocks = operators.clocks.parts.iter();
        let checkpoint = self.checkpoint.map(|checkpoint| {
            let text = STANDARD_NO_PAD.encode(checkpoint.to_bytes());
            (format!("{}{text}", names::CHECKPOINT_PREFIX), checkpoint.read_offset)
        });
        let mut entries = Vec::with_capacity(TARGET_LENGTH / ENTRY_BYTES);
        entries.extend(fixed);
        entries.extend(clocks.map(|(&(part, hash), value)| (names::hashed(part as u8, hash), *value)));
        entries.extend(checkpoint);
        entries.extend_from_slice(&operators.named);
        entries
    }
}
