//! The groups whose changed lists wait for the next commit or promise, so that only the last list of each is sent.
//!
//! A list keeps the stamp of its last change. The lists are sent in the order of their stamps, and before the task promises
//! a higher one, so the topic stays ordered.
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use millstream_state::{Headers, StateError, internal::UpdateContext};

use super::index::{Index, TOP};
use crate::engine::{ProcessResult, Stamp, TaskContext};

/// The lists are sent early when those that they replace have this size.
const MAX_BYTES: usize = 1 << 20;

pub(super) struct UnsentList {
    /// The list that was sent last.
    pub(super) replaced: Vec<u8>,
    pub(super) timestamp: i64,
    pub(super) headers: Headers,
    stamp: (Stamp, usize),
}

#[derive(Default)]
pub(super) struct Unsent {
    groups: RefCell<BTreeMap<Vec<u8>, UnsentList>>,
    bytes: Cell<usize>,
}

impl Unsent {
    /// Notes a change of a group's list, before that is written to `index`.
    pub(super) fn note(
        &self,
        cx: &TaskContext,
        (index, group): (&Index, &[u8]),
        context: &dyn UpdateContext,
    ) -> Result<(), StateError> {
        let (timestamp, headers, stamp) = (
            context.timestamp(),
            context.headers().clone(),
            cx.collector().stamp(false),
        );
        let mut groups = self.groups.borrow_mut();
        if let Some(list) = groups.get_mut(group) {
            (list.timestamp, list.headers, list.stamp) = (list.timestamp.max(timestamp), headers, stamp);
            return Ok(());
        }
        let replaced = index.get(TOP, group)?;
        self.bytes
            .update(|bytes| bytes + size_of::<UnsentList>() + group.len() + replaced.len());
        let list = UnsentList {
            replaced,
            timestamp,
            headers,
            stamp,
        };
        groups.insert(group.to_vec(), list);
        Ok(())
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.get() >= MAX_BYTES
    }

    /// Calls `send` for each group, whose output then has the stamp of the group's last change.
    pub(super) fn drain(&self, cx: &TaskContext, send: impl Fn(&[u8], &UnsentList) -> ProcessResult) -> ProcessResult {
        if self.bytes.take() == 0 {
            return Ok(());
        }
        let (mut groups, current) = (Vec::from_iter(self.groups.take()), cx.collector().stamp(false));
        groups.sort_by_key(|(_, list)| list.stamp);
        let sent = groups.iter().try_for_each(|(group, list)| {
            cx.collector().set_stamp(list.stamp);
            send(group, list)
        });
        cx.collector().set_stamp(current);
        sent
    }
}
