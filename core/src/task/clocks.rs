//! Saves and restores the clocks and emit positions of a task's operators.

use super::{
    CommittedMetadata,
    input::Input,
    metadata::{Clocks, Operators},
};
use crate::dsl::engine::TaskGraph;

/// Returns the clocks for the offset metadata.
pub(super) fn save(graph: &TaskGraph) -> Clocks {
    let mut clocks = Clocks::at(graph.advanced_stream_time());
    graph.saved_clocks().for_each(|(id, clock)| clocks.insert(id, clock));
    clocks
}

/// Sets the times of a task that was just built.
pub(super) fn restore(graph: &TaskGraph, inputs: &[Input], committed: &Operators) {
    let mut source_times = vec![-1; graph.sources().len()];
    for input in inputs {
        graph.set_stream_time(input.partition_time);
        if let Some(time) = source_times.get_mut(input.source.0 as usize) {
            *time = input.partition_time.max(*time);
        }
    }
    let value =
        |(name, _): (String, i64)| CommittedMetadata::value_of(&committed.named, &name).map(|value| (name, value));
    let positions: Vec<(String, i64)> = graph.processor_metadata().into_iter().filter_map(value).collect();
    graph.restore_processor_metadata(&positions);
    graph.restore_clocks(committed.clocks.stream_time, &source_times, &|id, estimate| {
        committed.clocks.get(id, estimate)
    });
}
