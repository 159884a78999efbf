//! Renders a topology as JSON or as a Mermaid flowchart.
use std::{fmt::Write as _, sync::Arc};

use serde_json::{Value as Json, json};

use super::{
    SinkTarget, SourceTopics, TopologyData,
    node::{Node, NodeKind},
};

/// Returns the ID, the global flag and the nodes of each sub-topology, in ID order.
fn sorted_subtopologies(data: &TopologyData) -> Vec<(u32, bool, &[usize])> {
    let tasks = data.subtopologies.iter().map(|s| (s.id, false, s.nodes.as_slice()));
    let globals = data.globals.iter().map(|(id, nodes)| (*id, true, nodes.as_slice()));
    let mut parts: Vec<_> = tasks.chain(globals).collect();
    parts.sort_by_key(|(id, ..)| *id);
    parts
}

fn names(data: &TopologyData, indices: &[usize]) -> Vec<Arc<str>> {
    indices.iter().map(|n| data.nodes[*n].name.clone()).collect()
}

pub(super) fn json(data: &TopologyData) -> String {
    let parts = sorted_subtopologies(data).into_iter().map(|(id, global, nodes)| {
        let nodes: Vec<_> = nodes.iter().map(|n| json_node(data, &data.nodes[*n])).collect();
        json!({"id": id, "global": global, "nodes": nodes})
    });
    let definitions = data.subtopologies.iter().flat_map(|s| &s.stores);
    let stores = definitions.chain(&data.global_stores).map(|store| {
        json!({
            "name": &*store.spec.name,
            "changelog": store.changelog.as_ref().map(|topic| &*topic.name),
            "source_changelog": store.source_changelog.as_deref(),
        })
    });
    json!({"subtopologies": parts.collect::<Vec<_>>(), "stores": stores.collect::<Vec<_>>()}).to_string()
}

fn json_node(data: &TopologyData, node: &Node) -> Json {
    let mut out = json!({
        "name": &*node.name,
        "predecessors": json_strings(&names(data, &node.parents)),
        "successors": json_strings(&names(data, &node.children)),
    });
    let (kind, field, value) = match &node.kind {
        NodeKind::Source { topics, .. } => match topics {
            SourceTopics::Names(names) => ("source", "topics", json_strings(names)),
            SourceTopics::Internal(topic) => ("source", "topics", json!([&*topic.name])),
            SourceTopics::Pattern(pattern) => ("source", "pattern", json!(&**pattern)),
        },
        NodeKind::Processor { .. } => ("processor", "stores", json_strings(&node.stores)),
        NodeKind::Sink { target, .. } => match target {
            SinkTarget::Topic(topic) => ("sink", "topic", json!(&**topic)),
            SinkTarget::Internal(topic) => ("sink", "topic", json!(&*topic.name)),
            SinkTarget::Dynamic(text) => ("sink", "topic_chosen_by", json!(&**text)),
        },
    };
    out["type"] = json!(kind);
    out[field] = value;
    out
}

fn json_strings(names: &[Arc<str>]) -> Json {
    json!(names.iter().map(|n| &**n).collect::<Vec<_>>())
}

pub(super) fn mermaid(data: &TopologyData) -> String {
    let mut drawing = Drawing::default();
    drawing.out.push_str("flowchart TD\n");
    for (id, global, nodes) in sorted_subtopologies(data) {
        let title = if global { " (global)" } else { "" };
        let _ = writeln!(drawing.out, "  subgraph s{id}[\"Sub-topology {id}{title}\"]");
        for index in nodes {
            drawing.node(*index, &data.nodes[*index]);
        }
        drawing.out.push_str("  end\n");
    }
    drawing.finish()
}

/// A Mermaid flowchart in progress. Topics and stores are drawn once, outside the sub-topologies that share them.
#[derive(Default)]
struct Drawing {
    out: String,
    topics: Vec<Arc<str>>,
    stores: Vec<Arc<str>>,
    edges: String,
}

impl Drawing {
    fn node(&mut self, index: usize, node: &Node) {
        let _ = writeln!(self.out, "    n{index}[\"{}\"]", escape(&node.name));
        for child in &node.children {
            let _ = writeln!(self.edges, "  n{index} --> n{child}");
        }
        for store in &node.stores {
            let shape_index = index_or_insert(&mut self.stores, store);
            let _ = writeln!(self.edges, "  n{index} -.- d{shape_index}");
        }
        match &node.kind {
            NodeKind::Source { topics, .. } => {
                for topic in topics.refs() {
                    let shape_index = index_or_insert(&mut self.topics, topic.name());
                    let _ = writeln!(self.edges, "  t{shape_index} --> n{index}");
                }
            }
            NodeKind::Processor { .. } => {}
            NodeKind::Sink { target, .. } => {
                let topic = match target {
                    SinkTarget::Topic(name) | SinkTarget::Dynamic(name) => name,
                    SinkTarget::Internal(topic) => &topic.name,
                };
                let shape_index = index_or_insert(&mut self.topics, topic);
                let _ = writeln!(self.edges, "  n{index} --> t{shape_index}");
            }
        }
    }

    fn finish(mut self) -> String {
        for (shape_index, topic) in self.topics.iter().enumerate() {
            let _ = writeln!(self.out, "  t{shape_index}([\"{}\"])", escape(topic));
        }
        for (shape_index, store) in self.stores.iter().enumerate() {
            let _ = writeln!(self.out, "  d{shape_index}[(\"{}\")]", escape(store));
        }
        self.out + &self.edges
    }
}

fn index_or_insert(all: &mut Vec<Arc<str>>, name: &Arc<str>) -> usize {
    all.iter().position(|known| known == name).unwrap_or_else(|| {
        all.push(name.clone());
        all.len() - 1
    })
}

/// Escapes Mermaid syntax in patterns and user-supplied names.
fn escape(text: &str) -> String {
    text.replace('#', "#35;").replace('"', "#quot;")
}
