//! The logical graph that the DSL creates. It is written to the topology only at build time, so later calls can still
//! change it.
use std::{rc::Rc, sync::Arc};

use super::{Builder, CallSite, TopologyWriter};

/// Index of a node of the logical graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct GraphId(pub(crate) usize);

/// Writes a logical node as nodes of the topology. It receives the node's name and the names of its parents.
pub(crate) type WriteNode = Box<dyn Fn(&Arc<str>, &[Arc<str>], &mut TopologyWriter)>;

/// What the optimizer must know to move a repartition topic upstream of a node, or to remove the node.
#[derive(Clone)]
pub(crate) enum Step {
    /// A repartition topic may move upstream of it, as in Kafka Streams.
    Other,
    ChangesKeys,
    /// It changes values or types, or must stay upstream of later repartition topics for another reason.
    ChangesValues,
    Merges {
        has_computed_keys: bool,
    },
    /// A repartition topic with its sink and source.
    Repartition(RepartitionRole),
    /// A stream-stream join. `other_windowed` is the node that stores the records of its other side.
    StreamJoin {
        other_windowed: GraphId,
    },
}

pub(crate) struct GraphNode {
    /// The name of the topology node whose output the children receive.
    pub(crate) name: Arc<str>,
    /// Whether the node is a join that emits results for null keys. Upstream repartition topics must keep such records.
    pub(crate) joins_null_keys: bool,
    /// For a windowed aggregation, how long after its end a window can still change, in milliseconds.
    pub(crate) grace_ms: Option<i64>,
    pub(crate) parents: Vec<GraphId>,
    pub(crate) children: Vec<GraphId>,
    pub(crate) write: WriteNode,
    /// A variant of `write` that adds a repartition topic. `build` uses it unless the topic would move other state.
    pub(crate) write_repartitioned: Option<WriteNode>,
    pub(crate) removed: bool,
    /// Among the nodes whose parents have been written, the node with the lowest priority is written first.
    pub(crate) priority: usize,
    pub(crate) step: Step,
    pub(super) site: CallSite,
}
impl GraphNode {
    pub(crate) fn new(
        name: Arc<str>,
        step: Step,
        write: impl Fn(&Arc<str>, &[Arc<str>], &mut TopologyWriter) + 'static,
    ) -> Self {
        Self {
            name,
            joins_null_keys: false,
            grace_ms: None,
            parents: Vec::new(),
            children: Vec::new(),
            write: Box::new(write),
            write_repartitioned: None,
            removed: false,
            priority: 0,
            step,
            site: CallSite::default(),
        }
    }
}

/// The optimizer's view of a repartition topic.
pub(crate) type RepartitionRole = Rc<dyn MergeRepartition>;

pub(crate) trait MergeRepartition: std::any::Any {
    /// Returns whether the topic was created implicitly for an operator, rather than by `repartition`.
    fn can_be_merged(&self) -> bool;
    /// Returns one topic, named after this one, that replaces `all`. Returns `None` if their types differ.
    fn merged(&self, all: &[RepartitionRole], has_computed_keys: bool, builder: &mut Builder) -> Option<GraphNode>;
}
