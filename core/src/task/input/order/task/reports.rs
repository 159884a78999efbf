//! A task's side of the progress topic, through which instances exchange promises without markers.
//!
//! A *writer* is an upstream task, and its *promise* is a stamp below which it will send nothing more. A marker follows the
//! writer's records in their partition. A reported promise does not, so it comes with an end offset that those records precede.

use std::{collections::BTreeMap, sync::Arc};

use super::{InputOrder, Stamp, TaskOrder};
use crate::{
    cluster::TopicPartition,
    task::input::{
        Input,
        order::{Promise, ReportedPromises, SendLimit},
    },
};

impl TaskOrder {
    /// Returns whether a merge with records has new promises.
    pub(crate) fn apply_reports(
        &self,
        inputs: &mut [Input],
        reports: &BTreeMap<TopicPartition, ReportedPromises>,
    ) -> bool {
        let mut may_proceed = false;
        for input in inputs {
            if let InputOrder::Merge(merge) = &mut input.order
                && let Some(reported) = reports.get(&input.buffer.partition)
            {
                may_proceed |= merge.adopt_reported(reported) && merge.held() > 0;
            }
        }
        may_proceed
    }

    pub(crate) fn promises(&self) -> impl Iterator<Item = (&Arc<str>, Promise)> {
        self.collector.stamper().writers().map(|(sink, writer)| {
            let (id, (stamp, idle_ms)) = (writer.id(), writer.promised());
            let writer = (id.number, id.partition);
            (self.collector.sink_name(sink), Promise { writer, stamp, idle_ms })
        })
    }

    pub(crate) fn take_sent(&self, min_bytes: usize) -> impl Iterator<Item = (&Arc<str>, (Stamp, usize))> {
        let writers = self.collector.stamper().writers();
        writers.filter_map(move |(sink, writer)| Some((self.collector.sink_name(sink), writer.take_sent(min_bytes)?)))
    }

    pub(crate) fn limit_lanes(&mut self, limit_of: impl Fn(&str) -> Option<SendLimit>) {
        for lane in &mut self.lanes {
            let fed = (self.collector.stamper().writers()).filter(|(_, writer)| writer.is_fed_by(lane.number));
            let limits = fed.filter_map(|(sink, _)| limit_of(self.collector.sink_name(sink)));
            lane.send_limit = limits.min();
        }
    }
}
