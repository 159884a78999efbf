//! The processors of `join_many`: in the task of the stream, of the table and of the result.
use std::{cell::RefCell, rc::Rc, sync::Arc};

use millstream_state::internal::SourceRecord;

use super::{
    Failure, Join,
    buffer::{Buffer, CompleteRecord, MAX_RECORD_BYTES},
    format::{Part, PartId, WaitingRecord},
    sinks::Request,
};
use crate::{
    engine::{Children, ProcessError, ProcessErrorKind, ProcessResult, Receiver, Record, TaskContext},
    operators::requests::Hop,
    serde::{framing::Malformed, read},
    table::{encode, faults, getter::ValueGetter},
};

type RawKey = Option<Vec<u8>>;

fn malformed(node: &Arc<str>) -> Failure {
    faults::read(node, Malformed.into())
}

pub(super) struct SelectKeys<K, V, KT, VT, VR> {
    pub(super) join: Arc<Join<K, V, KT, VT, VR>>,
    pub(super) sinks: Children<K, Request<KT>>,
}

impl<K, V, KT, VT, VR> Receiver<K, V> for SelectKeys<K, V, KT, VT, VR> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let Join {
            name, key, value, keys, ..
        } = &*self.join;
        let keys = cx.try_call(name, || keys(record.key, record.value));
        match keys.and_then(|keys| cx.call(name, || Request::new(name, &record, (key, value), keys))?) {
            Ok(request) => self.sinks.forward(cx, record.with_value(&request)),
            Err(error) => cx.operator_failed(error, record.timestamp, record.headers),
        }
    }
}

pub(super) struct FindRow<K, V, KT, VT, VR> {
    pub(super) join: Arc<Join<K, V, KT, VT, VR>>,
    pub(super) table: Rc<dyn ValueGetter<KT, VT>>,
    pub(super) sink: Children<PartId, Vec<u8>>,
}

impl<K, V, KT, VT, VR> FindRow<K, V, KT, VT, VR> {
    fn respond(&self, cx: &TaskContext, id: PartId, part: &[u8], timestamp: i64) -> Result<Vec<u8>, Failure> {
        let (name, mut buffer) = (&self.join.name, Vec::new());
        let key = match Part::read(part).map_err(|_| malformed(name))? {
            Part::Key(key) => self
                .join
                .table_key
                .deserialize(key)
                .map_err(|e| faults::read(name, e))?,
            other => return Ok(other.with_id(id)),
        };
        let row = self.table.get_as_of(cx, &key, None, timestamp)?.map(|(row, _)| row);
        let row = encode::value(name, &self.join.row, row.as_ref(), &mut buffer)?;
        Ok(row.map_or(Part::Absent, Part::Row).with_id(id))
    }
}

impl<K, V, KT, VT, VR> Receiver<RawKey, Vec<u8>> for FindRow<K, V, KT, VT, VR> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, RawKey, Vec<u8>>) -> ProcessResult {
        let (name, timestamp) = (&self.join.name, record.timestamp);
        let Ok((id, part)) = PartId::split(record.value) else {
            return cx.operator_failed(malformed(name), timestamp, record.headers);
        };
        let response = match cx.call(name, || self.respond(cx, id, part, timestamp)) {
            Ok(Ok(response)) => response,
            Ok(Err(error)) | Err(error) => {
                cx.operator_failed(error, timestamp, record.headers)?;
                Part::Skipped.with_id(id)
            }
        };
        self.sink
            .forward(cx, Record::new(&id, &response, timestamp, record.headers))
    }
}

pub(super) struct JoinRows<K, V, KT, VT, VR> {
    pub(super) join: Arc<Join<K, V, KT, VT, VR>>,
    pub(super) buffer: Rc<RefCell<Buffer>>,
    pub(super) hop: Hop,
    pub(super) children: Children<K, VR>,
}

impl<K, V, KT, VT, VR> JoinRows<K, V, KT, VT, VR> {
    /// Returns `None` if a handler has already skipped the record.
    fn result(&self, record: &WaitingRecord<'_>, parts: Option<&[Vec<u8>]>) -> Result<Option<(K, VR)>, Failure> {
        let Join {
            name,
            key,
            value,
            row,
            joiner,
            ..
        } = &*self.join;
        let Some(parts) = parts else {
            let message = format!(
                "the rows for one record exceed the limit of {} MiB; select fewer keys, or shrink the rows with map_values",
                MAX_RECORD_BYTES >> 20
            );
            return Err(ProcessError::new(ProcessErrorKind::InvalidArgument, name, message));
        };
        let (unreadable, mut rows) = (|error| faults::read(name, error), Vec::with_capacity(parts.len()));
        for part in parts {
            rows.push(match Part::read(part) {
                Ok(Part::Row(bytes)) => Some(row.deserialize(bytes).map_err(unreadable)?),
                Ok(Part::Absent) => None,
                Ok(Part::Skipped) => return Ok(None),
                _ => return Err(malformed(name)),
            });
        }
        let key = read(&**key, record.key).map_err(unreadable)?;
        let value = read(&**value, record.value).map_err(unreadable)?;
        Ok(Some((key, joiner(&value, &rows))))
    }

    fn emit(&self, cx: &TaskContext, complete: &CompleteRecord) -> ProcessResult {
        let name = &self.join.name;
        let Ok(Part::Head(_, bytes)) = Part::read(&complete.head) else {
            return Err(malformed(name));
        };
        let record = WaitingRecord::read(bytes).map_err(|_| malformed(name))?;
        let (timestamp, headers) = (record.timestamp, &record.headers);
        let join = || match cx.call(name, || self.result(&record, complete.rows.as_deref())) {
            Ok(Ok(Some((key, result)))) => self
                .children
                .forward(cx, Record::new(&key, &result, timestamp, headers)),
            Ok(Ok(None)) => Ok(()),
            Ok(Err(error)) | Err(error) => {
                // The dead letter is the record, and not the part that has completed it.
                let [key, value] = [record.key, record.value].map(|bytes| bytes.map(Vec::from));
                let mut context = cx.current_context();
                context.source = Some(Rc::new(SourceRecord { key, value }));
                cx.with_context(&context, || cx.operator_failed(error, timestamp, headers))
            }
        };
        self.hop.track(cx, timestamp, headers, join)
    }
}

impl<K, V, KT, VT, VR> Receiver<RawKey, Vec<u8>> for JoinRows<K, V, KT, VT, VR> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, RawKey, Vec<u8>>) -> ProcessResult {
        let name = &self.join.name;
        let Ok((id, part)) = PartId::split(record.value) else {
            return cx.operator_failed(malformed(name), record.timestamp, record.headers);
        };
        self.buffer
            .borrow_mut()
            .add(cx, id, part)
            .map_err(|e| faults::store(name, e))?;
        let next = || self.buffer.borrow_mut().pop(cx, id).map_err(|e| faults::store(name, e));
        while let Some(complete) = next()? {
            self.emit(cx, &complete)?;
        }
        Ok(())
    }
}
