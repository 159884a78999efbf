//! Derives the rules that the tasks of an exact topology apply, where `build()` cannot know the outcome.
use super::ordering::{after_cache, cache_observer};
use crate::{
    engine::exact::ExactRules,
    topology::{
        Risk, StoreBuilder, TopicKind,
        node::{parents, store_users},
        rules::{Plan, refused_topics},
    },
};

pub(super) fn plan(plan: &Plan<'_>) -> ExactRules {
    let writer = plan.writer;
    if !writer.event_time.exact {
        return ExactRules::default();
    }
    let (nodes, refuses) = (&writer.nodes, |risk| !writer.accepted.contains(&risk));
    let sources = (0..nodes.len()).filter(|n| nodes[*n].topic_kind().is_some_and(TopicKind::has_table_updates));
    let with_neighbours = sources.flat_map(|n| [parents(nodes, n), vec![n], nodes[n].children.clone()].concat());
    let globals = writer.global_stores.iter();
    let versioned = globals.filter(|store| store.lead_ms.is_some() && refuses(Risk::UnversionedGlobalTable));
    let is_only_written = |store: &&StoreBuilder| {
        after_cache(nodes, store).iter().any(|n| nodes[*n].is_sink())
            && cache_observer(nodes, store).is_none()
            && store_users(nodes, &store.spec.name).count() == 1
    };
    let only_written = writer.stores.iter().filter(is_only_written);
    ExactRules {
        is_exact: true,
        refuses_wall_clock: refuses(Risk::WallClock),
        refuses_punctuations: refuses(Risk::Punctuation),
        refuses_missing_history: refuses(Risk::MissingHistory),
        only_written: only_written.map(|store| store.spec.name.clone()).collect(),
        refused_stores: versioned.map(|store| store.spec.name.clone()).collect(),
        refused_topics: refused_topics(plan),
        table_update_nodes: with_neighbours.map(|n| nodes[n].name.clone()).collect(),
    }
}
