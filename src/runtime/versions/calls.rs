//! Repeats the calls that a dead version may not have made, from the input that the follower has withheld.
//!
//! An async call becomes a held record of its operator, which the task restores when it takes the live role. The function of a
//! `for_each` has no result, so it is called here, while the tasks are frozen.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    log::Log,
    plan::{Cut, Finding, Verdict},
    replies::{Replies, changelog},
    service::{InDoubt, Switch},
};
use crate::{
    dsl::{
        internal::{
            Stamp,
            following::{RawCall, Repeat},
            held_row,
            request_headers::has_result,
        },
        prelude::Headers,
        topology::Topology,
    },
    runtime::io::{retry::AttemptResult, scan::Ranges, writer::SourceRecord},
    task::order::version::Withheld,
};

/// A request that has no result in the follower, because its calls were withheld.
#[derive(Default)]
pub(super) struct PendingReply {
    pub(super) calls: u64,
    /// The topic, the partition and the headers of each error reply that was withheld.
    pub(super) attempts: Vec<(String, i32, Headers)>,
}

#[derive(Default)]
pub(super) struct Calls {
    /// The rows for the async operators.
    pub(super) held: Vec<(Arc<str>, SourceRecord)>,
    /// The requests whose reply will come from one of them, by token.
    pub(super) pending: BTreeMap<Vec<u8>, PendingReply>,
    functions: Vec<(String, RawCall, Vec<u8>)>,
    /// By operator.
    lost: BTreeMap<String, u64>,
}

impl Calls {
    /// Finds the calls in doubt among the `results`.
    pub(super) async fn read(
        log: &Log<'_>,
        topology: &Topology,
        switch: &Switch,
        results: Ranges,
        replies: &Replies,
    ) -> AttemptResult<Self> {
        let (repeats, mut calls) = (&topology.plan().history_plan().journal.repeats, Self::default());
        if repeats.is_empty() || switch.force != Some(InDoubt::Repeat) || switch.in_doubt_from.is_none() {
            return Ok(calls);
        }
        // An earlier call can have a generated name that now belongs to another operator.
        let after = Cut::common(switch)
            .clock
            .max(log.service.version(&switch.to)?.calls_after);
        // The tasks have promised all stamps up to that of the drain.
        let stamp = Stamp::from_parts(switch.clock + 1, switch.step.unsigned_abs());
        let (first_replies, now_ms) = (replies.by_token(), log.timer.now().wall_ms);
        log.scan(results, |_, record| {
            let Some(call) = record
                .value
                .and_then(Withheld::read_call)
                .filter(|call| call.clock > after)
            else {
                return;
            };
            let needs_reply = |token: &[u8]| {
                let own = replies.own(token).filter(|_| first_replies(token).is_none());
                let is_pending = own.is_some_and(|(_, row)| !row.value.as_deref().is_some_and(has_result));
                if is_pending {
                    calls.pending.entry(token.to_vec()).or_default().calls += 1;
                }
                is_pending
            };
            match repeats.get(call.topic).zip(call.value) {
                Some((Repeat::Call(function), input)) => {
                    return calls
                        .functions
                        .push((call.topic.to_owned(), function.clone(), input.to_vec()));
                }
                Some((Repeat::Hold(store), input)) => {
                    if let Some((key, row)) = held_row(input, (record.offset.unsigned_abs(), stamp), needs_reply) {
                        let changelog = changelog(&switch.to, store).into();
                        return calls
                            .held
                            .push((changelog, SourceRecord::new(call.partition, key, Some(row), now_ms)));
                    }
                }
                None => {}
            }
            *calls.lost.entry(call.topic.to_owned()).or_default() += 1;
        })
        .await?;
        Ok(calls)
    }

    /// Calls the functions of `for_each`, and returns what is lost. A failure must not leave the service without a live version.
    pub(super) async fn make(mut self, log: &Log<'_>) -> Vec<Finding> {
        for (operator, function, input) in self.functions {
            if !function(&input) {
                *self.lost.entry(operator).or_default() += 1;
            }
            // This thread also confirms the role of the version, and must notice a shutdown.
            log.timer.pause(Duration::ZERO).await;
        }
        let finding = |(operator, count)| {
            let reason = format!(
                "{count} calls of {operator} may be lost: they have failed when repeated, or their input could not be kept"
            );
            tracing::warn!("{reason}");
            Finding {
                output: String::new(),
                verdict: Verdict::Incomplete,
                reason,
            }
        };
        self.lost.into_iter().map(finding).collect()
    }
}
