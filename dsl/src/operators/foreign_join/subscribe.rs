//! The primary side of the join: converts row updates into subscriptions to foreign keys.
//!
//! A row whose foreign key changes first cancels its old subscription. Each subscription carries the hash of the row's
//! value, so that a response to an older value can be detected.
use std::{cell::RefCell, rc::Rc, sync::Arc};

use millstream_state::Headers;

use crate::{
    engine::{BoxError, Change, Children, DropReason, ProcessError, ProcessResult, Record, TableReceiver, TaskContext},
    serde::{Serde, SerdeError, SharedSerde, framing::Malformed, normalized, write_key},
    table::{
        emitted::{Emitted, old_and_new},
        faults,
    },
};

use crate::operators::key_pair::KeyPair;

use super::{
    delayed::DelayedTable,
    hash::hash128,
    latest::LatestSubscriptions,
    wire::{Instruction, Subscription, UpdateNumber},
};

/// Extracts the foreign key of a row, if it has one.
pub(super) type Extractor<K, V, KO> = Arc<dyn Fn(&K, &V) -> Result<Option<KO>, BoxError> + Send + Sync>;

/// Makes equal foreign keys one key, like all that an exact topology computes.
pub(super) fn normalizing<K: 'static, V: 'static, KO: 'static>(
    extract: Extractor<K, V, KO>,
    serde: SharedSerde<KO>,
) -> Extractor<K, V, KO> {
    Arc::new(move |key, value| Ok(extract(key, value)?.map(|found| normalized(&*serde, &found).unwrap_or(found))))
}

pub(super) struct Subscribe<K, V, KO> {
    pub(super) node: Arc<str>,
    pub(super) is_left_join: bool,
    pub(super) versioned: bool,
    pub(super) extractor: Extractor<K, V, KO>,
    pub(super) key: SharedSerde<K>,
    /// Whether incoming key bytes were serialized by `key`.
    pub(super) reuse_key_bytes: bool,
    pub(super) value: SharedSerde<V>,
    pub(super) foreign_key: SharedSerde<KO>,
    /// The latest subscription of each row. Set only if equal values can serialize to different bytes.
    pub(super) latest: Option<Rc<LatestSubscriptions>>,
    pub(super) children: Children<Option<KO>, Subscription>,
    pub(super) scratch: RefCell<Scratch>,
    pub(super) emitted: Option<Emitted<K, Option<KO>>>,
    /// Whether a foreign row can vanish without a tombstone, because a function of its table has changed.
    pub(super) is_foreign_computed: bool,
    /// Set if each update needs its result.
    pub(super) delayed: Option<Rc<DelayedTable<K, V>>>,
}

/// The stored form of a row's foreign key: the byte 1 and the key, or the byte 0 if the row has none.
pub(super) struct ReferenceSerde<KO>(pub(super) SharedSerde<KO>);

impl<KO> Serde<Option<KO>> for ReferenceSerde<KO> {
    fn serialize(&self, key: &Option<KO>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.push(u8::from(key.is_some()));
        key.as_ref().map_or(Ok(()), |key| self.0.serialize_key(key, out))
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Option<KO>, SerdeError> {
        match bytes {
            [0] => Ok(None),
            [1, key @ ..] => self.0.deserialize(key).map(Some),
            _ => Err(Malformed.into()),
        }
    }
}

#[derive(Default)]
pub(super) struct Scratch {
    subscription: Subscription,
    value: Vec<u8>,
    foreign_keys: KeyPair,
}

/// The foreign key of a row. `None` if there is no row, and `Some(None)` if the row has no foreign key.
type Reference<KO> = Option<Option<KO>>;

/// The foreign key and instruction of up to two subscriptions: first for the row's old foreign key, then for the new.
type Plan<KO> = [Option<(Option<KO>, Instruction)>; 2];

impl<K, V: 'static, KO> Subscribe<K, V, KO> {
    fn extract(&self, cx: &TaskContext, key: &K, value: Option<&V>) -> Result<Reference<KO>, Box<ProcessError>> {
        let Some(value) = value else { return Ok(None) };
        let extracted = cx.try_call(&self.node, || (self.extractor)(key, value))?;
        Ok(Some(extracted.filter(|key| !self.foreign_key.is_null(key))))
    }

    fn plan(
        &self,
        cx: &TaskContext,
        change: &Change<'_, K, V>,
        scratch: &mut Scratch,
    ) -> Result<Plan<KO>, Box<ProcessError>> {
        let [old, new] = old_and_new(cx, change, self.emitted.as_ref(), |row| {
            self.extract(cx, change.key, row)
        })?;
        match (&old, &new) {
            (None, None) => return Ok([None, None]),
            // A row without a foreign key has no result.
            (_, Some(None)) if !self.is_left_join => cx.drop_record(&self.node, DropReason::Null),
            _ => {}
        }
        let (old, new) = (old.flatten(), new.flatten());
        scratch.foreign_keys.clear();
        let foreign_key_changed = match (&old, &new) {
            (Some(old), Some(new)) => {
                let same = scratch.foreign_keys.are_equal(&*self.foreign_key, old, new);
                !same.map_err(|e| faults::write("foreign key", &self.node, e))?
            }
            (old, _) => old.is_some(),
        };
        Ok(if self.is_left_join {
            left_plan(old, new, foreign_key_changed)
        } else if self.is_foreign_computed && old.is_some() && !foreign_key_changed {
            [None, Some((new, Instruction::SubscribeAndRespond))]
        } else {
            inner_plan(old, new, foreign_key_changed)
        })
    }

    /// Returns the headers for the last subscription of an update that needs its result.
    fn numbered_headers(
        &self,
        cx: &TaskContext,
        change: &Change<'_, K, V>,
        plan: &Plan<KO>,
    ) -> Result<Option<Headers>, Box<ProcessError>> {
        let Some(delayed) = self.delayed.as_ref().filter(|_| plan.iter().any(Option::is_some)) else {
            return Ok(None);
        };
        let (number, has_result) = (delayed.defer(cx, change)?, true);
        Ok(Some(UpdateNumber { number, has_result }.added_to(change.headers)))
    }

    fn prepare(
        &self,
        cx: &TaskContext,
        change: &Change<'_, K, V>,
        scratch: &mut Scratch,
    ) -> Result<(), Box<ProcessError>> {
        let hash = match change.new {
            None => None,
            Some(value) => {
                let written = cx.encoded.write(&*self.value, value, &mut scratch.value);
                written.map_err(|e| faults::write("value", &self.node, e))?;
                Some(hash128(&scratch.value))
            }
        };
        let subscription = &mut scratch.subscription;
        subscription.hash = hash;
        subscription.partition = Some(cx.task_partition());
        match change.key_bytes {
            Some(bytes) if self.reuse_key_bytes => {
                subscription.primary_key.clear();
                subscription.primary_key.extend_from_slice(bytes);
            }
            _ => {
                write_key(&*self.key, change.key, &mut subscription.primary_key)
                    .map_err(|e| faults::write("key", &self.node, e))?;
            }
        }
        Ok(())
    }
}

fn left_plan<KO>(old: Option<KO>, new: Option<KO>, foreign_key_changed: bool) -> Plan<KO> {
    let cancelled = old.filter(|_| foreign_key_changed);
    [
        cancelled.map(|old| (Some(old), Instruction::Unsubscribe)),
        // A row without a foreign key still needs a result or a tombstone.
        Some((new, Instruction::SubscribeAndRespond)),
    ]
}

fn inner_plan<KO>(old: Option<KO>, new: Option<KO>, foreign_key_changed: bool) -> Plan<KO> {
    match (old, new) {
        // The result for the old foreign key may have to be deleted, so always request a response.
        (Some(old), Some(new)) if foreign_key_changed => [
            Some((Some(old), Instruction::Unsubscribe)),
            Some((Some(new), Instruction::SubscribeAndRespond)),
        ],
        (Some(old), None) => [Some((Some(old), Instruction::UnsubscribeAndRespond)), None],
        (_, new) => [
            None,
            new.map(|new| (Some(new), Instruction::SubscribeAndRespondIfFound)),
        ],
    }
}

impl<K: 'static, V: 'static, KO: 'static> TableReceiver<K, V> for Subscribe<K, V, KO> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult {
        if self.versioned && !change.is_latest {
            // An out-of-order update: the latest version has already been sent.
            cx.count_dropped_as(DropReason::Superseded);
            return Ok(());
        }
        let mut scratch = self.scratch.take();
        let planned = self
            .plan(cx, &change, &mut scratch)
            .and_then(|plan| self.prepare(cx, &change, &mut scratch).map(|()| plan))
            .and_then(|plan| Ok((self.numbered_headers(cx, &change, &plan)?, plan)));
        let result = match planned {
            Err(error) => cx.operator_failed(error, change.timestamp, change.headers),
            Ok((numbered, plan)) => {
                let subscription = &mut scratch.subscription;
                if let Some(latest) = &self.latest {
                    latest.record(subscription);
                }
                let mut subscriptions = plan.into_iter().zip(scratch.foreign_keys.bytes());
                subscriptions.try_for_each(|(planned, key_bytes)| {
                    let Some((key, instruction)) = planned else {
                        return Ok(());
                    };
                    subscription.instruction = instruction;
                    let headers = numbered.as_ref().filter(|_| instruction != Instruction::Unsubscribe);
                    let record = Record::new(
                        &key,
                        &*subscription,
                        change.timestamp,
                        headers.unwrap_or(change.headers),
                    );
                    self.children.forward(cx, Record { key_bytes, ..record })
                })
            }
        };
        self.scratch.replace(scratch);
        result
    }
}
