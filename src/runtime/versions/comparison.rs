//! Finds the keys whose last records differ among some topics, while those are being written.
//!
//! Each record is read from Kafka once. The keys that matter are kept apart, so the work during the pause of a promotion
//! depends only on them and on the latest records.
use std::rc::Rc;

use super::{
    log::Log,
    records::{Key, LastRecords},
    scratch::{Scratch, Space, step},
};
use crate::runtime::io::retry::AttemptResult;

pub(super) struct Comparison<const N: usize> {
    pub(super) all: LastRecords<N>,
    /// A copy of the keys that matter. It is empty for a key that no longer does.
    selected: Scratch,
    /// The keys that have been written since they were judged.
    changed: Scratch,
}

impl<const N: usize> Comparison<N> {
    pub(super) fn new(space: &Rc<Space>, topics: [String; N]) -> Self {
        Self {
            all: LastRecords::new(space, topics),
            selected: Scratch::new(space),
            changed: Scratch::new(space),
        }
    }

    /// Reads what has been written since the last call, and asks at least for each of those keys whether it `matters`.
    pub(super) async fn read_on(
        &mut self,
        log: &mut Log<'_>,
        mut matters: impl FnMut(&Key<N>) -> bool,
    ) -> AttemptResult {
        let note = |id| self.changed.insert((id, 0), Vec::new());
        let are_many = self.all.read_on(log, note).await?;
        let space = self.selected.space.clone();
        let changed = std::mem::replace(&mut self.changed, Scratch::new(&space));
        let keys: Box<dyn Iterator<Item = _>> = if are_many {
            self.selected = Scratch::new(&space);
            Box::new(self.all.by_id.iter())
        } else {
            Box::new(changed.iter().map(|(id, _)| (id, self.all.by_id.get(id))))
        };
        for (count, (id, bytes)) in (1..).zip(keys) {
            if matters(&Key::decode(&bytes)) {
                self.selected.insert((id, 0), bytes);
            } else if !are_many {
                self.selected.insert((id, 0), Vec::new());
            }
            step(log.timer, count).await;
        }
        Ok(space.check()?)
    }

    /// Returns the keys that matter.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key<N>> {
        let selected = self.selected.iter().filter(|(_, bytes)| !bytes.is_empty());
        selected.map(|(_, bytes)| Key::decode(&bytes))
    }
}
