//! Decides which heartbeats carry the task offsets, from which a streams group can tell that a replica has caught up.
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use crate::protocol::heartbeat::TaskOffsets;

#[derive(Default)]
pub(super) struct OffsetReports {
    pub(super) latest: Vec<TaskOffsets>,
    /// What each member has last reported, and when the coordinator wants its next report.
    reported: HashMap<String, (Vec<TaskOffsets>, Instant)>,
}

impl OffsetReports {
    /// Returns the offsets for a member's next heartbeat, if they have changed and a report is due.
    pub(super) fn due(&mut self, member: &str, epoch: i32, now: Instant) -> Option<Vec<TaskOffsets>> {
        // The coordinator knows nothing of a member that joins or has left.
        if epoch <= 0 {
            self.reported.remove(member);
        }
        let last = self.reported.get(member);
        let is_due = last.is_none_or(|(offsets, due)| *offsets != self.latest && now >= *due);
        (is_due && epoch >= 0).then(|| self.latest.clone())
    }

    pub(super) fn acknowledge(&mut self, member: &str, offsets: Vec<TaskOffsets>, interval_ms: i32, now: Instant) {
        let interval = Duration::from_millis(u64::try_from(interval_ms).unwrap_or(0));
        self.reported.insert(member.to_owned(), (offsets, now + interval));
    }
}

#[cfg(test)]
mod tests {
    use millstream_cluster::TaskId;

    use super::*;

    #[test]
    fn changed_offsets_are_reported_once_per_interval_and_at_each_join() {
        let (start, mut reports) = (Instant::now(), OffsetReports::default());
        let at = |seconds| start + Duration::from_secs(seconds);
        reports.acknowledge("a", Vec::new(), 10_000, start);
        assert_eq!(reports.due("a", 1, at(20)), None);
        reports.latest = vec![(TaskId::new(0, 1), 7, Some(9))];
        let latest = Some(reports.latest.clone());
        assert_eq!(reports.due("a", 1, at(9)), None);
        assert_eq!(reports.due("a", 1, at(10)), latest);
        assert_eq!(
            reports.due("a", 1, at(11)),
            latest,
            "the last report was not acknowledged"
        );
        reports.acknowledge("a", reports.latest.clone(), 10_000, at(11));
        assert_eq!(reports.due("a", 0, at(12)), latest);
        assert_eq!(reports.due("a", -1, at(13)), None);
    }
}
