//! Moves the state of `top_n` when partitions are added.
//!
//! A *list* holds the top N rows of one group in one task. The new tasks own different rows, so lists cannot be copied.
//! The mover therefore recomputes the lists on both sides of the repartition topic. If each new task sent its lists
//! only after starting, the merged results would be wrong until the last list had arrived.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    index::{GROUP_RANK, SETTINGS, TOP, UNCONFIRMED, row_key},
    local::Ranking,
};
use crate::{
    serde::{SerdeError, framing::put_field},
    store::composite::{KEYED, prefix_of, unescape},
    topology::{
        keys::KeyCodec,
        moves::{DerivedRows, Destination, Obstacle, OpenMover, Router, RowMover},
    },
};

const UNREADABLE: Obstacle = Obstacle(
    "a ranked key or a group cannot be assigned to a partition",
    "use the serdes of the old application, and check that its schema registry responds",
);

struct TopNMover {
    /// The name of the operator that ranks the rows, and of its store.
    ranks: Arc<str>,
    n: usize,
    keys: (Router, Arc<dyn KeyCodec>),
    /// Finds the new partition of a group. Set only when moving the store downstream of the repartition topic.
    groups: Option<(Router, Arc<dyn KeyCodec>)>,
    /// The old partition that is being read, and its rows other than the index and the lists.
    from: i32,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The top N ranks (`score ++ key`, in sortable form), by new partition and group.
    lists: BTreeMap<(i32, Vec<u8>), BTreeSet<Vec<u8>>>,
    task_rows: DerivedRows,
    obstacle: Option<Obstacle>,
}

pub(super) fn mover<K: 'static, V, G: 'static>(ranking: &Ranking<K, V, G>, is_downstream: bool) -> OpenMover {
    let (ranks, n) = (super::ranks_name(&ranking.name), ranking.n);
    let key: Arc<dyn KeyCodec> = Arc::new(ranking.key.clone());
    let group: Arc<dyn KeyCodec> = Arc::new(ranking.group.clone());
    Arc::new(move |own, of_node| {
        Ok(Box::new(TopNMover {
            ranks: ranks.clone(),
            n,
            keys: (of_node(&ranks), key.clone()),
            groups: is_downstream.then(|| (own, group.clone())),
            from: 0,
            rows: BTreeMap::new(),
            lists: BTreeMap::new(),
            task_rows: DerivedRows::new(),
            obstacle: None,
        }))
    })
}

impl TopNMover {
    fn end_partition(&mut self) -> Result<(), Obstacle> {
        let (router, codec) = &self.keys;
        for (row, value) in std::mem::take(&mut self.rows) {
            if let [GROUP_RANK, key @ ..] = &row[..] {
                let (score, group) = value.split_at_checked(8).ok_or(UNREADABLE)?;
                let Ok(Destination::Partition(to)) = router.route(&**codec, self.from, key) else {
                    return Err(UNREADABLE);
                };
                let list = self.lists.entry((to, group.to_vec())).or_default();
                list.insert([score, key].concat());
                if list.len() > self.n {
                    list.pop_last();
                }
            } else if row == [SETTINGS] && !value.ends_with(&(self.n as u64).to_be_bytes()) {
                return Err(Obstacle::UNFINISHED);
            } else {
                let successors = router.growth.successors(self.from);
                self.task_rows
                    .extend(successors.map(|to| ((to, row.clone()), value.clone())));
            }
        }
        Ok(())
    }
}

impl RowMover for TopNMover {
    fn route(&self, from: i32, row: &[u8], _: Option<&[u8]>) -> Result<Destination, SerdeError> {
        let key = match row {
            _ if self.groups.is_some() => return Ok(Destination::Omitted),
            [SETTINGS | TOP | UNCONFIRMED, ..] => return Ok(Destination::Omitted),
            [GROUP_RANK, key @ ..] => Some(key),
            [KEYED, rest @ ..] => unescape(rest).and_then(|(_, rank)| rank.get(8..)),
            _ => None,
        };
        let (router, codec) = &self.keys;
        key.map_or(Ok(Destination::Misplaced), |key| router.route(&**codec, from, key))
    }

    fn source(&self) -> Option<Arc<str>> {
        Some(self.ranks.clone())
    }

    fn observe(&mut self, from: i32, key: &[u8], value: Option<&[u8]>) {
        if from != self.from {
            self.obstacle = self.obstacle.or(self.end_partition().err());
            self.from = from;
        }
        if let [SETTINGS | GROUP_RANK | UNCONFIRMED, ..] = key {
            match value {
                Some(value) => self.rows.insert(key.to_vec(), value.to_vec()),
                None => self.rows.remove(key),
            };
        }
    }

    fn derived(&mut self) -> Result<DerivedRows, Obstacle> {
        self.obstacle.map_or_else(|| self.end_partition(), Err)?;
        let mut rows = std::mem::take(&mut self.task_rows);
        rows.retain(|_, _| self.groups.is_none());
        for ((task, group), ranks) in std::mem::take(&mut self.lists) {
            let list_key = match &self.groups {
                None => (task, row_key(TOP, &group)),
                Some((router, codec)) => (
                    router.new_partition(&**codec, &group).map_err(|_| UNREADABLE)?,
                    [&prefix_of(&group)[..], &task.to_be_bytes()].concat(),
                ),
            };
            let list = rows.entry(list_key).or_default();
            ranks.iter().for_each(|rank| put_field(Some(rank), list));
        }
        Ok(rows)
    }
}
