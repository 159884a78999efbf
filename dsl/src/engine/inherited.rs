//! Prevents duplicate window results after an application's state has been moved to more partitions.
//!
//! A new task inherits windows from several old tasks. Each old task has an *emit position*: the time up to which it
//! has emitted its closed windows. If the positions are 100 and 160, the new task continues from 100. Until it reaches
//! 160, it skips the windows that the second old task has already emitted. The positions are committed as *marks*,
//! which are named numbers in the offset metadata; see `marks.rs`.
use super::{
    marks::{Mark, Marks},
    murmur2, partition_of_hash,
};

fn partition_mark_id(store: &str, partition: i32) -> String {
    format!("{store}/{partition}")
}

impl Marks {
    /// Encodes `positions`, pairs of old partition and emit position, as marks. `partitions` is the old count.
    pub fn inherited_positions(store: &str, partitions: i32, positions: &[(i32, i64)]) -> Vec<(String, i64)> {
        let marks = positions
            .iter()
            .map(|(n, position)| (Mark::InheritedPosition.name(&partition_mark_id(store, *n)), *position));
        marks
            .chain([(Mark::InheritedPosition.name(store), partitions.into())])
            .collect()
    }

    /// Returns the emit position of each old partition. The result is empty if the store has inherited none.
    fn inherited_emit_positions(&self, store: &str) -> Vec<Option<i64>> {
        let partitions = self.get(Mark::InheritedPosition, store).unwrap_or(0) as i32;
        (0..partitions)
            .map(|n| self.get(Mark::InheritedPosition, &partition_mark_id(store, n)))
            .collect()
    }

    /// Returns a predicate for whether an old task has emitted the row with a given key and position.
    pub(crate) fn emitted_before_move(&self, store: &str) -> Option<impl Fn(&[u8], i64) -> bool + use<>> {
        let positions = Some(self.inherited_emit_positions(store)).filter(|positions| !positions.is_empty())?;
        Some(move |key: &[u8], position: i64| {
            Some(position) < positions[partition_of_hash(murmur2(key), positions.len() as i32) as usize]
        })
    }

    /// Removes the marks of a store once the task has reached all positions.
    pub(crate) fn drop_reached_inherited(&self, store: &str, reached: i64) {
        let positions = self.inherited_emit_positions(store);
        if !positions.is_empty() && positions.iter().all(|position| *position <= Some(reached)) {
            (0..positions.len() as i32)
                .for_each(|n| self.remove(Mark::InheritedPosition, &partition_mark_id(store, n)));
            self.remove(Mark::InheritedPosition, store);
        }
    }
}
