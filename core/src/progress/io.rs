//! What the horizon's state machine needs from the brokers and from the rest of its instance.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    clock::Now,
    cluster::{ClusterError, Result},
    task::order::{Horizon, Horizons},
};

/// A method that takes `&mut self` may wait for brokers.
pub trait HorizonIo {
    fn is_finishing(&self) -> bool;
    /// Returns the highest time that any instance is known to have seen.
    fn max_seen_ms(&self) -> i64;
    /// Returns a moment by which this time had been seen, if one is known. A resting thread sees times between the steps.
    fn seen_at(&self, time: i64) -> Option<Duration>;
    /// Returns whether a later time has been seen. If not, such a time will cause a step.
    fn poll_time_after(&self, known_ms: i64) -> bool;
    /// Lets the future times count that are due, or all if they are no longer deferred.
    fn release_future_times(&self, defers: bool, wall_ms: i64);
    /// Returns the highest time of a topic that is read without ordering.
    fn unordered_ms(&self, topic: &str) -> Option<i64>;
    /// Returns whether a task has asked for newer end offsets.
    fn take_lookup_request(&self) -> bool;
    /// Sets the times of the topics that other applications or source connectors write. `time` is the common one.
    fn add_written_times(&self, times: &mut BTreeMap<String, i64>, time: i64);
    /// Returns the number of ordered source partitions, once all topics exist.
    fn source_partitions(&self) -> Option<u32>;
    /// Looks up the partitions if that is due. Returns whether they have changed.
    fn update_layout(&mut self, now: Duration) -> Result<bool>;
    /// Reads the times in the committed offsets, unless reports replace them.
    fn probe(&mut self, now: Now);
    /// Returns whether the brokers set all timestamps, within the margin.
    fn uses_broker_time(&mut self, now: Duration) -> bool;
    /// Returns a horizon with the end offsets of the instance's source partitions. `unreplicated` records count too.
    fn look_up(&mut self, time: i64, unreplicated: bool) -> Result<Horizon>;
    /// Returns whether one of those partitions has changed its leader within this time.
    fn has_new_leader(&mut self, within: Duration) -> bool;
    /// Returns the sum of a topic's end offsets, or `None` if it has a record after `until_ms`.
    fn snapshot_size(&mut self, topic: &str, until_ms: i64) -> Result<Option<i64>>;
    fn report_failure(&mut self, error: &ClusterError, now: Duration);
    fn publish(&self, horizons: Horizons);
}
