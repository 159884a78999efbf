//! Finds a stateless operator that has moved across a repartition topic. The records in that topic would pass it twice, or
//! not at all.
//!
//! Functions cannot be compared. So an operator counts as moved if one side of the topic loses an operator of a kind, and the
//! other side gains one.
use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::topology::{
    Nodes,
    node::{Node, NodeKind},
    operator::{Updates, Values},
};

/// The numbers of filters, of maps of values, and of other stateless operators and table operators.
type Counts = [usize; 3];

/// The operators before and after a repartition topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sides {
    upstream: Counts,
    downstream: Counts,
}

impl Sides {
    pub(super) fn of(
        nodes: &Nodes,
        upstream: impl IntoIterator<Item = usize>,
        downstream: impl IntoIterator<Item = usize>,
    ) -> Self {
        Self {
            upstream: count(nodes, upstream),
            downstream: count(nodes, downstream),
        }
    }

    pub(super) fn have_exchanged(&self, new: &Self) -> bool {
        (0..self.upstream.len()).any(|kind| {
            let upstream = self.upstream[kind].cmp(&new.upstream[kind]);
            upstream != Ordering::Equal && upstream == new.downstream[kind].cmp(&self.downstream[kind])
        })
    }
}

fn count(nodes: &Nodes, indices: impl IntoIterator<Item = usize>) -> Counts {
    let mut counts = Counts::default();
    let all = indices.into_iter().map(|n| &nodes[n]);
    // A table operator counts with or without a store, because the builder or another operator can give it one.
    let is_counted = |node: &&Node| node.stores.is_empty() || node.operator.updates == Updates::Last;
    let processors = all.filter(|node| matches!(node.kind, NodeKind::Processor { .. }));
    for node in processors.filter(is_counted) {
        match (node.operator.values, node.operator.updates) {
            (Values::Kept, Updates::Every) => counts[0] += 1,
            // It changes no record.
            (Values::Kept | Values::Resumed, _) => {}
            (Values::Mapped, _) => counts[1] += 1,
            (Values::Other, _) => counts[2] += 1,
        }
    }
    counts
}
