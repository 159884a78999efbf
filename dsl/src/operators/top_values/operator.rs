//! Applies records and expiries to the scores, and keeps the list of each key in step.
//!
//! Under at-least-once, a restored list can be older than its scores. The records and expiries that changed them are
//! then repeated, so each one corrects the place of its item, even if it is late or changes no score.
use std::{rc::Rc, sync::Arc};

use millstream_state::{Headers, StateError, internal::Row};

use super::{
    Definition, List,
    scores::{Rank, ScoreRow, Scores, split},
    sum::{Score, score_of},
};
use crate::{
    engine::{
        Change, DropReason, HandlerState, NodeFactory, ProcessError, ProcessErrorKind, ProcessResult, Receiver, Record,
        TaskContext, Upcoming, deadlines::Expiry, factory::factory, port,
    },
    operators::{
        FeatureError, Numeric,
        number::sealed::Number,
        top_n::{rank::reposition, resize::Resize},
    },
    serde::{
        NormalizedKeys,
        framing::{Reader, put_field},
        write_key,
    },
    store::composite::malformed,
    table::{
        encode, faults, getter,
        output::{Forwarder, Rows, Scratch, ScratchCell},
    },
};

const MAX_ITEM_BYTES: usize = 1_024;
/// No sum of such weights overflows an `f64`.
const MAX_FLOAT_WEIGHT: f64 = 1e19;

type Result<T> = std::result::Result<T, Box<ProcessError>>;
/// The score of an item before and after a record or an expiry.
type OldAndNew = [Option<Score>; 2];
type KeyAndItem<'a> = (&'a [u8], &'a [u8]);

struct TopValues<K, V, I, N: Numeric> {
    definition: Arc<Definition<K, V, I, N>>,
    scores: Scores,
    expiry: Option<Rc<Expiry>>,
    lists: Rows<K, List<I, N>>,
    output: Rc<Forwarder<K, List<I, N>>>,
    resize: Resize,
    scratch: ScratchCell,
}

impl<K, V, I, N: Numeric> AsRef<Resize> for TopValues<K, V, I, N> {
    fn as_ref(&self) -> &Resize {
        &self.resize
    }
}

pub(super) fn operator<K: 'static, V: 'static, I: 'static, N: Numeric>(
    definition: Arc<Definition<K, V, I, N>>,
    send_old: bool,
) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        let (top, (lists, output)) = (&definition.top, definition.lists.open(scope, send_old)?);
        let operator = Rc::new(TopValues {
            definition: definition.clone(),
            scores: Scores {
                store: getter::key_value(scope, &top.scores_name())?,
                scale: top.scale::<N>(),
            },
            expiry: scope.context().expiry(&top.scores_name()),
            lists,
            output,
            resize: Resize::new(getter::key_value(scope, &top.name)?, top.n),
            scratch: ScratchCell::default(),
        });
        let (started, timed) = (operator.clone(), operator.clone());
        scope.on_init(move |cx| Resize::schedule(&started, cx, TopValues::rank_again));
        if let Some(expiry) = &operator.expiry {
            expiry.on_due(move |cx, row, time| timed.expire(cx, row, time));
        }
        Ok(port::<K, V>(operator))
    })
}

impl<K: 'static, V: 'static, I: 'static, N: Numeric> Receiver<K, V> for Rc<TopValues<K, V, I, N>> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let no_value = self
            .definition
            .null_check
            .iter()
            .any(|serde| serde.is_null(record.value));
        if no_value || self.lists.key.is_null(record.key) {
            cx.drop_record(&self.lists.node, DropReason::Null);
            return Ok(());
        }
        let (mut scratch, origin) = (self.scratch.take(), (record.timestamp, record.headers));
        let result = match self.add(cx, &record, &mut scratch) {
            Ok(Some((key_and_item, scores))) => self.update_list(cx, key_and_item, scores, origin),
            Ok(None) => Ok(()),
            Err(error) => cx.operator_failed(error, origin.0, origin.1),
        };
        self.scratch.replace(scratch);
        result
    }

    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.lists.reuse_key_bytes && self.lists.store.expect_reads(next)
    }
}

impl<K: 'static, V: 'static, I: 'static, N: Numeric> TopValues<K, V, I, N> {
    fn stored<T>(&self, result: std::result::Result<T, StateError>) -> Result<T> {
        result.map_err(|error| faults::store(&self.lists.node, error))
    }

    fn invalid(&self, error: fn(Arc<str>) -> FeatureError) -> Box<ProcessError> {
        let node = &self.lists.node;
        ProcessError::caused(ProcessErrorKind::InvalidArgument, node, error(node.clone()))
    }

    /// Serializes the item of a record into `bytes` and returns its weight, unless the record is left out.
    fn weigh(&self, cx: &TaskContext, value: &V, bytes: &mut Vec<u8>) -> Result<Option<Number>> {
        let (node, definition) = (&self.lists.node, &*self.definition);
        let (item, weight) = cx.call(node, || (definition.weigh)(value))?;
        let _keys = NormalizedKeys::when(cx.exact_rules.is_exact);
        let has_item = write_key(&*definition.item, &item, bytes).map_err(|e| faults::write("value", node, e))?;
        match weight.number().filter(|_| has_item) {
            Some(Number::Float(x)) if !x.is_finite() => Err(self.invalid(FeatureError::NotFinite)),
            Some(Number::Float(x)) if x > MAX_FLOAT_WEIGHT => Err(self.invalid(FeatureError::TooLarge)),
            Some(Number::Int(..0) | Number::Float(..0.0)) => Err(self.invalid(FeatureError::Negative)),
            Some(_) if bytes.len() > MAX_ITEM_BYTES => Err(self.invalid(FeatureError::TooLong)),
            weight => Ok(weight),
        }
    }

    /// Adds a record to the score of its item.
    fn add<'a>(
        &self,
        cx: &TaskContext,
        record: &Record<'a, K, V>,
        scratch: &'a mut Scratch,
    ) -> Result<Option<(KeyAndItem<'a>, OldAndNew)>> {
        let Some(weight) = self.weigh(cx, record.value, &mut scratch.value)? else {
            return Ok(None);
        };
        let key = self.lists.key_bytes(record.key, record.key_bytes, &mut scratch.key)?;
        let (item, time) = (&scratch.value[..], record.timestamp);
        let before = self.stored(self.scores.get(key, item))?;
        let old = before.as_ref().map(|row| row.sum.score);
        let included = before.as_ref().map(|row| row.included).unwrap_or_default();
        let has_horizon = self.definition.top.horizon_ms.is_some();
        let is_expired = self.expiry.iter().any(|expiry| expiry.is_expired(time)) || time < included.subtracted.0;
        if is_expired && (has_horizon || before.is_none()) {
            cx.drop_record(&self.lists.node, DropReason::Late);
            return Ok(cx.defers_deletions().then_some(((key, item), [old, old])));
        }
        let newest = before.as_ref().map_or(time, |row| row.time.max(time));
        let sum = self.scores.scale.add(before.map(|row| row.sum), weight, time);
        let sum = sum.ok_or_else(|| self.invalid(FeatureError::Overflow))?;
        let (mut row, context) = (
            ScoreRow {
                sum,
                time: newest,
                included,
            },
            cx.update_context(time, record.headers),
        );
        if has_horizon {
            self.stored(self.scores.put_weight((key, item), weight, &mut row.included, &context))?;
        }
        self.stored(self.scores.put(key, item, &row, &context))?;
        Ok(Some(((key, item), [old, Some(row.sum.score)])))
    }

    /// Deletes a score row, or subtracts and deletes a weight row.
    fn expire(&self, cx: &TaskContext, due_row: &[u8], time: i64) -> ProcessResult {
        let (key, item, sequence) = self.stored(split(due_row).ok_or_else(|| malformed(&self.scores.store)))?;
        cx.in_deferred_result(&key, || {
            let (before, context) = (
                self.stored(self.scores.get(&key, item))?,
                cx.update_context(time, cx.no_headers()),
            );
            let (old, mut new) = (before.as_ref().map(|row| row.sum.score), None);
            if let Some((row, sequence)) = before.zip(sequence) {
                let row = self.stored(self.scores.subtract(row, due_row, sequence))?;
                self.stored(self.scores.put(&key, item, &row, &context))?;
                new = Some(row.sum.score);
            }
            self.stored(self.scores.store.put_scored(due_row, None, time, &context))?;
            self.update_list(cx, (&key, item), [old, new], (time, cx.no_headers()))
        })
    }

    /// Returns the ranks of a stored list, in which `item` has the score `old`. Returns `None` if a score is missing.
    fn ranks<'a>(
        &self,
        (key, item): KeyAndItem<'_>,
        old: Option<Score>,
        list: &'a [u8],
    ) -> Result<Option<Vec<Rank<&'a [u8]>>>> {
        let (mut list, mut ranks) = (Reader(list), Vec::with_capacity(self.definition.top.n + 1));
        while !list.is_empty() {
            let pair = list
                .bytes()
                .and_then(|listed| Ok((listed, Reader(list.bytes()?).array::<8>()?)));
            let (listed, bits) =
                pair.map_err(|e| faults::row::<List<I, N>>(&self.lists.node, &self.lists.node, e.into()))?;
            // The decayed scores in a list are rounded, possibly to zero.
            let score = match self.scores.scale.decays() {
                false => Some(score_of(bits)),
                true if listed == item => old,
                true => self.stored(self.scores.get(key, listed))?.map(|row| row.sum.score),
            };
            let Some(score) = score else { return Ok(None) };
            ranks.push((score, listed));
        }
        ranks.sort_unstable();
        Ok(Some(ranks))
    }

    fn update_list(
        &self,
        cx: &TaskContext,
        (key, item): KeyAndItem<'_>,
        [old, new]: OldAndNew,
        origin: (i64, &Headers),
    ) -> ProcessResult {
        self.resize.check_n(cx);
        let (n, mut buffer) = (self.definition.top.n, Vec::new());
        let stored_at = self.lists.get(key, &mut buffer)?;
        let stored = if stored_at.is_some() { &buffer[..] } else { &[] };
        let known = self.ranks((key, item), old, stored)?;
        let (mut ranks, rest) = match known.filter(|ranks| ranks.len() == n || !self.resize.is_running()) {
            Some(mut ranks) => {
                let gap_after = reposition(&mut ranks, n, |rank| rank.1 == item, new.map(|score| (score, item)));
                let rest = gap_after.map_or(Ok(Vec::new()), |_| self.scores.best(key, gap_after, &ranks, 1));
                (ranks, self.stored(rest)?)
            }
            None => (Vec::new(), self.stored(self.scores.best(key, None, &[], n))?),
        };
        ranks.extend(rest.iter().map(|(score, item)| (*score, &item[..])));
        let (list, time) = self.serialize(cx, key, &ranks, origin.0.max(stored_at.unwrap_or(0)))?;
        // Decayed scores belong to the timestamp of their list, which may have changed.
        if list == stored && (list.is_empty() || !self.scores.scale.decays()) {
            return Ok(());
        }
        self.publish(cx, key, [stored, &list], time, origin)
    }

    fn rank_again(&self, cx: &TaskContext, row: &Row) -> ProcessResult {
        let ranks = self.stored(self.scores.best(&row.key, None, &[], self.definition.top.n))?;
        let (list, time) = self.serialize(cx, &row.key, &ranks, row.timestamp)?;
        if *list == *row.value {
            return Ok(());
        }
        self.publish(cx, &row.key, [&row.value, &list], time, (time, cx.no_headers()))
    }

    /// Returns a list in the format of its store, and its timestamp.
    fn serialize(
        &self,
        cx: &TaskContext,
        key: &[u8],
        ranks: &[Rank<impl AsRef<[u8]>>],
        mut time: i64,
    ) -> Result<(Vec<u8>, i64)> {
        // A restored score can be newer than a repeated record, and would grow if it were reported as of that record.
        if self.scores.scale.decays() && cx.defers_deletions() {
            for (_, item) in ranks {
                time = self
                    .stored(self.scores.get(key, item.as_ref()))?
                    .map_or(time, |row| row.time.max(time));
            }
        }
        let mut list = Vec::with_capacity(24 * ranks.len());
        for (score, item) in ranks {
            put_field(Some(item.as_ref()), &mut list);
            put_field(Some(&self.scores.scale.report(*score, time)), &mut list);
        }
        Ok((list, time))
    }

    /// Stores and forwards a list. It is deserialized only if no record cache takes it.
    fn publish(
        &self,
        cx: &TaskContext,
        key: &[u8],
        old_and_new: [&[u8]; 2],
        timestamp: i64,
        origin: (i64, &Headers),
    ) -> ProcessResult {
        let (lists, node) = (&self.lists, &self.lists.node);
        let [old, new] = old_and_new.map(|list| (!list.is_empty()).then_some(list));
        // The score has changed already, so no handler may skip a list that the changelog rejects.
        let outcome = lists.put_bytes(cx, key, new, timestamp, origin).map_err(|mut error| {
            error.handler_state = HandlerState::Handled;
            error
        })?;
        if lists.store.is_cached() {
            return self.output.flush_cache_if_full(cx, &lists.store);
        }
        let decode = |list: Option<&[u8]>| list.map(|list| lists.decode(list)).transpose();
        let (old, new) = (decode(old.filter(|_| self.output.send_old))?, decode(new)?);
        let change = Change {
            key: &encode::decode(node, node, &lists.key, key)?,
            new: new.as_ref(),
            old: old.as_ref(),
            is_latest: true,
            timestamp,
            headers: origin.1,
            key_bytes: None,
        };
        self.output.forward_stored(cx, lists, (key, outcome), change)
    }
}
