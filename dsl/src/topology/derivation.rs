//! Computes a record again from the bytes of its source record.
//!
//! A serde may not read back what it writes, as with `#[serde(skip)]`, and nothing can detect that. A topic that the user
//! has not asked for therefore carries the source record instead of the value, if only functions are between the two.
use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use super::{
    Nodes, TopicKind, TopicRef, TopologyWriter,
    node::{Node, NodeKind, parents, parents_in_task},
    operator::Values,
};
use crate::engine::{AnyPort, NodeFactory, NodeScope, ProcessError, SourceFactory, SourcePort, factory::Hooks};

/// How the records of a stream derive from each of its sources.
#[derive(Clone)]
pub(crate) struct Derivation(Vec<Path>);

#[derive(Clone)]
struct Path {
    name: Arc<str>,
    topics: Vec<TopicRef>,
    source: Arc<dyn SourceFactory>,
    /// The operators that change the value, from the last to the first.
    maps: Vec<(Arc<str>, Arc<dyn NodeFactory>)>,
}

/// Returns the nodes that have sent the records which a node resumes.
pub(super) fn senders(nodes: &Nodes, resume: usize) -> Vec<usize> {
    let of_source = |source: &usize| match nodes[*source].topic_kind() {
        Some(TopicKind::Returns) => parents_in_task(nodes, *source),
        _ => parents(nodes, *source),
    };
    nodes[resume].parents.iter().flat_map(of_source).collect()
}

impl TopologyWriter {
    /// Returns the derivation of the records that these nodes forward, unless a source record does not determine them.
    pub(crate) fn derivation(&self, names: &[Arc<str>]) -> Option<Derivation> {
        let indices = names.iter().filter_map(|name| self.by_name.get(name).copied());
        let mut open = Vec::from_iter(indices.map(|index| (index, Vec::new())));
        let (mut seen, mut paths) = (BTreeMap::new(), Vec::new());
        while let Some((index, mut maps)) = open.pop() {
            match seen.insert(index, maps.clone()) {
                Some(known) if known == maps => continue,
                // The source record does not say which branch it has taken.
                Some(_) => return None,
                None => {}
            }
            let node = &self.nodes[index];
            let upstream = match node.operator.values {
                _ if node.topic_kind().is_some() => {
                    paths.push(self.path_from(node, &maps)?);
                    continue;
                }
                Values::Kept | Values::Mapped => node.parents.clone(),
                Values::Resumed => senders(&self.nodes, index),
                Values::Other => return None,
            };
            maps.extend((node.operator.values == Values::Mapped).then_some(index));
            open.extend(upstream.into_iter().map(|parent| (parent, maps.clone())));
        }
        Some(Derivation(paths))
    }

    fn path_from(&self, source: &Node, maps: &[usize]) -> Option<Path> {
        let map = |n: &usize| match &self.nodes[*n].kind {
            NodeKind::Processor { factory } => Some((self.nodes[*n].name.clone(), factory.clone())),
            _ => None,
        };
        Some(Path {
            name: source.name.clone(),
            topics: source.source_topics().to_vec(),
            source: self.declared_sources.get(&source.name)?.clone(),
            maps: maps.iter().map(map).collect::<Option<_>>()?,
        })
    }
}

/// Copies of the sources and functions of a [`Derivation`], which lead to the children of one node.
pub(crate) struct Recomputation(Vec<(String, Rc<dyn SourcePort>)>);

impl Derivation {
    pub(crate) fn open(&self, scope: &NodeScope<'_>) -> Result<Recomputation, Box<ProcessError>> {
        let (mut sources, mut hooks) = (Vec::new(), Hooks::default());
        for path in &self.0 {
            let mut next = None;
            for (name, factory) in &path.maps {
                let port = factory.instantiate(&mut scope.upstream(name, next.as_ref(), &mut hooks))?;
                next = Some(port);
            }
            // Under its own name, the source would get the gates that advance timers.
            let source = path
                .source
                .instantiate(&mut scope.upstream(scope.name, next.as_ref(), &mut hooks))?;
            // Ordering has renamed the internal topics since.
            let topics = match scope.repartition_topics.get(&path.name) {
                Some(topic) => vec![TopicRef::Internal(topic.clone())],
                None => path.topics.clone(),
            };
            let names = topics
                .iter()
                .map(|topic| topic.full_name(scope.context.application_id()));
            sources.extend(names.map(|name| (name, source.clone())));
        }
        Ok(Recomputation(sources))
    }
}

impl Recomputation {
    pub(crate) fn source(&self, topic: &str) -> Option<&dyn SourcePort> {
        self.0
            .iter()
            .find(|(name, _)| name == topic)
            .map(|(_, source)| &**source)
    }
}

impl NodeScope<'_> {
    /// Returns the scope of a stateless node before `child`, or else before the children of this node.
    fn upstream<'a>(&'a self, name: &'a Arc<str>, child: Option<&'a AnyPort>, hooks: &'a mut Hooks) -> NodeScope<'a> {
        NodeScope {
            name,
            children: child.map_or_else(|| self.children.clone(), |port| vec![(name.clone(), port)]),
            sink_topic: None,
            hooks,
            ..*self
        }
    }
}
