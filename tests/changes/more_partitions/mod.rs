//! Tests `move_state_from`, which copies the state of the application `shop` to `grown`, with more partitions.

mod crash;
mod rejections;
mod results;
mod resumption;
mod scenario;

use std::{collections::BTreeMap, sync::LazyLock, time::Instant};

use millstream::{
    cluster::{Cluster, Isolation},
    prelude::*,
};
use scenario::INPUTS;

use crate::support::site::{self, HOUR, TestEnv, ago, topology};

static ORIGIN: LazyLock<i64> = LazyLock::new(|| ago(HOUR));

fn test_env(partitions: i32) -> TestEnv {
    let mut env = TestEnv::new(&INPUTS, partitions);
    env.cluster.create_topics(&["out"], 1).unwrap();
    env.deadline = Instant::now() + minutes(2);
    env
}

fn counts() -> Topology {
    topology(|builder| {
        let groups = builder.stream::<String, i64>("in").group_by_key();
        groups.count_with("counts").to_stream().to("out");
    })
}

impl TestEnv {
    fn grow_inputs(&self, partitions: i32) {
        for topic in INPUTS {
            self.cluster.add_partitions(topic, partitions).unwrap();
        }
    }

    fn successor(&self, id: &str, from: &str) -> KafkaStreamsBuilder {
        let app = KafkaStreams::builder(id).state_dir(self.dir.path());
        app.processing_guarantee(ProcessingGuarantee::ExactlyOnce)
            .move_state_from(from)
    }

    fn grown_app(&self) -> KafkaStreamsBuilder {
        self.successor("grown", "shop")
    }

    fn write_keys(&self, keys: i64) {
        self.write("in", (0..keys).map(|n| (format!("k{n}"), n, *ORIGIN + n)));
    }

    fn assert_counts(&self, keys: i64, count: i64) {
        let expected = BTreeMap::from_iter((0..keys).map(|n| (format!("k{n}"), count)));
        assert_eq!(BTreeMap::from_iter(self.read("out")), expected);
        assert_eq!(self.read("out").len() as i64, keys * count);
    }

    /// Returns the offset ranges of the internal topics of the application `id`, and its committed offsets, as text.
    fn topics_and_offsets_of(&self, id: &str) -> Vec<String> {
        let (mut admin, mut topics) = (self.cluster.admin("test").unwrap(), self.cluster.topics());
        topics.retain(|topic| topic.starts_with(id));
        let partitions = admin.partitions(&topics, seconds(5)).unwrap();
        let bounds = admin
            .offsets(&partitions, Isolation::ReadUncommitted, seconds(5))
            .unwrap();
        let logs = partitions.iter().zip(bounds).map(|log| format!("{log:?}"));
        logs.chain(
            self.cluster
                .committed_offsets(id)
                .iter()
                .map(|offset| format!("{offset:?}")),
        )
        .collect()
    }
}
