//! Describes the output topics of an exact topology for the applications that read them with `Consumed::written_by`.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::ordering::after_cache;
use crate::{
    engine::mutants::is_injected,
    ordered::IntoOrdered,
    topology::{
        TopicKind, TopicRef, TopologyPlan,
        node::{children, dependents, reachable_from, topic_readers, with_reachable},
        operator::Updates,
    },
};

/// How one output topic is written. Not a stable interface.
#[derive(Clone, Debug, Default)]
pub struct OutputPlan {
    pub subtopologies: BTreeSet<u32>,
    /// How far the timestamp of a result can be behind the time at which it is written.
    pub hold_ms: i64,
    /// Whether it gets only some updates of a table: because of a record cache, or of a foreign-key join.
    pub is_cached: bool,
    pub skips_joined_rows: bool,
    /// The topics with `written_by` from which it derives.
    pub followed: BTreeSet<Arc<str>>,
}

impl TopologyPlan<'_> {
    /// Returns the plan of each output topic. `None` stands for the topics that are chosen per record, which may be any.
    pub fn output_plans(self) -> BTreeMap<Option<Arc<str>>, OutputPlan> {
        let (nodes, mut plans) = (&self.0.inner.nodes, BTreeMap::<_, OutputPlan>::new());
        let cached = self
            .0
            .inner
            .stores
            .iter()
            .flat_map(|store| after_cache(nodes, store))
            .into_set();
        let unobserved = Some(TopicKind::Responses { is_observed: false });
        let joins = (0..nodes.len()).filter(|n| nodes[*n].topic_kind() == unobserved);
        let joined = joins.flat_map(|n| reachable_from(nodes, n)).into_set();
        for part in self.0.subtopologies().iter().filter(|_| self.0.event_time().is_exact()) {
            for n in part.nodes.iter().filter(|n| nodes[**n].is_sink()) {
                let topic = match nodes[*n].sink_topic() {
                    Some(TopicRef::External(name)) => Some(name.clone()),
                    Some(_) => continue,
                    None => None,
                };
                let (plan, flow) = (plans.entry(topic).or_default(), &self.0.inner.analysis.time.flows[*n]);
                plan.subtopologies.insert(part.id);
                plan.is_cached |= cached.contains(n);
                plan.skips_joined_rows |= joined.contains(n);
                let followed = self.order_plan().written_by.keys();
                (plan.followed).extend(followed.filter(|topic| self.reached_by(topic).contains(n)).cloned());
                if !is_injected("OutputHoldIgnored") {
                    plan.hold_ms = plan.hold_ms.max(flow.lag_ms.saturating_add(flow.backdated_ms));
                }
            }
        }
        let dynamic = plans.get(&None).cloned().unwrap_or_default();
        for plan in plans.values_mut() {
            plan.subtopologies.extend(&dynamic.subtopologies);
            plan.hold_ms = plan.hold_ms.max(dynamic.hold_ms);
        }
        plans
    }

    /// Returns whether results depend on more than the last record of each key in a source topic.
    pub fn needs_every_update(self, topic: &Arc<str>) -> bool {
        let needs = |n: &usize| self.0.inner.nodes[*n].operator.updates != Updates::Last;
        self.reached_by(topic).iter().any(needs)
    }

    fn reached_by(self, topic: &Arc<str>) -> BTreeSet<usize> {
        let (nodes, topic) = (&self.0.inner.nodes, TopicRef::External(topic.clone()));
        let next = |n| [children(nodes, n), dependents(nodes, n)].concat();
        with_reachable(topic_readers(nodes, &topic).collect(), next)
    }
}
