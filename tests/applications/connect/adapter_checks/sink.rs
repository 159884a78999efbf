//! Runs `check_sink` on a fake sink that writes to a queue, a stream or a table in memory, with or without a bug.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use millstream::{
    connect::{ConnectError, Sink, SinkPartition, SinkRecord, SinkWriter},
    prelude::async_trait,
    testing::check_sink,
};

use super::assert_breaks;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Target {
    /// Stores no offset.
    Queue,
    Stream,
    Table,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    WritesAtStartUp,
    Buffers,
    Reverses,
    FirstValueWins,
    RetriesBadRecords,
    WritesPartOfRejected,
    StoresLastOffset,
    OneOffsetForAll,
    NoFence,
    FencesAfterWriting,
    FencesOnlyOlderOffsets,
    FencesWithoutTopicId,
    IgnoresTopicId,
    ReportsUnwritten,
    KeepsItsOffset,
    KeepsItsLock,
}

/// A topic ID and the next offset.
type StoredOffset = Option<(String, i64)>;

#[derive(Default)]
struct Server {
    is_locked: bool,
    rows: Vec<(Vec<u8>, u64)>,
    offsets: BTreeMap<String, (String, i64)>,
}

#[derive(Clone)]
struct Fake {
    target: Target,
    fault: Fault,
    server: Arc<Mutex<Server>>,
}

async fn check(target: Target, fault: Fault) -> Result<(), ConnectError> {
    let server = Arc::<Mutex<Server>>::default();
    let read_back = async || server.lock().unwrap().rows.iter().map(|(_, n)| *n).collect();
    let server = server.clone();
    check_sink(&Fake { target, fault, server }, read_back).await
}

#[async_trait]
impl Sink for Fake {
    fn describe(&self) -> String {
        "a fake".into()
    }

    async fn check(&self) -> Result<(), ConnectError> {
        if self.fault == Fault::WritesAtStartUp {
            self.server.lock().unwrap().rows.push((b"probe".into(), 9999));
        }
        Ok(())
    }

    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        let mut partition = partition.clone();
        if self.fault == Fault::OneOffsetForAll {
            partition.name.clear();
        }
        Ok(Box::new(Writer {
            fake: self.clone(),
            stored: self.server.lock().unwrap().offsets.get(&partition.name).cloned(),
            partition,
            buffer: Vec::new(),
        }))
    }
}

struct Writer {
    fake: Fake,
    partition: SinkPartition,
    stored: StoredOffset,
    buffer: Vec<(Vec<u8>, u64)>,
}

impl Writer {
    fn flush(&mut self) {
        let rows = &mut self.fake.server.lock().unwrap().rows;
        for (key, number) in self.buffer.drain(..) {
            match rows
                .iter_mut()
                .find(|row| row.0 == key && self.fake.target == Target::Table)
            {
                Some(_) if self.fake.fault == Fault::FirstValueWins => {}
                Some(row) => row.1 = number,
                None => rows.push((key, number)),
            }
        }
    }

    fn is_fenced(&self, first: i64) -> bool {
        let current = self
            .fake
            .server
            .lock()
            .unwrap()
            .offsets
            .get(&self.partition.name)
            .cloned();
        let offset = |stored: &StoredOffset| stored.as_ref().map(|(_, offset)| *offset);
        match self.fake.fault {
            Fault::NoFence => false,
            Fault::FencesOnlyOlderOffsets => offset(&current) > Some(first),
            Fault::FencesWithoutTopicId => offset(&current) != offset(&self.stored),
            _ => self.fake.target != Target::Queue && current != self.stored,
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.flush();
    }
}

#[async_trait]
impl SinkWriter for Writer {
    fn next_offset(&self) -> Option<i64> {
        let (topic_id, next) = self.stored.as_ref().filter(|_| self.fake.target != Target::Queue)?;
        (*topic_id == self.partition.topic_id || self.fake.fault == Fault::IgnoresTopicId).then_some(*next)
    }

    fn partly_written(&self) -> Vec<i64> {
        Vec::from_iter((self.fake.fault == Fault::ReportsUnwritten).then_some(320))
    }

    async fn reopen(&mut self, partition: &SinkPartition) -> Result<bool, ConnectError> {
        if self.fake.fault != Fault::KeepsItsOffset || self.partition != *partition {
            self.stored = self.fake.server.lock().unwrap().offsets.get(&partition.name).cloned();
        }
        self.partition = partition.clone();
        Ok(true)
    }

    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        let fault = self.fake.fault;
        if fault == Fault::KeepsItsLock {
            if std::mem::replace(&mut self.fake.server.lock().unwrap().is_locked, true) {
                return Err(ConnectError::fatal("locked"));
            }
            // Several waits, so that a late timer cannot end the write before its timeout.
            for _ in 0..3 {
                tokio::time::sleep(std::time::Duration::from_millis(2)).await;
            }
            self.fake.server.lock().unwrap().is_locked = false;
        }
        let row = |record: &SinkRecord| {
            let value: serde_json::Value = serde_json::from_slice(record.value.as_ref()?).ok()?;
            Some((record.key.clone()?, value["n"].as_u64()?))
        };
        let mut rows: Vec<_> = records.iter().map_while(row).collect();
        // The error to return, if any, and whether the rows are written despite that error.
        let error = if self.is_fenced(records[0].offset) {
            Some((ConnectError::unavailable("fenced"), fault == Fault::FencesAfterWriting))
        } else if rows.len() == records.len() {
            None
        } else if fault == Fault::RetriesBadRecords {
            Some((ConnectError::unavailable("no key"), false))
        } else {
            let writes_part = fault == Fault::WritesPartOfRejected || self.fake.target == Target::Queue;
            Some((ConnectError::rejected("no key"), writes_part))
        };
        if fault == Fault::Reverses {
            rows.reverse();
        }
        self.flush();
        if error.as_ref().is_none_or(|(_, writes)| *writes) {
            self.buffer = rows;
        }
        if fault != Fault::Buffers || records[0].offset != 323 {
            self.flush();
        }
        if let Some((error, _)) = error {
            return Err(error);
        }
        let next = records[records.len() - 1].offset + i64::from(fault != Fault::StoresLastOffset);
        let stored = self.stored.insert((self.partition.topic_id.clone(), next)).clone();
        self.fake
            .server
            .lock()
            .unwrap()
            .offsets
            .insert(self.partition.name.clone(), stored);
        Ok(())
    }
}

#[tokio::test]
async fn correct_queues_streams_and_tables_pass() {
    for target in [Target::Queue, Target::Stream, Target::Table] {
        check(target, Fault::None).await.unwrap();
    }
}

#[tokio::test]
async fn each_fault_is_reported_under_its_rule() {
    for (target, fault, rule) in [
        (Target::Queue, Fault::WritesAtStartUp, "durability"),
        (Target::Queue, Fault::Buffers, "durability"),
        (Target::Queue, Fault::Reverses, "order"),
        (Target::Table, Fault::FirstValueWins, "order"),
        (Target::Table, Fault::RetriesBadRecords, "rejection"),
        (Target::Stream, Fault::WritesPartOfRejected, "rejection"),
        (Target::Stream, Fault::StoresLastOffset, "stored offset"),
        (Target::Stream, Fault::OneOffsetForAll, "stored offset"),
        (Target::Table, Fault::NoFence, "zombie"),
        (Target::Table, Fault::FencesAfterWriting, "zombie"),
        (Target::Table, Fault::FencesOnlyOlderOffsets, "zombie"),
        (Target::Table, Fault::FencesWithoutTopicId, "zombie"),
        (Target::Table, Fault::IgnoresTopicId, "topic ID"),
        (Target::Stream, Fault::ReportsUnwritten, "partial write"),
        (Target::Table, Fault::KeepsItsOffset, "reopening"),
        (Target::Table, Fault::KeepsItsLock, "cancellation"),
    ] {
        assert_breaks(check(target, fault).await, rule, fault);
    }
}
