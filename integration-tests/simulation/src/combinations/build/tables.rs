//! Operators that create or read tables.

use millstream::prelude::*;

use super::super::functions::{Algebra, foreign_key};
use super::super::plan::{JoinType, Op, OutputShape, TableCopy, Weights};
use super::{BuiltNode, NodeBuilder, Table, TableKey, ms, or_zero};

struct Transformer(Algebra);

impl ValueTransformer<i64, i64, i64> for Transformer {
    fn transform(&mut self, _: &TransformContext<'_>, _: &i64, value: Option<&i64>) -> Result<Option<i64>, BoxError> {
        Ok(value.map(|value| self.0.tag(*value, 1)))
    }
}

impl NodeBuilder<'_> {
    pub(super) fn table_operator(&self) -> Option<BuiltNode> {
        let algebra = self.algebra;
        let rows = || Some(self.stream(0)?.map_values_with_key(move |k, v| algebra.row(*k, *v)));
        let table = match self.node.op {
            Op::ToTable { .. } => rows()?.to_table_opt_with(self.store()),
            Op::Versioned => rows()?.to_table_opt_with(self.store().versioned(hours(1))),
            Op::Aggregate { .. } if self.node.inputs.len() > 1 => self.cogrouped()?.aggregate_with(|| 0, self.store()),
            Op::Aggregate { .. } => self
                .grouped(0)?
                .reduce_with(move |all, v| algebra.add(all, *v), self.store()),
            Op::Count => self.grouped(0)?.count_with(self.store()),
            Op::TableMap { ttl: None } => {
                let transformer = move || Transformer(algebra);
                self.table(0)?
                    .transform_values_with(transformer, Processing::new(), self.store())
            }
            Op::TableMap { .. } => self
                .table(0)?
                .map_values_opt_with(move |_, v| Some(algebra.tag(*v, 1)), self.store()),
            Op::TopValues { n, weights, ttl } => self.top_values(n, weights, ttl)?,
            Op::TableJoin(join) => self.join_tables(join)?,
            Op::ForeignKey { left } => self.join_foreign(left)?,
            _ => {
                return match self.input(0)? {
                    BuiltNode::Table(table) => self.operator_for_any_key(table, BuiltNode::Table),
                    BuiltNode::Windowed(table) => self.operator_for_any_key(table, BuiltNode::Windowed),
                    BuiltNode::Stream(_) => None,
                };
            }
        };
        Some(BuiltNode::Table(table))
    }

    fn operator_for_any_key<K: TableKey>(
        &self,
        table: &KTable<K, i64>,
        wrap_table: fn(KTable<K, i64>) -> BuiltNode,
    ) -> Option<BuiltNode> {
        let (algebra, origin) = (self.algebra, self.origin);
        let group = move |key: &K, value: &i64, groups| algebra.new_key(key.relative(origin).id, *value, groups);
        Some(match self.node.op {
            Op::ToStream if self.plan.nodes[self.node.inputs[0]].shape == OutputShape::Table => {
                let updates = self.table(0)?.to_stream();
                BuiltNode::Stream(updates.map_values_with_key(move |k, v| algebra.update(k.relative(origin), *v)))
            }
            Op::ToStream => BuiltNode::Stream(table.to_stream().map(move |key, value| {
                let key = key.relative(origin);
                (key.id, algebra.update(key, *value))
            })),
            Op::TableFilter { modulus } => {
                wrap_table(table.filter(move |k, v| algebra.keeps(k.relative(origin).id, *v, modulus)))
            }
            Op::TableCopy(copy) => {
                let store = Materialized::<K, i64>::named(self.name());
                wrap_table(match copy {
                    TableCopy::Uncached => table.map_values_opt_with(|_, v| Some(*v), store.caching(false)),
                    TableCopy::WithTtl => table.to_stream().to_table_opt_with(store.ttl(days(1))),
                    TableCopy::Repartitioned => table.to_stream().repartition().to_table_opt_with(store),
                })
            }
            Op::TimeLimit(limit) => {
                wrap_table(table.suppress(Suppressed::until_time_limit(ms(limit), BufferConfig::unbounded())))
            }
            Op::Regroup { groups, deletes_empty } => {
                if self.plan.omissions().null_group {
                    drop(table.group_by(move |k, v| (Some(group(k, v, groups)), *v)).count());
                }
                let grouped = table.group_by(move |k, v| (group(k, v, groups), *v));
                let grouped = if deletes_empty {
                    grouped.delete_empty_groups()
                } else {
                    grouped
                };
                BuiltNode::Table(grouped.aggregate_with(
                    || 0,
                    move |_, value, all| algebra.add(all, *value),
                    move |_, value, all| algebra.subtract(all, *value),
                    self.store(),
                ))
            }
            Op::TopN { n, groups } => {
                let top = table.top_n(&self.name(), n, move |k, v| group(k, v, groups), |score| *score);
                BuiltNode::Table(top.map_values(move |ranks| {
                    algebra.ranking(ranks.iter().map(|(key, score)| (key.relative(origin), *score)))
                }))
            }
            _ => return None,
        })
    }

    fn top_values(&self, n: usize, weights: Weights, ttl: Option<i64>) -> Option<Table> {
        let (grouped, algebra) = (self.grouped(0)?, self.algebra);
        let expire = if weights == Weights::Horizon {
            Top::horizon
        } else {
            Top::ttl
        };
        let top = ttl.map(ms).into_iter().fold(Top::named(self.name(), n), expire);
        Some(match weights {
            Weights::HalfLife(half_life) => grouped
                .top_values(top.half_life(ms(half_life)), move |v| algebra.weighted_for_decay(*v))
                .map_values(move |list| algebra.heaviest(list.iter().copied())),
            _ => grouped
                .top_values(top, move |v| algebra.weighted(*v))
                .map_values(move |list| algebra.heaviest(list.iter().map(|(item, score)| (*item, *score as f64)))),
        })
    }

    fn join_tables(&self, join: JoinType) -> Option<Table> {
        let (left, right, algebra, store) = (self.table(0)?, self.table(1)?, self.algebra, self.store());
        Some(match join {
            JoinType::Inner => left.join_with(right, move |l, r| algebra.add(*l, *r), store),
            JoinType::Left => left.left_join_with(right, move |l, r| algebra.tag(*l, or_zero(r)), store),
            JoinType::Outer => left.outer_join_with(right, move |l, r| algebra.add(or_zero(l), or_zero(r)), store),
        })
    }

    fn join_foreign(&self, is_left: bool) -> Option<Table> {
        let (left, right, algebra, store) = (self.table(0)?, self.table(1)?, self.algebra, self.store());
        let key = |k: &i64, v: &i64| foreign_key(*k, *v);
        // Start-up could not tell an added join without a name from an earlier one between the same topics.
        let earlier = (self.plan.earlier_nodes).filter(|count| *count <= self.built.len());
        let mut earlier = self.plan.nodes.iter().take(earlier.unwrap_or(0));
        let joined = match earlier.any(|node| matches!(node.op, Op::ForeignKey { .. })) {
            true => TableJoined::named(self.name()),
            false => TableJoined::new(),
        };
        Some(match is_left {
            true => left.left_join_on_with(right, key, move |l, r| algebra.tag(*l, or_zero(r)), joined, store),
            false => left.join_on_with(right, key, move |l, r| algebra.add(*l, *r), joined, store),
        })
    }
}
