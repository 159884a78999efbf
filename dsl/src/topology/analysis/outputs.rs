//! Describes the output topics of an exact topology for the applications that read them with `Consumed::written_by`.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    engine::mutants::is_injected,
    topology::{TopicRef, Topology},
};

/// How one output topic is written. Not a stable interface.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct OutputPlan {
    pub subtopologies: BTreeSet<u32>,
    /// How far the timestamp of a result can be behind the time at which it is written.
    pub hold_ms: i64,
}

#[doc(hidden)]
impl Topology {
    /// Returns the plan of each output topic. `None` stands for the topics that are chosen per record, which may be any.
    pub fn output_plans(&self) -> BTreeMap<Option<Arc<str>>, OutputPlan> {
        let (nodes, mut plans) = (&self.inner.nodes, BTreeMap::<_, OutputPlan>::new());
        for part in self.subtopologies().iter().filter(|_| self.event_time().is_exact()) {
            for n in part.nodes.iter().filter(|n| nodes[**n].is_sink()) {
                let topic = match nodes[*n].sink_topic() {
                    Some(TopicRef::External(name)) => Some(name.clone()),
                    Some(_) => continue,
                    None => None,
                };
                let (plan, flow) = (plans.entry(topic).or_default(), &self.inner.analysis.time.flows[*n]);
                plan.subtopologies.insert(part.id);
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
}
