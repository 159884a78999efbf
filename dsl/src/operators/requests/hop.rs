//! Tells the reply store of an exact topology about requests that are dropped after a repartition or an async call.
//!
//! A *hop* is the part of a request's path from such a node to the next. The store counts the copies of a request that
//! are in flight, and sends an error reply when the last is dropped. A hop reports only a change of that number.
use std::{rc::Rc, sync::Arc};

use millstream_state::Headers;

use super::{
    format::{Reply, ReplyState, Ticket, trace_of},
    outbox::take_child,
};
use crate::{
    engine::{
        NodeScope, ProcessError, ProcessResult, RawRecord, Record, SourcePort, SourceWrapper, StreamPort, TaskContext,
        WrappedSource,
        mutants::is_injected,
        receiver::deliver,
        requests::{Progress, ticket_of},
    },
    operators::merge::pass_through,
    topology::{Operator, TopologyWriter, node::NodeKind},
};

/// Returns the reply to a dropped request. It omits the text of an error, which may have the data of other callers.
pub(super) fn error_reply(progress: &Progress) -> Reply {
    match &progress.failure {
        Some((node, kind)) => Reply::no_result(&format!(
            "the operator {node} has failed on the request ({kind:?}); see the application's log"
        )),
        None => {
            Reply::no_result("an operator has dropped the request: a filter, a join without a match, or a late record")
        }
    }
}

fn reporter_name(node: &str) -> Arc<str> {
    format!("{node}-dropped-requests").into()
}

/// Adds the child through which the first node of a hop reports, and returns its name.
pub(super) fn add_reporter(writer: &mut TopologyWriter, index: usize) -> Arc<str> {
    let node = &mut writer.nodes[index];
    if let NodeKind::Source { factory, .. } = &mut node.kind {
        let source = factory.clone();
        *factory = Arc::new(
            move |scope: &mut NodeScope<'_>| -> Result<Rc<dyn SourcePort>, Box<ProcessError>> {
                Ok(Rc::new(WrappedSource(HopSource(
                    Hop::take(scope)?,
                    source.instantiate(scope)?,
                ))))
            },
        );
    }
    let (name, parent) = (reporter_name(&node.name), node.name.clone());
    writer.add_processor(&name, &[parent], Operator::map(), pass_through::<Vec<u8>, ReplyState>());
    name
}

/// The edge to the reply store, if the node has one.
pub(crate) struct Hop(Option<StreamPort<Vec<u8>, ReplyState>>);

impl Hop {
    pub(crate) fn take(scope: &mut NodeScope<'_>) -> Result<Self, Box<ProcessError>> {
        let name = reporter_name(scope.name());
        let exists = scope.children.iter().any(|(child, _)| *child == name);
        exists.then(|| take_child(scope, &name)).transpose().map(Self)
    }

    /// Runs the operators of the hop for a record.
    pub(crate) fn track(
        &self,
        cx: &TaskContext,
        timestamp: i64,
        headers: &Headers,
        process: impl FnOnce() -> ProcessResult,
    ) -> ProcessResult {
        let Some((store, ticket)) = self.0.as_ref().and_then(|store| Some((store, ticket_of(headers)?))) else {
            return process();
        };
        let progress = cx.requests.track(Some(ticket.clone()), process)?;
        let Some(Ok(Ticket { token, address })) = (progress.copies != 1).then(|| Ticket::decode(&ticket)) else {
            return Ok(());
        };
        let update = match progress.copies {
            0 => ReplyState::Dropped(address, error_reply(&progress)),
            _ if is_injected("RequestCopiesNotCounted") => return Ok(()),
            copies => ReplyState::split(copies),
        };
        deliver(
            cx,
            store,
            Record::new(&token, &update, timestamp.max(0), &trace_of(headers)),
        )
    }
}

struct HopSource(Hop, Rc<dyn SourcePort>);

impl SourceWrapper for HopSource {
    fn inner(&self) -> &dyn SourcePort {
        &*self.1
    }

    fn intercept(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        self.0
            .track(cx, timestamp, headers, || self.1.process(cx, raw, timestamp, headers))
    }
}
