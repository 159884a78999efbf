//! The input of the benchmark programs and the choice of client.
use std::time::Duration;

use clap::ValueEnum;
use millstream::cluster::kafka::Client;
use millstream::cluster::{Cluster, Isolation, TopicPartition};

use crate::BoxError;

const LIMIT: Duration = Duration::from_secs(20);

/// The Kafka client to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Choice {
    /// Millstream's own.
    Native,
    /// librdkafka.
    Rdkafka,
}

impl From<Choice> for Client {
    fn from(choice: Choice) -> Self {
        match choice {
            Choice::Native => Self::Native,
            Choice::Rdkafka => Self::Rdkafka,
        }
    }
}

/// Returns the partitions of these topics and their record count.
pub fn extent(cluster: &impl Cluster, topics: &[String]) -> Result<(Vec<TopicPartition>, u64), BoxError> {
    let mut admin = cluster.admin("bench")?;
    let counts = admin.partition_counts(topics, LIMIT)?;
    if counts.len() < topics.len() {
        return Err(format!("some of these topics are missing: {}", topics.join(", ")).into());
    }
    let partitions_of = |(topic, count): &(String, i32)| {
        let topic: std::sync::Arc<str> = topic.as_str().into();
        (0..*count).map(move |partition| TopicPartition {
            topic: topic.clone(),
            partition,
        })
    };
    let partitions: Vec<_> = counts.iter().flat_map(partitions_of).collect();
    let ends = admin.offsets(&partitions, Isolation::ReadCommitted, LIMIT)?;
    let records = ends.iter().map(|(first, end)| u64::try_from(end - first).unwrap_or(0));
    Ok((partitions, records.sum()))
}
