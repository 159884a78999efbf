//! A time that counts as reached once a partition has been processed up to an offset.

pub(super) struct Milestone {
    pub(super) reached: i64,
    /// The oldest `(time, offset)` whose offset has not been reached. A newer pair does not replace it, because a busy
    /// partition may never catch up with the newest pair, and `reached` would then never advance.
    pending: Option<(i64, i64)>,
}

impl Default for Milestone {
    fn default() -> Self {
        Self {
            reached: -1,
            pending: None,
        }
    }
}

impl Milestone {
    pub(super) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    pub(super) fn forget_pending(&mut self) {
        self.pending = None;
    }

    pub(super) fn advance(&mut self, newest: (i64, i64), position: i64) {
        for (time, offset) in self.pending.take().into_iter().chain([newest]) {
            if position >= offset {
                self.reached = self.reached.max(time);
            } else if time > self.reached {
                self.pending.get_or_insert((time, offset));
            }
        }
        self.pending.take_if(|(time, _)| *time <= self.reached);
    }
}
