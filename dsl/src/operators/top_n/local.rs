//! Ranks the rows of one task, and sends `partition(4) ++ list` whenever the list of a group's top N rows changes.
//!
//! Under at-least-once processing, a change can reach the changelog while the record with its list is lost. The
//! reprocessed input then changes nothing in the store, so it would send no list. A group is therefore marked as
//! *unconfirmed* until its list is acknowledged, and the lists of unconfirmed groups are sent again after a failure.
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    sync::Arc,
};

use millstream_state::{Headers, StateError, internal::UpdateContext};

use super::{
    index::{GroupRank, Index, SETTINGS, TOP, UNCONFIRMED},
    rank::sortable,
    resize::LISTS_RESIZED_PER_STEP,
    unsent::Unsent,
};
use crate::{
    engine::{
        Cancellable, Change, Children, DropReason, NodeFactory, ProcessError, ProcessErrorKind, ProcessResult, Record,
        TableReceiver, TaskContext, backfill::TableRole, factory::factory, mutants::is_injected, table_port,
    },
    operators::{FeatureError, number::sealed::Number},
    serde::{NormalizedKeys, SharedSerde, write_key},
    table::{encode, faults, getter},
};

/// The task requests a commit when this many groups are unconfirmed.
const MAX_UNCONFIRMED_GROUPS: usize = 100_000;

type Select<K, V, G> = Box<dyn Fn(&K, &V) -> (G, Option<Number>) + Send + Sync>;

pub(super) struct Ranking<K, V, G> {
    pub(super) name: Arc<str>,
    pub(super) n: usize,
    pub(super) is_float: bool,
    pub(super) versioned: bool,
    pub(super) key: SharedSerde<K>,
    pub(super) group: SharedSerde<G>,
    pub(super) select: Select<K, V, G>,
}

struct Local<K, V, G> {
    node: Arc<str>,
    ranking: Arc<Ranking<K, V, G>>,
    index: Index,
    children: Children<G, Vec<u8>>,
    is_recovered: Cell<bool>,
    unconfirmed: RefCell<BTreeSet<Vec<u8>>>,
    /// Whether only the last result of each group is defined.
    needs_only_last: bool,
    unsent: Unsent,
    /// While the lists are rebuilt for a new N: the next group to rebuild, and the punctuation that does the work.
    resizing: RefCell<Option<(Vec<u8>, Cancellable)>>,
}

pub(super) fn operator<K: 'static, V: 'static, G: 'static>(ranking: Ranking<K, V, G>) -> Arc<dyn NodeFactory> {
    let ranking = Arc::new(ranking);
    factory(move |scope| {
        let local = Rc::new(Local {
            node: scope.name().clone(),
            ranking: ranking.clone(),
            index: Index {
                store: getter::key_value(scope, scope.name())?,
                n: ranking.n,
            },
            children: scope.children()?,
            is_recovered: Cell::new(false),
            unconfirmed: RefCell::default(),
            needs_only_last: scope.context().exact_rules.only_written.contains(&ranking.name),
            unsent: Unsent::default(),
            resizing: RefCell::default(),
        });
        let is_new = local.map_error(local.index.get(SETTINGS, &[]))?.is_empty();
        scope.set_table_role(TableRole::Consumer {
            id: local.node.clone(),
            is_new,
        });
        let (started, flushed, acknowledged) = (local.clone(), local.clone(), local.clone());
        scope.on_init(move |cx| started.check_settings(cx));
        // Also recover on a flush, because the reprocessed input may never reach this operator.
        scope.on_flush(move |cx| flushed.recover(cx).and_then(|()| flushed.send_unsent(cx)));
        let promising = local.clone();
        scope.before_promise(move |cx| promising.send_unsent(cx));
        scope.on_acknowledged(move |cx| acknowledged.confirm(cx));
        Ok(table_port::<K, V>(local))
    })
}

fn task_update_context(cx: &TaskContext) -> impl UpdateContext + '_ {
    cx.update_context(cx.stream_time().max(0), cx.no_headers())
}

impl<K: 'static, V: 'static, G: 'static> Local<K, V, G> {
    fn map_error<T>(&self, result: Result<T, StateError>) -> Result<T, Box<ProcessError>> {
        result.map_err(|error| faults::store(&self.node, error))
    }

    /// Returns the value of the `SETTINGS` row. Its N is 0 while the lists are being rebuilt.
    fn settings(&self) -> Vec<u8> {
        let n = if self.resizing.borrow().is_some() {
            0
        } else {
            self.ranking.n as u64
        };
        [&[u8::from(self.ranking.is_float)][..], &n.to_be_bytes()].concat()
    }

    fn check_settings(self: &Rc<Self>, cx: &TaskContext) -> ProcessResult {
        let (stored, wanted) = (self.map_error(self.index.get(SETTINGS, &[]))?, self.settings());
        if stored.is_empty() || stored == wanted {
            return Ok(());
        }
        if stored.first() != wanted.first() {
            let message =
                "the stored scores have another type; change it back, or rename the ranking and reprocess its input";
            return Err(ProcessError::new(ProcessErrorKind::Store, &self.node, message));
        }
        let this = Rc::downgrade(self);
        let step = move |cx: &TaskContext, _: i64| this.upgrade().map_or(Ok(()), |this| this.resize(cx));
        let punctuation = cx.schedule_steps(&self.node, Rc::new(step));
        self.resizing.replace(Some((Vec::new(), punctuation)));
        let this = Rc::downgrade(self);
        cx.marks.add_reranking(Box::new(move |_| {
            this.upgrade().is_some_and(|this| this.resizing.borrow().is_some())
        }));
        Ok(())
    }

    fn resize(&self, cx: &TaskContext) -> ProcessResult {
        self.recover(cx)?;
        let Some((from, punctuation)) = self.resizing.take() else {
            return Ok(());
        };
        let (groups, context) = (
            self.map_error(self.index.groups(TOP, &from, LISTS_RESIZED_PER_STEP + 1))?,
            task_update_context(cx),
        );
        for group in groups.iter().take(LISTS_RESIZED_PER_STEP) {
            self.rebuild(cx, group, &context)?;
        }
        if let Some(next) = groups.get(LISTS_RESIZED_PER_STEP) {
            self.resizing.replace(Some((next.clone(), punctuation)));
            return Ok(());
        }
        punctuation.cancel();
        self.map_error(self.index.put(SETTINGS, &[], &self.settings(), &context))
    }

    /// Runs once after the task is opened. Updates `SETTINGS`, and sends the lists of unconfirmed groups again.
    fn recover(&self, cx: &TaskContext) -> ProcessResult {
        if self.is_recovered.replace(true) {
            return Ok(());
        }
        let context = task_update_context(cx);
        if self.map_error(self.index.get(SETTINGS, &[]))? != self.settings() {
            self.map_error(self.index.put(SETTINGS, &[], &self.settings(), &context))?;
        }
        for group in self.map_error(self.index.groups(UNCONFIRMED, &[], usize::MAX))? {
            self.rebuild(cx, &group, &context)?;
            if !cx.defers_deletions() {
                self.map_error(self.index.put(UNCONFIRMED, &group, &[], &context))?;
            }
        }
        Ok(())
    }

    fn mark_unconfirmed(&self, cx: &TaskContext, group: &[u8], context: &dyn UpdateContext) -> ProcessResult {
        let mut unconfirmed = self.unconfirmed.borrow_mut();
        if cx.defers_deletions() && !unconfirmed.contains(group) && !is_injected("TopNListNotResent") {
            self.map_error(self.index.put(UNCONFIRMED, group, &[1], context))?;
            unconfirmed.insert(group.to_vec());
            if unconfirmed.len() >= MAX_UNCONFIRMED_GROUPS {
                cx.request_commit();
            }
        }
        Ok(())
    }

    fn confirm(&self, cx: &TaskContext) -> Result<bool, Box<ProcessError>> {
        let groups = self.unconfirmed.take();
        for group in &groups {
            self.map_error(self.index.put(UNCONFIRMED, group, &[], &task_update_context(cx)))?;
        }
        Ok(!groups.is_empty())
    }

    fn rebuild(&self, cx: &TaskContext, group: &[u8], context: &dyn UpdateContext) -> ProcessResult {
        self.send_unsent(cx)?;
        self.mark_unconfirmed(cx, group, context)?;
        let list = self.map_error(self.index.list_after(group, &[], self.ranking.n, context))?;
        self.publish(cx, group, &list, context)
    }

    fn publish(&self, cx: &TaskContext, group: &[u8], list: &[u8], context: &dyn UpdateContext) -> ProcessResult {
        self.map_error(self.index.put(TOP, group, list, context))?;
        self.send(cx, group, list, (context.timestamp(), context.headers()))
    }

    fn publish_later(&self, cx: &TaskContext, group: &[u8], list: &[u8], context: &dyn UpdateContext) -> ProcessResult {
        self.map_error(self.unsent.note(cx, (&self.index, group), context))?;
        self.map_error(self.index.put(TOP, group, list, context))?;
        match self.unsent.is_full() {
            true => self.send_unsent(cx),
            false => Ok(()),
        }
    }

    fn send_unsent(&self, cx: &TaskContext) -> ProcessResult {
        self.unsent.drain(cx, |group, unsent| {
            let list = self.map_error(self.index.get(TOP, group))?;
            match list == unsent.replaced {
                true => Ok(()),
                false => self.send(cx, group, &list, (unsent.timestamp, &unsent.headers)),
            }
        })
    }

    fn send(
        &self,
        cx: &TaskContext,
        group: &[u8],
        list: &[u8],
        (timestamp, headers): (i64, &Headers),
    ) -> ProcessResult {
        let group = encode::decode(&self.node, &self.node, &self.ranking.group, group)?;
        let message = [&cx.task_partition().to_be_bytes()[..], list].concat();
        self.children
            .forward(cx, Record::new(&group, &message, timestamp, headers))
    }

    fn select(
        &self,
        cx: &TaskContext,
        change: &Change<'_, K, V>,
        key: &[u8],
    ) -> Result<Option<GroupRank>, Box<ProcessError>> {
        let ranking = &*self.ranking;
        let selected = cx.call(&self.node, || {
            change.new.map(|value| (ranking.select)(change.key, value))
        })?;
        let Some((group, Some(score))) = selected else {
            return Ok(None);
        };
        let score = sortable(score).ok_or_else(|| {
            let error = FeatureError::NotFinite(ranking.name.clone());
            ProcessError::caused(ProcessErrorKind::InvalidArgument, &self.node, error)
        })?;
        let (_keys, mut bytes) = (NormalizedKeys::when(cx.exact_rules.is_exact), Vec::new());
        let has_group =
            write_key(&*ranking.group, &group, &mut bytes).map_err(|e| faults::write("group", &self.node, e))?;
        Ok(has_group.then(|| GroupRank::new(&bytes, &score, key)))
    }

    fn update(
        &self,
        cx: &TaskContext,
        key: &[u8],
        new: Option<GroupRank>,
        context: &dyn UpdateContext,
    ) -> ProcessResult {
        let old = self.map_error(self.index.group_rank(key))?;
        if old == new {
            return Ok(());
        }
        let is_resizing = self.resizing.borrow().is_some();
        let (mut top, mut groups) = ([old.as_ref(), new.as_ref()], Vec::new());
        for slot in &mut top {
            let Some(group_rank) = *slot else { continue };
            if is_resizing || self.map_error(self.index.is_top(group_rank))? {
                self.mark_unconfirmed(cx, &group_rank.group, context)?;
                groups.push(&group_rank.group);
            } else {
                *slot = None;
            }
        }
        self.map_error(self.index.move_row(key, old.as_ref(), new.as_ref(), context))?;
        groups.dedup();
        groups.into_iter().try_for_each(|group| {
            if is_resizing {
                return self.rebuild(cx, group, context);
            }
            let list = self.map_error(self.index.updated_list(group, top[0], top[1], context))?;
            match self.needs_only_last && cx.merges_updates.get() {
                true => self.publish_later(cx, group, &list, context),
                false => self.publish(cx, group, &list, context),
            }
        })
    }
}

impl<K: 'static, V: 'static, G: 'static> TableReceiver<K, V> for Rc<Local<K, V, G>> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult {
        if self.ranking.versioned && !change.is_latest {
            return Ok(());
        }
        self.recover(cx)?;
        let failed = |error| cx.operator_failed(error, change.timestamp, change.headers);
        let mut key = Vec::new();
        match write_key(&*self.ranking.key, change.key, &mut key) {
            Ok(true) => {}
            Ok(false) => {
                cx.drop_record(&self.node, DropReason::Null);
                return Ok(());
            }
            Err(error) => return failed(faults::write("key", &self.node, error)),
        }
        // If `select` fails and the exception handler continues, the old score is outdated, so unrank the row.
        let new = self
            .select(cx, &change, &key)
            .or_else(|error| failed(error).map(|()| None))?;
        self.update(cx, &key, new, &cx.update_context(change.timestamp, change.headers))
    }
    fn receive_omitted(&self, cx: &TaskContext, tombstone: Change<'_, K, V>) -> ProcessResult {
        self.receive_change(cx, tombstone)
    }
}
