//! The topologies of the latency benchmark: a running sum for each key, and another after each repartition.
use millstream::prelude::*;

use super::App;

pub(super) fn sums(app: &App<'_>, repartitions: usize) {
    let sum = |stream: KStream<i64, i64>| {
        let sums = stream.group_by_key().reduce(|sum, value| sum + value);
        sums.to_stream().map_values(|sum| sum.unwrap_or_default())
    };
    let mut sums = sum(app.builder.requests(app.job.inputs[0].as_str(), app.output()));
    for _ in 0..repartitions {
        // Distinct keys stay distinct, so the replies do not depend on how records of different partitions interleave.
        sums = sum(sums.select_key(|key, _| key + 1));
    }
    sums.reply();
}

pub(super) fn ordered_sums(app: &App<'_>, time: EventTime) {
    app.builder.event_time(time);
    sums(app, 1);
}
