//! The sum of the results of a case.
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
};

use millstream::{
    cluster::StartOffset,
    prelude::*,
    replay::{self, Row},
};
use millstream_bench::digest::Output;

/// The output of a replay. It keeps no rows, whose memory would count as that of the replay.
#[derive(Clone, Default)]
pub(crate) struct Total(Arc<AtomicI64>);

impl Total {
    pub(crate) fn get(&self) -> i64 {
        self.0.load(Relaxed)
    }
}

impl replay::Output for Total {
    type Key = i64;
    type Value = i64;

    fn write(&mut self, row: Row<i64, i64>) -> millstream::Result<bool> {
        self.0.fetch_add(row.value.unwrap_or(0), Relaxed);
        Ok(true)
    }

    fn flush(&mut self) -> millstream::Result<()> {
        Ok(())
    }

    fn commit(&mut self) -> millstream::Result<()> {
        Ok(())
    }
}

pub(crate) fn of_topic(cluster: &KafkaCluster, topic: &str, output: Output) -> Result<i64, BoxError> {
    let (mut total, mut rows) = (0, HashMap::new());
    let mut reader = cluster.reader::<i64, i64>(topic, I64Serde, I64Serde, StartOffset::Earliest)?;
    reader.read_to_end(|record| {
        total += record.value;
        if matches!(output, Output::Table) {
            total -= rows.insert(record.key, record.value).unwrap_or(0);
        }
    })?;
    Ok(total)
}
