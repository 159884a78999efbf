//! The partitioners and clocks of the producers of an exact plan. The simulator itself adds aborted transactions.
//!
//! A record's value determines its producer, so removing other records from a failing plan does not change it.

use std::time::Duration;

use millstream::prelude::*;
use millstream::testing::Simulator;

use super::super::super::scenarios::{SeedRng, pick};
use super::super::plan::{Calls, GLOBAL_LEAD_MS, GLOBAL_VERSIONS, Input, Op, Plan, partition, source_topic};

const HOUR_MS: i64 = 3_600_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum KeyHash {
    #[default]
    Murmur2,
    Crc32,
    Both,
}

/// The producers of one source topic.
#[derive(Clone, Copy, Debug, Default)]
pub(in super::super) struct Producers {
    partitioner: KeyHash,
    /// The error of the clock for a third of the records. They stay valid.
    skew_ms: i64,
    /// If not zero, some records are preceded by a copy that is this much later, and must have no effect.
    future_ms: i64,
    /// Whether the topic is read with `Consumed::repartition`.
    pub(in super::super) is_repartitioned: bool,
}

impl Producers {
    pub(super) fn draw(draw: &mut SeedRng) -> Self {
        use KeyHash::{Both, Crc32, Murmur2};
        Self {
            partitioner: pick(draw, &[Murmur2, Murmur2, Murmur2, Murmur2, Crc32, Both]),
            skew_ms: pick(draw, &[0, 0, 0, 0, 0, -100, -10, 30]),
            // The input is two hours old, and a fault can move the clock of an instance forward by one hour.
            future_ms: HOUR_MS * pick(draw, &[0, 0, 0, 0, 4, 100_000]),
            is_repartitioned: false,
        }
    }

    pub(super) fn misplaces(self) -> bool {
        self.partitioner != KeyHash::Murmur2 && !self.is_repartitioned
    }

    pub(super) fn faults(self) -> impl Iterator<Item = &'static str> {
        let faults = [
            (self.partitioner == KeyHash::Crc32, "CRC32"),
            (self.partitioner == KeyHash::Both, "both partitioners"),
            (self.skew_ms != 0, "skewed clock"),
            (self.future_ms != 0, "records from the future"),
        ];
        faults.into_iter().filter_map(|(applies, name)| applies.then_some(name))
    }
}

impl Plan {
    pub(in super::super) fn producers(&self, source: usize) -> Producers {
        let of_source = |exact: &super::Exact| exact.producers.get(self.sources().position(|n| n == source)?).copied();
        self.exact.as_ref().and_then(of_source).unwrap_or_default()
    }

    /// Returns the partition to which the record's producer writes it.
    pub(in super::super) fn source_partition(&self, record: &Input) -> i32 {
        let count = self.partitions_of(record.source);
        match (self.producers(record.source).partitioner, record.value % 2) {
            (KeyHash::Murmur2, _) | (KeyHash::Both, 0) => partition(record.key, count),
            _ => (crc32(&record.key.to_be_bytes()) % count.unsigned_abs()).cast_signed(),
        }
    }

    /// Returns the only source of node `n`, if it has keys in two partitions and passes no store or repartition topic.
    /// Such a source may use any partitioner, so `docs/exact.md` defines no order for those keys.
    pub(in super::super) fn source_with_split_keys(&self, n: usize) -> Option<usize> {
        let (node, producers) = (&self.nodes[n], self.producers(n));
        let of_input = |side: usize| self.source_with_split_keys(node.inputs[side]);
        match node.op {
            Op::Source { partitions: 2.. } if producers.partitioner == KeyHash::Both && !producers.is_repartitioned => {
                Some(n)
            }
            Op::Filter { .. } | Op::FlatMap | Op::Tap(_) | Op::GlobalJoin { .. } | Op::Punctuate { .. } => of_input(0),
            Op::Async { calls, .. } if calls != Calls::Stateful => of_input(0),
            Op::Merge => of_input(0).filter(|source| of_input(1) == Some(*source)),
            _ => None,
        }
    }

    /// Returns how far ahead the copy that precedes the record is, if it has one.
    pub(in super::super) fn future_copy_ms(&self, record: &Input) -> Option<i64> {
        Some(self.producers(record.source).future_ms)
            .filter(|ms| *ms != 0 && record.value % 7 == 1 && !record.is_snapshot())
    }

    /// Follows the advice of the error reply to a misplaced request. Start-up does not reject a few of those.
    pub(in super::super) fn repartition_misplaced_streams(&mut self) {
        let are_streams = Vec::from_iter(self.sources().map(|n| matches!(self.nodes[n].op, Op::Source { .. })));
        let all = self.exact.iter_mut().flat_map(|exact| &mut exact.producers);
        for (producers, is_stream) in all.zip(are_streams) {
            producers.is_repartitioned |= is_stream && producers.partitioner != KeyHash::Murmur2;
        }
    }

    pub(in super::super) fn with_exact_options(
        &self,
        source: usize,
        mut topic: Consumed<i64, i64>,
    ) -> Consumed<i64, i64> {
        let producers = self.producers(source);
        if producers.future_ms != 0 && self.exact.iter().all(|exact| !exact.has_default_handler) {
            topic = topic.on_error(LogAndContinue);
        }
        if producers.is_repartitioned {
            topic.repartition()
        } else {
            topic
        }
    }
}

/// The hash of librdkafka's default partitioner.
fn crc32(bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0xedb8_8320);
    !bytes
        .iter()
        .fold(u32::MAX, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}

pub(in super::super) fn skew_timestamps(plan: &mut Plan) {
    let mut input = std::mem::take(&mut plan.input);
    for record in input.iter_mut().filter(|record| record.value / 10 % 3 == 0) {
        record.time += plan.producers(record.source).skew_ms;
    }
    plan.input = input;
}

/// Schedules one input record, and its copy from the future if it has one.
pub(in super::super) fn feed(
    mut simulator: Simulator,
    plan: &Plan,
    record: &Input,
    (origin, written_at): (i64, Duration),
) -> Simulator {
    let (node, topic) = (&plan.nodes[record.source], source_topic(record.source));
    let value = match node.op {
        Op::SourceTable { .. } => node.algebra.row(record.key, record.value),
        _ => Some(record.value),
    };
    for ahead_ms in plan.future_copy_ms(record).into_iter().chain([0]) {
        let timed = [(record.key, value, origin + plan.kafka_time(record) + ahead_ms)];
        simulator = simulator
            .timed_records(&topic, I64Serde, OptionSerde::new(I64Serde), timed)
            .in_partition(plan.source_partition(record))
            .written_at(written_at);
    }
    simulator
}

pub(in super::super) fn fill_global_tables(mut simulator: Simulator, plan: &Plan, origin: i64) -> Simulator {
    let joins = (0..plan.nodes.len()).filter(|n| matches!(plan.nodes[*n].op, Op::GlobalJoin { .. }));
    for topic in joins.map(source_topic) {
        for (row, time) in (1_i64..).zip(GLOBAL_VERSIONS) {
            let version = [(0_i64, row, origin + time - GLOBAL_LEAD_MS)];
            simulator = (simulator.timed_records(&topic, I64Serde, I64Serde, version)).written_at(Duration::ZERO);
        }
        // A disk fault in a global store stops the instance.
        simulator = (simulator.topic(topic, 1)).restart_after(|error| error.to_string().contains("global"));
    }
    simulator
}

#[cfg(test)]
mod tests {
    #[test]
    fn crc32_has_the_standard_check_value() {
        assert_eq!(super::crc32(b"123456789"), 0xcbf4_3926);
    }
}
