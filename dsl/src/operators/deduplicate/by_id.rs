//! Finds the duplicates of other tasks. A record goes to the task of its ID, and returns unless it is a duplicate.
//!
//! It returns to the task that has sent it, so the operators downstream keep their tasks, partitions and stores.
//! Duplicates and records without an ID make the same trip, because the task must restore the order of its input.
//!
//! In the topic by ID, the key is the ID. The value is `partition(4) number(8) record`: the task that has sent the record,
//! its number in that task's [`Sequence`], and the record as in `carried/message.rs`. An empty value is an ID that an earlier
//! deployment has stored. The value that returns is `number(8) record`, without the record if it is a duplicate.
use std::{rc::Rc, sync::Arc};

use millstream_state::{Headers, internal::WindowStore};

use super::ids::{SeenIds, has_passed, pass};
use crate::{
    engine::{
        Children, ProcessError, ProcessResult, Receiver, Record, Stamp, TaskContext,
        backfill::{Cursor, StoredRows},
    },
    operators::{
        carried::{Packer, Unpacker},
        join_many::WaitingRecord,
        requests::Hop,
        sequence::Sequence,
    },
    serde::{
        BytesSerde, SharedSerde,
        framing::{Malformed, Reader},
    },
    table::faults,
};

pub(super) type Id = Option<Vec<u8>>;

fn malformed(node: &Arc<str>) -> Box<ProcessError> {
    faults::read(node, Malformed.into())
}

pub(super) struct Sender<K, V> {
    pub(super) packer: Packer<K, V>,
    pub(super) sequence: Sequence,
    pub(super) sink: Children<Id, Vec<u8>>,
}

impl<K, V> Sender<K, V> {
    pub(super) fn send(&self, cx: &TaskContext, id: Id, record: Record<'_, K, V>) -> ProcessResult {
        self.sequence.send(|number| {
            let mut bytes = [&cx.task_partition().to_be_bytes()[..], &number.to_be_bytes()].concat();
            self.packer.pack(cx, &record, &mut bytes)?;
            let record = Record::new(&id, &bytes, record.timestamp, record.headers);
            Ok(!cx.drops_records(|| self.sink.forward(cx, record))?)
        })
    }
}

/// Lets a back-fill send the IDs that an earlier deployment has stored in this task to the tasks of those IDs.
pub(super) fn stored_ids(ids: &SeenIds, sink: Children<Id, Vec<u8>>) -> StoredRows {
    let (store, within_ms, sink) = (ids.store.clone(), ids.within_ms, Rc::new(sink));
    StoredRows {
        store: store.name().into(),
        scan: Box::new(move || scan(&store, within_ms, sink.clone())),
    }
}

fn scan(store: &Rc<WindowStore>, within_ms: i64, sink: Rc<Children<Id, Vec<u8>>>) -> Cursor {
    let (name, newest, mut rows) = (Arc::from(store.name()), store.observed_time(), store.all(false));
    Box::new(move |cx, forwards| {
        let row = rows.next().transpose().map_err(|e| faults::store(&name, e))?;
        if let Some(row) = row.as_ref().filter(|_| forwards) {
            // On a backlog, another task may be far behind this one. If these IDs preceded all its records, they would
            // expire the IDs of those records. They precede only the records that are at most `within` older.
            let time = newest.min(cx.stream_time()).saturating_sub(within_ms);
            let (_, lane) = cx.collector().stamp(false);
            cx.collector().set_stamp((Stamp::after(time.saturating_sub(1)), lane));
            let id = Some(row.key.to_vec());
            sink.forward(cx, Record::new(&id, &Vec::new(), row.start, cx.no_headers()))?;
        }
        Ok(row.is_some())
    })
}

/// The operator in the task of an ID.
pub(super) struct Judge {
    pub(super) node: Arc<str>,
    pub(super) ids: SeenIds,
    /// The store that dead letters name.
    pub(super) local_store: Arc<str>,
    pub(super) sink: Children<i32, Vec<u8>>,
}

impl Judge {
    fn judge(&self, cx: &TaskContext, record: &Record<'_, Id, Vec<u8>>) -> ProcessResult {
        let (time, headers) = (record.timestamp, record.headers);
        if let (Some(id), []) = (record.key, record.value.as_slice()) {
            return self.ids.put(cx, id, &[], time).map(drop);
        }
        let Some((task, rest)) = record.value.split_first_chunk().filter(|(_, rest)| rest.len() > 8) else {
            return Err(malformed(&self.node));
        };
        let send = |value: &[u8]| {
            (self.sink).forward(
                cx,
                Record::new(&i32::from_be_bytes(*task), &value.to_vec(), time, headers),
            )
        };
        // The sender waits for every number, so that of a record which a handler skips must return too.
        let is_dropped = match record.key.as_ref().map_or(Ok(true), |id| self.ids.admit(cx, id, time)) {
            Ok(is_new) if is_new || has_passed(headers, &self.local_store) => cx.drops_records(|| send(rest))?,
            Ok(_) => true,
            Err(error) => cx.operator_failed(error, time, headers).map(|()| true)?,
        };
        if is_dropped { send(&rest[..8]) } else { Ok(()) }
    }
}

impl Receiver<Id, Vec<u8>> for Judge {
    fn receive(&self, cx: &TaskContext, record: Record<'_, Id, Vec<u8>>) -> ProcessResult {
        self.judge(cx, &record)
            .or_else(|error| cx.operator_failed(error, record.timestamp, record.headers))
    }
}

/// Forwards the records that return, in the order in which they were sent.
pub(super) struct Resume {
    pub(super) node: Arc<str>,
    pub(super) sequence: Sequence,
    pub(super) local_store: Arc<str>,
    pub(super) hop: Hop,
    pub(super) unpacker: Unpacker,
}

impl Resume {
    fn process(&self, cx: &TaskContext, value: &[u8], timestamp: i64, headers: &Headers) -> ProcessResult {
        let mut reader = Reader(value);
        let number = self.sequence.read_number(&mut reader)?;
        self.sequence.advance(number)?;
        self.hop.track(cx, timestamp, headers, || {
            if reader.is_empty() {
                return Ok(());
            }
            self.unpacker
                .unpack(cx, (reader, number), (timestamp, headers), &|forward| {
                    pass(cx, &self.local_store, forward)
                })
        })
    }
}

impl Receiver<i32, Vec<u8>> for Resume {
    fn receive(&self, cx: &TaskContext, record: Record<'_, i32, Vec<u8>>) -> ProcessResult {
        let Ok(number) = Reader(record.value).array().map(u64::from_be_bytes) else {
            return cx.operator_failed(malformed(&self.node), record.timestamp, record.headers);
        };
        if self.sequence.is_early(number)? {
            let bytes: SharedSerde<Vec<u8>> = Arc::new(BytesSerde);
            let no_key = Vec::new();
            let early = Record::new(&no_key, record.value, record.timestamp, record.headers);
            let early = WaitingRecord::write(&early, &bytes, &bytes);
            let early = early.map_err(|e| faults::write("record", &self.node, e))?;
            self.sequence.hold(cx, number, &early)?;
        } else {
            self.process(cx, record.value, record.timestamp, record.headers)?;
        }
        while let Some(held) = self.sequence.release(cx)? {
            let held = WaitingRecord::read(&held).map_err(|_| malformed(&self.node))?;
            self.process(cx, held.value.unwrap_or_default(), held.timestamp, &held.headers)?;
        }
        Ok(())
    }
}
