//! The topology, input and result comparison for moving every kind of store. A test on a real broker also uses them.
mod operators;

use std::collections::BTreeMap;

use millstream::{cluster::Cluster, partition_of, prelude::*};

pub(crate) const INPUTS: [&str; 3] = ["in", "other", "table"];
/// The rounds of input that are written before and after the move. Round `n` starts at second `10 * n` of event time.
pub(crate) const BEFORE: &[i64] = &[0, 1, 2, 3, 4];
pub(crate) const AFTER: &[i64] = &[5, 6, 7, 10];

pub(crate) fn topology(is_ordered: bool) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    if is_ordered {
        builder.event_time(EventTime::ordered().max_delay(millis(50)));
    }
    operators::define(&builder);
    builder.build().unwrap()
}

pub(crate) fn tuned(app: KafkaStreamsBuilder) -> KafkaStreamsBuilder {
    app.record_cache_bytes(0).commit_interval(millis(100))
}

/// Returns one key for each of 12 partitions. The keys cover every way from one of 2 or 4 partitions to one of 6.
pub(crate) fn keys() -> Vec<String> {
    let key = |wanted| {
        (0..)
            .map(|n| format!("k{n}"))
            .find(|key| partition_of(key.as_bytes(), 12) == wanted)
    };
    (0..12).filter_map(key).collect()
}

/// Writes the records of `rounds` to all input topics. Every fourth key has no records in rounds 2 to 4, so with four
/// partitions, one is 30 s behind at the move. In `other`, half of the keys have no records after the move.
pub(crate) fn write(cluster: &impl Cluster, origin: i64, rounds: &[i64]) {
    for (topic, t) in INPUTS.into_iter().zip(0..) {
        let all = rounds
            .iter()
            .flat_map(|round| keys().into_iter().zip(0..).map(move |(key, n)| (*round, key, n)));
        let is_quiet = |round: i64, n: i64| {
            let has_ended = topic == "other" && round >= 5 && n % 2 == 1;
            has_ended || (round < 8 && (round + n + t) % (4 - t) == 0) || ((2..5).contains(&round) && n % 4 == 0)
        };
        let mut writer = cluster.writer(topic, StringSerde, I64Serde).unwrap();
        for (round, key, n) in all.filter(|(round, _, n)| !is_quiet(*round, *n)) {
            writer
                .send_at(key, round * 13 + n, origin + round * 10_000 + n * 10 + t)
                .unwrap();
        }
        writer.flush().unwrap();
    }
}

/// The values of each key in the topic `out`, without the updates and the order that can differ between runs.
pub(crate) struct Results(BTreeMap<String, Vec<String>>);

impl Results {
    pub(crate) fn read(cluster: &impl Cluster, is_ordered: bool) -> Self {
        let mut results: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (key, value) in cluster.read("out", StringSerde, StringSerde).unwrap() {
            let values = results.entry(key.clone()).or_default();
            values.retain(|_| !key.starts_with(operators::CONVERGING));
            values.push(value);
        }
        if !is_ordered {
            // Sort, because the records of other keys determine when an unmatched record is emitted.
            results.values_mut().for_each(|values| values.sort());
        }
        Self(results)
    }

    #[track_caller]
    pub(crate) fn assert_equals(&self, Self(expected): &Self) {
        let mut names: Vec<_> = expected.keys().map(|key| key.split('/').next()).collect();
        names.dedup();
        assert_eq!(names.len(), 15, "{names:?}");
        let keys = expected
            .keys()
            .chain(self.0.keys())
            .filter(|key| self.0.get(*key) != expected.get(*key));
        let mismatches =
            BTreeMap::from_iter(keys.map(|key| (key, format!("{:?}, not {:?}", self.0.get(key), expected.get(key)))));
        assert!(mismatches.is_empty(), "{mismatches:#?}");
    }
}
