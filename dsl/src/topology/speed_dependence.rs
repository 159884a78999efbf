//! Finds operators whose results can depend on the relative speed of tasks: one hazard for each cause.
use std::collections::BTreeSet;

use millstream_state::StoreKind;

use super::{
    Hazard, Risk, TopologyWriter,
    node::{
        Node, Role, ancestors, children, clock_users, dependents, is_internal, reachable, reachable_from, store_owner,
        timing,
    },
};

impl TopologyWriter {
    pub(super) fn warn_about_speed(&mut self) {
        let (mut unordered_topics, mut affected) = (Vec::new(), BTreeSet::new());
        for index in 0..self.nodes.len() {
            let Some(topic) = self.nodes[index].source_topics().pop().filter(is_internal) else {
                continue;
            };
            let (topic, mut operators) = (topic.name(), self.order_sensitive_operators_after(index));
            let has_responses = self.nodes[index].role == Role::ForeignKeyResponses;
            if has_responses && self.event_time.exact {
                operators.extend(self.update_observers_after(index));
            }
            if operators.is_empty() {
                continue;
            }
            if topic.ends_with("-repartition") {
                unordered_topics.push(topic.to_string());
                affected.extend(operators);
            } else if has_responses {
                self.warn_about_foreign_key_join(index, &operators);
            }
        }
        if !self.event_time.ordered && !affected.is_empty() {
            let text = format!(
                "with several threads or instances, the results of {} can depend on processing speed, because records \
                 arrive through {} in any order; add `builder.event_time(EventTime::ordered());`",
                self.format_operator_names(&affected),
                unordered_topics.join(", ")
            );
            self.hazards.push(Hazard::new(&"event_time".into(), text));
        }
    }

    /// Warns if a side of a table join reads a store that is written upstream of that side. One update of the store
    /// then changes the rows of both sides before the join has received either change.
    pub(crate) fn warn_about_joined_views(&mut self, join: &str) {
        let (nodes, Some(&index)) = (&self.nodes, self.by_name.get(join)) else {
            return;
        };
        let shared = nodes[index].parents.iter().find_map(|side| {
            let upstream = ancestors(nodes, *side);
            let mut read = nodes[*side].stores.iter();
            read.find(|store| store_owner(nodes, store).is_some_and(|writer| upstream.contains(&writer)))
        });
        if let Some(store) = shared {
            let text = format!(
                "both sides of {} change with the store {store}, so, as in Kafka Streams, the join can miss a deletion or \
                 retract a wrong value; compute the result with map_values instead, or derive both sides from that table \
                 with a Materialized::named(..).caching(false) of their own",
                self.name_with_location(index)
            );
            self.hazards.push(Hazard::new(&nodes[index].name, text));
        }
    }

    fn warn_about_foreign_key_join(&mut self, responses: usize, operators: &BTreeSet<usize>) {
        let child = |n: usize| self.nodes[n].children.first().copied().unwrap_or(n);
        // The source of the responses feeds the resolver, which feeds the node of the join result.
        let join = self.name_with_location(child(child(responses)));
        let text = format!(
            "the results of {} can depend on processing speed, because only the final table is defined after the \
             foreign-key join {join}, not its updates or their times; to enrich a stream, use \
             `stream.select_key(foreign_key).join(&table, ..)` with EventTime::ordered() instead",
            self.format_operator_names(operators)
        );
        self.hazards
            .push(Hazard::new(&self.nodes[responses].name, text).unless_accepted(Risk::IntermediateResults));
    }

    /// Returns the order-sensitive operators that a source affects through records, internal topics and tables.
    fn order_sensitive_operators_after(&self, source: usize) -> BTreeSet<usize> {
        let nodes = &self.nodes;
        let mut affected = reachable(source, |n| [children(nodes, n), dependents(nodes, n)].concat());
        affected.remove(&source);
        // The sides of a join or cogroup share their clock, and count as one operator.
        affected
            .into_iter()
            .filter(|n| self.is_order_sensitive(*n))
            .filter_map(|n| clock_users(nodes, n).next())
            .collect()
    }

    /// Returns the stream operators whose results depend on more than the last update of a table downstream of `source`.
    fn update_observers_after(&self, source: usize) -> BTreeSet<usize> {
        let nodes = &self.nodes;
        let streams = reachable_from(nodes, source)
            .into_iter()
            .filter(|n| nodes[*n].role == Role::ToStream);
        // An immediate `to_table` keeps only the last update.
        let readers = streams
            .flat_map(|n| &nodes[n].children)
            .filter(|n| nodes[**n].role != Role::ToTable);
        let downstream = readers.flat_map(|n| reachable_from(nodes, *n).into_iter().chain([*n]));
        let observes = |node: &Node| {
            let joins_global = node.processor().is_some_and(|factory| factory.global_store().is_some());
            node.has_state()
                || node.parents.len() > 1
                || joins_global
                || matches!(node.role, Role::Selects | Role::FlatMapValues)
        };
        downstream.filter(|n| observes(&nodes[*n])).collect()
    }

    fn is_order_sensitive(&self, index: usize) -> bool {
        let node = &self.nodes[index];
        let observes_order = node.processor().is_some_and(|factory| factory.observes_order());
        // A window span of 0 stands for unlimited windows. They never close, so no record can be late.
        let has_clock = timing(node).is_some_and(|timing| !timing.is_window || timing.span_ms != Some(0));
        let mut stores = self.stores.iter().filter(|store| node.uses(store));
        stores.any(|store| match store.spec.kind {
            // A suppression buffer only delays the updates of a table.
            StoreKind::Suppress => false,
            _ if store_owner(&self.nodes, &store.spec.name) != Some(index) => has_clock || observes_order,
            StoreKind::Window { .. } | StoreKind::Session { .. } => has_clock || observes_order,
            _ => has_clock || store.timer_keys.is_some() || store.ttl.is_some_and(|ttl| !ttl.by_wall_clock),
        })
    }

    fn format_operator_names(&self, operators: &BTreeSet<usize>) -> String {
        let names: Vec<String> = operators.iter().map(|n| self.name_with_location(*n)).collect();
        names.join(", ")
    }
}
