//! Converts the joins of a plan to nodes.
use std::collections::BTreeMap;

use super::{
    super::plan::{JoinKind, Step, Storage},
    Operation,
    foreign::ForeignJoin,
    graph::{GraphBuilder, rows},
    join::Join,
    lookup::GraceBuffer,
    table::Origin,
};

impl GraphBuilder {
    pub(super) fn join(&mut self, step: &Step) {
        match *step {
            Step::JoinStream {
                from,
                with,
                kind,
                before,
                after,
                grace,
            } => {
                let left = self.partitioned_for_join(self.stream(from));
                let right = self.partitioned_for_join(self.stream(with));
                let out = self.node(&[], Operation::Pass);
                let join = self.model.joins.len();
                self.model.joins.push(Join::new(kind, before, after, grace, out));
                let sides = [(left, true), (right, false)]
                    .map(|(parent, left)| self.node(&[parent], Operation::JoinStream { join, left }));
                if kind != JoinKind::Inner {
                    self.joins_null_keys.extend(sides);
                }
                self.push(out, false);
            }
            Step::JoinTable {
                from,
                table,
                left,
                grace,
            } => {
                let Some(table) = self.table(table) else { return };
                let grace = grace.filter(|_| self.model.has_history(table));
                self.join_table(from, table, left, grace);
            }
            Step::JoinGlobal { from, global, by, left } => {
                let count = self.model.globals.len();
                if count == 0 {
                    return;
                }
                let global = global % count;
                self.stateless(from, Operation::JoinGlobal { global, by, left }, false);
                if left {
                    self.joins_null_keys.push(self.model.nodes.len() - 1);
                }
            }
            Step::TableJoin { .. } | Step::ForeignJoin { .. } => self.join_tables(step),
            _ => self.table_step(step),
        }
    }

    fn join_table(&mut self, from: usize, table: usize, left: bool, grace: Option<i64>) {
        let mut from = self.stream(from);
        if left && grace.is_some() {
            from.node = self.node(&[from.node], Operation::OnlyKeys);
        }
        let parent = self.partitioned_for_join(from);
        self.model.enable_lookups(table);
        let waiting = grace.map(|grace| {
            self.model.waiting.push(GraceBuffer::new(grace));
            self.model.waiting.len() - 1
        });
        let node = self.node(&[parent], Operation::JoinTable { table, left, waiting });
        if left {
            self.joins_null_keys.push(node);
        }
        self.push(node, false);
    }

    fn join_tables(&mut self, step: &Step) {
        match *step {
            Step::TableJoin {
                from,
                with,
                kind,
                stored,
            } => {
                let (Some(left), Some(right)) = (self.table(from), self.table(with)) else {
                    return;
                };
                if kind != JoinKind::Inner {
                    self.model.enable_old_values(left, true);
                }
                if kind == JoinKind::Outer {
                    self.model.enable_old_values(right, true);
                }
                self.model.enable_lookups(left);
                self.model.enable_lookups(right);
                let origin = Origin::Join { left, right, kind };
                let table = self.add_table(None, origin, rows(stored), |_| Operation::Pass);
                for (side, is_left) in [(left, true), (right, false)] {
                    let parent = self.model.tables[side].node;
                    self.node(&[parent], Operation::JoinRows { table, left: is_left });
                }
            }
            Step::ForeignJoin {
                from,
                with,
                left,
                stored,
            } => {
                let (Some(this), Some(other)) = (self.table(from), self.table(with)) else {
                    return;
                };
                self.join_foreign(this, other, left, rows(stored));
            }
            _ => unreachable!("not a join of tables: {step:?}"),
        }
    }

    fn join_foreign(&mut self, left: usize, right: usize, outer: bool, storage: Storage) {
        self.model.enable_old_values(right, true);
        self.model.enable_old_values(left, true);
        self.model.enable_lookups(left);
        self.model.enable_lookups(right);
        let join = self.model.foreign.len();
        let ((registration, subscription_node), (response, response_node)) = (self.topic(), self.topic());
        let parent = self.model.tables[left].node;
        self.node(&[parent], Operation::Subscribe(join));
        let parent = self.model.tables[right].node;
        self.node(&[parent], Operation::NotifySubscribers(join));
        self.model.nodes[subscription_node].operation = Operation::StoreSubscription(join);
        self.model.nodes[response_node].operation = Operation::Respond(join);
        let result = self.add_table(None, Origin::Source, storage, Operation::Table);
        self.model.foreign.push(ForeignJoin {
            left,
            right,
            outer,
            registration,
            response,
            result,
            subscribers: BTreeMap::new(),
        });
    }
}
