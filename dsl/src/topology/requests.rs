//! Pairs each source of requests with its `reply`, and ensures that no operator between them merges or holds requests.
use std::{collections::BTreeSet, sync::Arc};

use super::{
    StoreBuilder, TopologyWriter,
    manifest::Kind,
    node::{Node, Role, async_settings, internal_sink, operator_parts, reachable_from, store_owner, with_upstream},
};
use crate::engine::{Around, ProcessResult, TaskContext, WrappedRecord};

/// A topic of requests. The first three fields are node names.
#[derive(Clone)]
pub(crate) struct RequestSource {
    /// The node that forwards first attempts.
    pub(crate) admit: Arc<str>,
    /// The node that forwards retries.
    pub(crate) retries: Arc<str>,
    /// The node that sends results. It exists once `reply` has been written to the topology.
    pub(crate) respond: Arc<str>,
    pub(crate) replies: StoreBuilder,
    pub(crate) reply_topics: Vec<Arc<str>>,
}

/// Wraps a node that can delay a request or send it to another task. It records that the request may still get a reply.
pub(super) struct RequestExit;

impl Around for RequestExit {
    fn around(
        &self,
        cx: &TaskContext,
        _: &WrappedRecord<'_>,
        process: &mut dyn FnMut() -> ProcessResult,
    ) -> ProcessResult {
        cx.request_continues.set(true);
        process()
    }
}

/// Whether a request can continue later, or in another task, after this node. A custom processor counts, because it may
/// keep a record and its headers, and forward them later.
fn is_exit(node: &Node) -> bool {
    internal_sink(node).is_some() || async_settings(node).is_some() || matches!(node.role, Role::Processor(_))
}

impl TopologyWriter {
    /// Returns the source whose requests reach a `reply` with these parents, or records a violation.
    pub(crate) fn requests_before(&mut self, reply: &Arc<str>, parents: &[Arc<str>]) -> Option<RequestSource> {
        let reaches = |source: &&RequestSource| parents.iter().any(|end| !self.path(&source.admit, end).is_empty());
        let problem = match self.requests.iter().filter(reaches).collect::<Vec<_>>()[..] {
            [source] if !self.by_name.contains_key(&source.respond) => return Some(source.clone()),
            [_] => "its requests already have a reply(): merge the branches, and call it once",
            [] => "no requests reach it: read the topic with builder.requests(..)",
            _ => "the requests of several topics reach it: call reply() for each topic before merging them",
        };
        self.violation(reply, problem);
        None
    }

    /// Returns the nodes on the paths from one node to another, including both.
    fn path(&self, from: &str, to: &str) -> BTreeSet<usize> {
        let (Some(&from), Some(&to)) = (self.by_name.get(from), self.by_name.get(to)) else {
            return BTreeSet::new();
        };
        let after = reachable_from(&self.nodes, from).into_iter().chain([from]);
        &BTreeSet::from_iter(after) & &with_upstream(&self.nodes, to)
    }

    /// Whether the task that reads a request also replies to it, before it reads the next request.
    pub(crate) fn replies_at_once(&self, source: &RequestSource) -> bool {
        let path = self.path(&source.admit, &source.respond);
        let mut nodes = path.iter().map(|n| &self.nodes[*n]);
        nodes.all(|node| internal_sink(node).is_none() && async_settings(node).is_none())
    }

    pub(super) fn check_requests(&mut self) {
        for source in self.requests.clone() {
            let path = self.path(&source.admit, &source.respond);
            if path.is_empty() {
                let problem = "its callers would never get a reply: end the stream with reply()";
                self.violation(&source.admit, problem);
            }
            let exits = path.iter().map(|n| &self.nodes[*n]).filter(|node| is_exit(node));
            self.request_exits.extend(exits.map(|node| node.name.clone()));
            let mut reported = BTreeSet::new();
            for index in path {
                if let Some(problem) = self.prepare_for_requests(index)
                    && reported.insert(problem)
                {
                    let name = self.nodes[index].name.clone();
                    self.violation(
                        &name,
                        format!("it is between requests and their reply(), but {problem}"),
                    );
                }
            }
        }
    }

    /// Disables the record caches of a node. Returns a reason if the node cannot forward one result per request.
    fn prepare_for_requests(&mut self, index: usize) -> Option<&'static str> {
        let nodes = &self.nodes;
        if nodes[index].holds_results() {
            return Some(
                "holds records until event time advances, and may merge them; use rolling(), or compute this in a table \
                 and join the requests with it",
            );
        }
        let is_own = |store: &&mut StoreBuilder| {
            let owner = store_owner(nodes, &store.spec.name);
            operator_parts(nodes, index).any(|part| owner == Some(part))
        };
        for store in self.stores.iter_mut().filter(is_own) {
            match store.settings.kind() {
                Kind::Suppression | Kind::Ranking | Kind::Subscriptions => {
                    return Some("does not give one result for each record; join the requests with its table instead");
                }
                Kind::Table | Kind::WindowedAggregation if store.spec.caching && !store.default_caching => {
                    return Some("its record cache would merge requests; remove caching(true)");
                }
                Kind::Table | Kind::WindowedAggregation => store.spec.caching = false,
                _ => {}
            }
        }
        None
    }
}
