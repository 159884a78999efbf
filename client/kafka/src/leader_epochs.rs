//! The leader epochs of the offsets that a consumer has read from one partition (KIP-320).
use std::ops::Range;

/// The offset range of each leader epoch, in offset order.
#[derive(Default)]
pub(crate) struct LeaderEpochs(Vec<(Range<i64>, i32)>);

impl LeaderEpochs {
    pub(crate) fn last(&self) -> Option<i32> {
        self.0.last().map(|(_, epoch)| *epoch)
    }

    /// Adds offsets of one epoch; a negative epoch is unknown. Offsets that are read again are ignored.
    pub(crate) fn record(&mut self, offsets: Range<i64>, epoch: i32) {
        match self.0.last_mut() {
            Some((known, _)) if offsets.end <= known.end => {}
            Some((known, last)) if *last == epoch => known.end = offsets.end,
            _ => self.0.push((offsets, epoch)),
        }
    }

    /// Returns the leader epoch of the offset just below `position`.
    ///
    /// The result is `None` if that offset is in a gap between the ranges of two epochs. Guessing is unsafe: if the
    /// guess were too low, a later validation of the position would report a truncation.
    pub(crate) fn epoch_before(&self, position: i64) -> Option<i32> {
        let (offsets, epoch) = self.0.iter().rfind(|(offsets, _)| offsets.start < position)?;
        (position <= offsets.end && *epoch >= 0).then_some(*epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::LeaderEpochs;

    #[test]
    fn leader_epoch_is_unknown_outside_the_recorded_ranges() {
        let mut epochs = LeaderEpochs::default();
        for (offsets, epoch) in [(0..1, -1), (2..4, 1), (6..8, 1), (10..12, 3), (6..8, 1)] {
            epochs.record(offsets, epoch);
        }
        let found = [0, 1, 2, 3, 5, 8, 9, 10, 11, 12, 13].map(|position| epochs.epoch_before(position).unwrap_or(0));
        assert_eq!(found, [0, 0, 0, 1, 1, 1, 0, 0, 3, 3, 0]);
    }
}
