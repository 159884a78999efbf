//! The foreign side of the join: stores subscriptions, and responds immediately and whenever a foreign row changes.
use std::{cell::RefCell, rc::Rc, sync::Arc};

use millstream_state::{Headers, internal::KeyValueStore};

use crate::{
    engine::{Change, Children, DropReason, ProcessError, ProcessResult, Receiver, Record, TableReceiver, TaskContext},
    operators::prefixed_keys::put_prefix,
    serde::{Serde, SerdeError, SharedSerde, write, write_key},
    table::{faults, getter::ValueGetter},
    topology::keys::KeyCodec,
};

use super::keys::Router;
use super::recheck::is_recheck;
use super::wire::{
    FOREIGN_KEY_HEADER, Instruction, Subscription, SubscriptionResponse, SubscriptionSerde, UpdateNumber,
};

/// Stores or deletes a subscription, and forwards it.
pub(super) struct StoreSubscription<KO> {
    pub(super) node: Arc<str>,
    pub(super) store: Rc<KeyValueStore>,
    pub(super) foreign_key: SharedSerde<KO>,
    /// Re-encodes the primary key. Set if an earlier version may have serialized the same key differently.
    pub(super) primary_key: Option<Arc<dyn KeyCodec>>,
    pub(super) children: Children<Option<KO>, Subscription>,
    pub(super) scratch: RefCell<StoreSubscriptionScratch>,
}

#[derive(Default)]
pub(super) struct StoreSubscriptionScratch {
    foreign_key: Vec<u8>,
    row_key: Vec<u8>,
    row: Vec<u8>,
}

impl<KO> StoreSubscription<KO> {
    /// Applies the subscription to the store. A recheck (see `recheck.rs`) only reads the store, and returns `false` if
    /// the primary row has no stored subscription.
    fn store_subscription(
        &self,
        cx: &TaskContext,
        key: &KO,
        key_bytes: Option<&[u8]>,
        record: &Record<'_, Option<KO>, Subscription>,
    ) -> Result<bool, Box<ProcessError>> {
        let mut scratch = self.scratch.borrow_mut();
        let StoreSubscriptionScratch {
            foreign_key,
            row_key,
            row,
        } = &mut *scratch;
        let write_error = |e| faults::write("foreign key", &self.node, e);
        let bytes = match key_bytes {
            Some(bytes) => bytes,
            None => {
                write_key(&*self.foreign_key, key, foreign_key).map_err(write_error)?;
                foreign_key
            }
        };
        put_prefix(bytes, row_key).map_err(write_error)?;
        let primary_key = &record.value.primary_key;
        match &self.primary_key {
            Some(codec) => row_key.extend(codec.canonical(primary_key).map_err(|e| faults::read(&self.node, e))?),
            None => row_key.extend_from_slice(primary_key),
        }
        let row = match record.value.instruction {
            Instruction::Unsubscribe | Instruction::UnsubscribeAndRespond => None,
            Instruction::SubscribeAndRespond if is_recheck(record.headers) => {
                let found = self.store.get(row_key, row).map_err(|e| faults::store(&self.node, e))?;
                return Ok(found.is_some());
            }
            Instruction::SubscribeAndRespond | Instruction::SubscribeAndRespondIfFound => {
                write(&SubscriptionSerde, record.value, row)
                    .map_err(|e| faults::write("subscription", &self.node, e))?;
                Some(row.as_slice())
            }
        };
        let context = cx.update_context(record.timestamp, record.headers);
        self.store
            .put(row_key, row, record.timestamp, &context)
            .map(|()| true)
            .map_err(|e| faults::store(&self.node, e))
    }
}

impl<KO: 'static> Receiver<Option<KO>, Subscription> for StoreSubscription<KO> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, Option<KO>, Subscription>) -> ProcessResult {
        match record.key {
            None if record.value.instruction != Instruction::SubscribeAndRespond => {
                cx.drop_record(&self.node, DropReason::Null);
                Ok(())
            }
            // A left-join row without a foreign key gets a response, but is never stored.
            None => self.children.forward(cx, record),
            Some(key) => match self.store_subscription(cx, key, record.key_bytes, &record) {
                Ok(true) => self.children.forward(cx, record),
                Ok(false) => {
                    let without_result = Subscription {
                        instruction: Instruction::UnsubscribeAndRespond,
                        ..record.value.clone()
                    };
                    self.children.forward(cx, record.with_value(&without_result))
                }
                Err(error) => {
                    cx.operator_failed(error, record.timestamp, record.headers)?;
                    // An update with a number needs a response in any case.
                    let skipped = Subscription {
                        instruction: Instruction::Unsubscribe,
                        ..record.value.clone()
                    };
                    self.children.forward(cx, record.with_value(&skipped))
                }
            },
        }
    }
}

/// Responds to a subscription with the current foreign row.
pub(super) struct RespondToSubscription<KO, VO> {
    pub(super) node: Arc<str>,
    pub(super) foreign: Rc<dyn ValueGetter<KO, VO>>,
    pub(super) value: SharedSerde<VO>,
    pub(super) children: Children<Vec<u8>, SubscriptionResponse>,
    /// Present if responses include their foreign key.
    pub(super) foreign_key_serde: Option<SharedSerde<KO>>,
    pub(super) router: Router,
    pub(super) response: RefCell<SubscriptionResponse>,
    pub(super) key_buffer: RefCell<Vec<u8>>,
}

impl<KO: 'static, VO: 'static> RespondToSubscription<KO, VO> {
    fn headers(&self, record: &Record<'_, Option<KO>, Subscription>) -> Result<Option<Headers>, Box<ProcessError>> {
        let Some(serde) = &self.foreign_key_serde else {
            return Ok(None);
        };
        let mut bytes = self.key_buffer.borrow_mut();
        // The row of a cancelled subscription has no foreign key any more.
        let key = record
            .key
            .as_ref()
            .filter(|_| record.value.instruction != Instruction::UnsubscribeAndRespond);
        if let Some(key) = key {
            write_key(&**serde, key, &mut bytes).map_err(|e| faults::write("foreign key", &self.node, e))?;
        }
        Ok(Some(with_foreign_key(record.headers, key.map(|_| bytes.as_slice()))))
    }

    /// Prepares the response and returns its timestamp, or `None` if no response is needed.
    fn prepare(
        &self,
        cx: &TaskContext,
        record: &Record<'_, Option<KO>, Subscription>,
        response: &mut SubscriptionResponse,
    ) -> Result<Option<i64>, Box<ProcessError>> {
        let subscription = record.value;
        if subscription.instruction == Instruction::Unsubscribe {
            return Ok(None);
        }
        let is_recheck_request =
            subscription.instruction == Instruction::SubscribeAndRespond && is_recheck(record.headers);
        let sends_row = !is_recheck_request && subscription.instruction != Instruction::UnsubscribeAndRespond;
        response.is_empty_row = false;
        let found = match record.key {
            None => None,
            Some(key) if sends_row => self.read_foreign_row(cx, key, record.key_bytes, response)?,
            Some(key) => self.foreign.get(cx, key, record.key_bytes)?.map(|(_, time)| time),
        };
        if found.is_none() && subscription.instruction == Instruction::SubscribeAndRespondIfFound {
            return Ok(None);
        }
        if found.is_some() && is_recheck_request {
            // This response has already been sent for the stored subscription.
            return Ok(None);
        }
        response.hash = subscription.hash;
        response.partition = subscription.partition;
        response.key_hash = self.router.hash(&self.node, &subscription.primary_key)?;
        if found.is_none() || !sends_row {
            response.foreign.clear();
        }
        Ok(Some(found.map_or(record.timestamp, |time| record.timestamp.max(time))))
    }

    /// Returns the number of an update that has no result, because later ones wait for it.
    fn acknowledge(&self, cx: &TaskContext, record: &Record<'_, Option<KO>, Subscription>) -> ProcessResult {
        let Some(UpdateNumber { number, .. }) = UpdateNumber::of(record.headers) else {
            return Ok(());
        };
        let (key, has_result) = (&record.value.primary_key, false);
        let headers = UpdateNumber { number, has_result }.added_to(cx.no_headers());
        let response = SubscriptionResponse {
            partition: record.value.partition,
            ..SubscriptionResponse::default()
        };
        (self.children).forward(cx, Record::new(key, &response, record.timestamp, &headers))
    }

    /// Writes the foreign row into the response, and returns its timestamp. Stored JSON is copied, not deserialized.
    fn read_foreign_row(
        &self,
        cx: &TaskContext,
        key: &KO,
        key_bytes: Option<&[u8]>,
        response: &mut SubscriptionResponse,
    ) -> Result<Option<i64>, Box<ProcessError>> {
        if self.value.is_json()
            && let Some(found) = self.foreign.get_json(key, key_bytes, &mut response.foreign)
        {
            return found;
        }
        let Some((value, timestamp)) = self.foreign.get(cx, key, key_bytes)? else {
            return Ok(None);
        };
        set_row(cx, &self.value, &value, response).map_err(|e| faults::write("value", &self.node, e))?;
        Ok(Some(timestamp))
    }
}

fn set_row<VO: 'static>(
    cx: &TaskContext,
    serde: &SharedSerde<VO>,
    row: &VO,
    response: &mut SubscriptionResponse,
) -> Result<(), SerdeError> {
    cx.encoded.write(&**serde, row, &mut response.foreign)?;
    // `None` deletes a row, but `()` has no other value with which the row could exist.
    let exists = !serde.is_null(row) || size_of::<VO>() == 0;
    response.is_empty_row = response.foreign.is_empty() && cx.exact_rules.is_exact && exists;
    Ok(())
}

fn with_foreign_key(headers: &Headers, key: Option<&[u8]>) -> Headers {
    let headers = headers.clone();
    headers.add(FOREIGN_KEY_HEADER, key);
    headers
}

impl<KO: 'static, VO: 'static> Receiver<Option<KO>, Subscription> for RespondToSubscription<KO, VO> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, Option<KO>, Subscription>) -> ProcessResult {
        let mut response = self.response.take();
        let prepared = self.prepare(cx, &record, &mut response);
        let result = match prepared.and_then(|time| Ok((time, self.headers(&record)?))) {
            Err(error) => (cx.operator_failed(error, record.timestamp, record.headers))
                .and_then(|()| self.acknowledge(cx, &record)),
            Ok((None, _)) => self.acknowledge(cx, &record),
            Ok((Some(timestamp), headers)) => {
                let key = &record.value.primary_key;
                let headers = headers.as_ref().unwrap_or(record.headers);
                let record = Record {
                    key_bytes: Some(key),
                    ..Record::new(key, &response, timestamp, headers)
                };
                self.children.forward(cx, record)
            }
        };
        self.response.replace(response);
        result
    }
}

/// Responds to all subscribers of a changed foreign row, in primary key order.
pub(super) struct RespondToForeignUpdate<KO, VO> {
    pub(super) node: Arc<str>,
    pub(super) versioned: bool,
    pub(super) includes_foreign_key: bool,
    pub(super) router: Router,
    pub(super) store: Rc<KeyValueStore>,
    pub(super) key: SharedSerde<KO>,
    pub(super) value: SharedSerde<VO>,
    pub(super) children: Children<Vec<u8>, SubscriptionResponse>,
    pub(super) scratch: RefCell<ForeignUpdateScratch>,
}

#[derive(Default)]
pub(super) struct ForeignUpdateScratch {
    key: Vec<u8>,
    prefix: Vec<u8>,
    subscription: Subscription,
    response: SubscriptionResponse,
}

impl<KO: 'static, VO: 'static> RespondToForeignUpdate<KO, VO> {
    fn prepare(
        &self,
        cx: &TaskContext,
        change: &Change<'_, KO, VO>,
        scratch: &mut ForeignUpdateScratch,
    ) -> Result<(), Box<ProcessError>> {
        let write_error = |e| faults::write("key", &self.node, e);
        write_key(&*self.key, change.key, &mut scratch.key).map_err(write_error)?;
        put_prefix(&scratch.key, &mut scratch.prefix).map_err(write_error)?;
        scratch.response.foreign.clear();
        scratch.response.is_empty_row = false;
        if let Some(value) = change.new {
            let written = set_row(cx, &self.value, value, &mut scratch.response);
            written.map_err(|e| faults::write("value", &self.node, e))?;
        }
        Ok(())
    }

    fn respond(
        &self,
        cx: &TaskContext,
        change: &Change<'_, KO, VO>,
        scratch: &mut ForeignUpdateScratch,
    ) -> ProcessResult {
        let headers = self
            .includes_foreign_key
            .then(|| with_foreign_key(change.headers, Some(&scratch.key)));
        let ForeignUpdateScratch {
            prefix,
            subscription,
            response,
            ..
        } = scratch;
        for row in self.store.prefix(prefix) {
            let row = row.map_err(|e| faults::store(&self.node, e))?;
            let read = SubscriptionSerde.deserialize_into(&row.value, subscription);
            if let Err(error) = read {
                cx.operator_failed(
                    faults::row::<Subscription>(&self.node, self.store.name(), error),
                    change.timestamp,
                    change.headers,
                )?;
                continue;
            }
            response.hash = subscription.hash;
            response.partition = subscription.partition;
            let key = &subscription.primary_key;
            response.key_hash = self.router.hash(&self.node, key)?;
            let headers = headers.as_ref().unwrap_or(change.headers);
            let record = Record {
                key_bytes: Some(key),
                ..Record::new(key, &*response, change.timestamp, headers)
            };
            self.children.forward(cx, record)?;
        }
        Ok(())
    }
}

impl<KO: 'static, VO: 'static> TableReceiver<KO, VO> for RespondToForeignUpdate<KO, VO> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, KO, VO>) -> ProcessResult {
        if self.versioned && !change.is_latest {
            // An out-of-order update: the latest version has already been sent.
            cx.count_dropped_as(DropReason::Superseded);
            return Ok(());
        }
        let mut scratch = self.scratch.take();
        let result = match self.prepare(cx, &change, &mut scratch) {
            Err(error) => cx.operator_failed(error, change.timestamp, change.headers),
            Ok(()) => self.respond(cx, &change, &mut scratch),
        };
        self.scratch.replace(scratch);
        result
    }
}
