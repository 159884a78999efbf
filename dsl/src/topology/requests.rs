//! Pairs each source of requests with its `reply`, and ensures that no operator between them merges or holds requests.
use std::{collections::BTreeSet, sync::Arc};

use super::{
    Risk, StoreBuilder, TopologyWriter,
    manifest::Kind,
    node::{
        Node, async_settings, children, descendants, internal_sink, operator_parts, reachable, reachable_from,
        store_owner, with_upstream,
    },
    operator::Requests,
};
use crate::{
    engine::requests::{RequestExit, TICKET},
    ordered::IntoOrdered,
};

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
    /// The headers that make a record a request.
    pub(crate) headers: &'static [&'static str],
}

/// Whether a request continues in another task or after an async call.
fn interrupts(node: &Node) -> bool {
    internal_sink(node).is_some() || async_settings(node).is_some()
}

impl TopologyWriter {
    /// Whether the Kafka timestamp of a request is the time of its arrival at the broker.
    pub(crate) fn has_arrival_times(&self) -> bool {
        self.event_time.exact && !self.accepted.contains(&Risk::CallerClock)
    }

    /// Returns the source whose requests reach a `reply` with these parents, or records a violation.
    pub(crate) fn requests_before(&mut self, reply: &Arc<str>, parents: &[Arc<str>]) -> Option<RequestSource> {
        let reaches = |source: &&RequestSource| parents.iter().any(|end| !self.path(&source.admit, end).is_empty());
        let problem = match self.requests.iter().filter(reaches).collect::<Vec<_>>()[..] {
            [source] if !self.by_name.contains_key(&source.respond) => return Some(source.clone()),
            [_] => "its requests already have a reply(): merge the branches, and call it once",
            [] => "no requests reach it: read the topic with builder.requests(..)",
            _ => "the requests of several topics reach it: call reply() for each topic before merging them",
        };
        self.has_rejected_reply = true;
        self.violation(reply, problem);
        None
    }

    /// Returns the nodes on the paths from one node to another, including both.
    fn path(&self, from: &str, to: &str) -> BTreeSet<usize> {
        let (Some(&from), Some(&to)) = (self.by_name.get(from), self.by_name.get(to)) else {
            return BTreeSet::new();
        };
        let takes_requests = |n: &usize| self.nodes[*n].operator.requests != Requests::Ends;
        let next = |n| children(&self.nodes, n).into_iter().filter(takes_requests).collect();
        let after = reachable(from, next).into_iter().chain([from]);
        &after.into_set() & &with_upstream(&self.nodes, to)
    }

    /// Returns the repartition sources and async operators at which requests resume, in topology order. The flag says
    /// whether no further one follows.
    pub(crate) fn request_hops(&self, source: &RequestSource) -> Vec<(usize, bool)> {
        let (nodes, path) = (&self.nodes, self.path(&source.admit, &source.respond));
        // `join_many` can forward a record long after its source has read it.
        let joins_many = |n: &usize| nodes[*n].operator.requests == Requests::Collects;
        let is_source = |node: &Node| node.parents.is_empty() && !node.children.iter().any(joins_many);
        let resumes = |n: &&usize| is_source(&nodes[**n]) || joins_many(n) || async_settings(&nodes[**n]).is_some();
        let is_last = |n: usize| {
            !descendants(nodes, n)
                .intersection(&path)
                .any(|n| interrupts(&nodes[*n]))
        };
        path.iter().filter(resumes).map(|n| (*n, is_last(*n))).collect()
    }

    /// Whether a node may keep a request and forward it later.
    fn keeps_requests(&self, node: &Node) -> bool {
        let requests = node.operator.requests;
        requests == Requests::Keeps || (requests == Requests::MayKeep && !self.event_time.exact)
    }

    pub(crate) fn may_keep_requests(&self, source: &RequestSource) -> bool {
        let path = self.path(&source.admit, &source.respond);
        path.iter().any(|n| self.keeps_requests(&self.nodes[*n]))
    }

    fn plan_requests(&mut self, source: &RequestSource, path: &BTreeSet<usize>) {
        let (Some(&admit), Some(&respond)) = (path.first(), path.last()) else {
            return;
        };
        let (nodes, is_exact) = (&self.nodes, self.event_time.exact);
        let accepts_kept_requests = !is_exact || self.may_keep_requests(source);
        for node in path.iter().map(|n| &nodes[*n]) {
            self.request_plan.path.insert(node.name.clone());
            if interrupts(node) || node.name == source.respond || self.keeps_requests(node) {
                let exit = RequestExit {
                    name: node.name.clone(),
                    forwards: !interrupts(node),
                    accepts_kept_requests,
                };
                self.request_plan.exits.insert(node.name.clone(), exit);
            }
        }
        let (plan, reply_nodes) = (&mut self.request_plan, reachable_from(nodes, respond));
        plan.reply_nodes
            .extend(reply_nodes.iter().map(|n| nodes[*n].name.clone()));
        // Another service may return the ticket with its response, in a stream that also leads to `reply`.
        let has_other_input = |n: &usize| {
            nodes[*n].operator.requests != Requests::Collects
                && nodes[*n].parents.iter().any(|parent| !path.contains(parent))
        };
        let needs_ticket = !is_exact && path.iter().skip(1).any(has_other_input);
        let headers = [source.headers, (!needs_ticket).then_some(TICKET).as_slice()].concat();
        for node in reachable_from(nodes, admit)
            .difference(&reply_nodes)
            .map(|n| &nodes[*n])
        {
            if node.is_sink() && internal_sink(node).is_none() {
                plan.private_headers.insert(node.name.clone(), headers.clone());
            }
        }
    }

    pub(super) fn check_requests(&mut self) {
        for source in self.requests.clone() {
            let path = self.path(&source.admit, &source.respond);
            if path.is_empty() && !self.has_rejected_reply {
                let problem = "its callers would never get a reply: end the stream with reply()";
                self.violation(&source.admit, problem);
            }
            self.plan_requests(&source, &path);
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
        if nodes[index].operator.requests == Requests::Rejects {
            return Some("does not give one result for each record; join the requests with its table instead");
        }
        let is_own = |store: &&mut StoreBuilder| {
            let owner = store_owner(nodes, &store.spec.name);
            operator_parts(nodes, index).any(|part| owner == Some(part))
        };
        for store in self.stores.iter_mut().filter(is_own) {
            match store.settings.kind() {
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
