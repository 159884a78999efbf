//! Identifies the records that a broker has rejected for their content, for example as too large.
//!
//! After a rejection, the input is reprocessed and produces the same records again. To recognize them then, the caller
//! needs a *fingerprint* (`RecordPrint`) of each record, which is computed from its key, value and timestamp.
use millstream_cluster::{
    TopicPartition,
    internal::{RecordPrint, RefusedRecord},
};

use crate::batch::{
    decode::{NULL, record},
    decompress_batch,
};

/// Returns the records that may have caused a batch to be rejected. `invalid_indexes` lists the records that the
/// broker reported as invalid. If the broker reported no index, every record of the batch is returned.
pub(super) fn rejected_records(
    batch: &[u8],
    limit: usize,
    invalid_indexes: &[i32],
    partition: &TopicPartition,
    message: &str,
) -> Vec<RefusedRecord> {
    let fingerprints = fingerprints(batch, limit).unwrap_or_default();
    let is_single = fingerprints.len() == 1;
    let is_suspect = |at: &i32| invalid_indexes.is_empty() || invalid_indexes.contains(at);
    let records = (0..).zip(fingerprints).filter(|(at, _)| is_single || is_suspect(at));
    let records = records.map(|(_, fingerprint)| {
        let record = RefusedRecord::new(partition.clone(), fingerprint, message);
        if is_single || !invalid_indexes.is_empty() {
            record
        } else {
            record.in_a_batch()
        }
    });
    records.collect()
}

fn fingerprints(batch: &[u8], limit: usize) -> Option<Vec<RecordPrint>> {
    let (header, records) = decompress_batch(batch, limit)?;
    let (mut fingerprints, mut at) = (Vec::new(), 0);
    while at < records.len() {
        let (parsed, next) = record(&records, at)?;
        let part = |(at, length): (u32, u32)| match length {
            NULL => None,
            length => records.get(at as usize..)?.get(..length as usize),
        };
        let timestamp = header.base_timestamp.wrapping_add(parsed.timestamp_delta);
        fingerprints.push(RecordPrint::of(part(parsed.key), part(parsed.value), Some(timestamp)));
        at = next;
    }
    Some(fingerprints)
}

#[cfg(test)]
mod tests {
    use millstream_cluster::{TopicPartition, internal::RecordPrint};

    use super::rejected_records;
    use crate::batch::{
        compression::{Codec, Compressor},
        encode::Builder,
    };

    type Record<'a> = (i64, Option<&'a [u8]>, Option<&'a [u8]>);

    /// Returns the index of each suspected record, and whether it is certainly the cause.
    fn suspects(records: &[Record<'_>], invalid_indexes: &[i32]) -> Vec<(usize, bool)> {
        let mut builder = Builder::new(Vec::new());
        for (timestamp, key, value) in records {
            builder.push(*timestamp, *key, *value, None);
        }
        let batch = builder.seal(&mut Compressor::new(Codec::Lz4, None), &mut Vec::new());
        let partition = TopicPartition::new("t", 0);
        let found = rejected_records(&batch.bytes, 1 << 20, invalid_indexes, &partition, "why");
        let index_of = |print| {
            let is_it = |(timestamp, key, value): &Record<'_>| RecordPrint::of(*key, *value, Some(*timestamp)) == print;
            records.iter().position(is_it).unwrap()
        };
        found
            .into_iter()
            .map(|record| (index_of(record.print), record.certain))
            .collect()
    }

    #[test]
    fn whole_batch_is_suspected_unless_the_broker_reports_the_invalid_records() {
        let records: [Record<'_>; 3] = [
            (5, Some(b"a"), Some(b"value value value value value value")),
            (3, None, Some(b"value value value value value value")),
            (9, Some(b"c"), None),
        ];
        assert_eq!(suspects(&records, &[1]), [(1, true)]);
        assert_eq!(suspects(&records, &[]), [(0, false), (1, false), (2, false)]);
        assert_eq!(suspects(&records[..1], &[]), [(0, true)]);
    }
}
