//! Derives the rules that the tasks of an exact topology apply, where `build()` cannot know the outcome.
use crate::{
    engine::exact::ExactRules,
    topology::{
        OrderPlan, Risk, TopologyWriter,
        node::{Role, parents},
    },
};

pub(super) fn plan(writer: &TopologyWriter, order: &OrderPlan) -> ExactRules {
    if !writer.event_time.exact {
        return ExactRules::default();
    }
    let (nodes, refuses) = (&writer.nodes, |risk| !writer.accepted.contains(&risk));
    let sources = (0..nodes.len()).filter(|n| matches!(nodes[*n].role, Role::TableUpdates | Role::ForeignKeyResponses));
    let with_neighbours = sources.flat_map(|n| [parents(nodes, n), vec![n], nodes[n].children.clone()].concat());
    let globals = writer.global_stores.iter();
    let versioned = globals.filter(|store| store.lead_ms.is_some() && refuses(Risk::UnversionedGlobalTable));
    ExactRules {
        is_exact: true,
        refuses_wall_clock: refuses(Risk::WallClock),
        refuses_punctuations: refuses(Risk::Punctuation),
        refuses_missing_history: refuses(Risk::MissingHistory),
        refused_stores: versioned.map(|store| store.spec.name.clone()).collect(),
        refused_topics: super::outputs::refused_topics(writer, order),
        table_update_nodes: with_neighbours.map(|n| nodes[n].name.clone()).collect(),
    }
}
