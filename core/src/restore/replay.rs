//! Converts the records of a table's source topic into the changelog records that processing them would have written.
//!
//! A source topic is not a changelog: it holds records that processing dropped, its timestamps are not the extracted
//! ones, and its serdes need not be those of the store. Each batch therefore runs through the table's own source and
//! processor, on a scratch store whose changelog is captured.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use crate::{
    cluster::{TaskId, TopicPartition, internal::RecordBatch},
    dsl::{
        engine::{Handlers, ProcessError, ProcessErrorKind, RawHeaders, RawRecord},
        internal::{
            Collector, CollectorError, GraphOptions, GraphPart, OutgoingRecord, SinkTopic, SourceIndex,
            TaskEnvironment, TaskGraph,
        },
        topology::Topology,
    },
    error::{Error, ErrorKind, Result},
    state::{
        Headers, StateEngine, StateError, StoreSpec,
        internal::{ChangeLogger, GlobalReader, StoreIndex, TaskOptions, TaskState},
    },
    task::{at_record, task_name},
};

const SOURCE: SourceIndex = SourceIndex(0);

/// Replays one partition of a source table.
#[derive(Clone)]
pub struct Replay {
    pub topology: Topology,
    pub application_id: Arc<str>,
    pub handlers: Arc<Handlers>,
    pub globals: Option<GlobalReader>,
    pub task: TaskId,
    pub store: StoreIndex,
    pub store_name: Arc<str>,
    pub partition: TopicPartition,
    /// The partition time at the committed offset.
    pub committed_time: i64,
    /// The highest timestamp replayed so far, or -1.
    pub partition_time: i64,
}

impl Replay {
    /// Converts the source records below offset `limit` into changelog records, which keep the source offsets. The
    /// result ends with a keyless record at the last offset of the batch, so that the checkpoint advances that far.
    pub fn convert(&mut self, records: &dyn RecordBatch, limit: i64) -> Result<Box<dyn RecordBatch>> {
        let task: Arc<str> = task_name(self.task).into();
        let capture = Rc::new(ChangelogCapture::default());
        let graph = self.build(&task, &capture)?;
        for record in (0..records.len()).map(|index| records.get(index)) {
            capture.offset.set(record.offset);
            if record.offset < limit {
                let processed = self.process(&graph, record);
                processed.map_err(|e| at_record(*e, &self.partition, record.offset, &task))?;
            }
        }
        let offset = capture.offset.get();
        graph
            .close()
            .map_err(|e| at_record(*e, &self.partition, offset, &task))?;
        let mut changes = capture.changes.take();
        changes.push(Change {
            offset,
            ..Change::default()
        });
        Ok(Box::new(Changes(changes)))
    }

    fn process(&mut self, graph: &TaskGraph, record: RawRecord<'_>) -> std::result::Result<(), Box<ProcessError>> {
        // The time of the original processing is lost; the record's own timestamp is the closest to it.
        graph.context().set_wall_clock(record.timestamp.max(0));
        let extract = |partition_time| match graph.extract_timestamp(SOURCE, &record, partition_time) {
            // An invalid timestamp stops the application. The committed offset is past this record, so a user must have
            // skipped the record manually.
            Err(error) if error.kind == ProcessErrorKind::InvalidTimestamp => Ok(-1),
            extracted => extracted,
        };
        let mut timestamp = extract(self.partition_time)?;
        if timestamp < 0 && self.partition_time < 0 && record.offset > 0 {
            // The extractor may need the time of records before the start of this replay.
            timestamp = extract(self.committed_time)?;
        }
        self.partition_time = self.partition_time.max(timestamp);
        graph.process(SOURCE, record, timestamp)
    }

    fn build(&self, task: &Arc<str>, capture: &Rc<ChangelogCapture>) -> Result<TaskGraph> {
        let restore_error = |kind| {
            let message = format!("could not restore the store {} from its source topic", self.store_name);
            Error::new(kind, message).task(task.clone())
        };
        let subtopology = self
            .topology
            .subtopologies()
            .iter()
            .filter(|s| s.id == self.task.subtopology);
        let specs: Vec<StoreSpec> = subtopology
            .flat_map(|s| &s.stores)
            .map(|store| StoreSpec {
                logging: store.spec.name == self.store_name,
                caching: false,
                ..store.spec.clone()
            })
            .collect();
        let scratch = StateEngine::in_memory().open_task(task, &specs);
        let scratch = scratch.map_err(|e| restore_error(ErrorKind::State).caused_by(e))?;
        let options = TaskOptions {
            globals: self.globals.as_ref(),
            ..TaskOptions::default()
        };
        let environment = TaskEnvironment {
            application_id: self.application_id.clone(),
            task_id: task.clone(),
            partition: self.task.partition,
            collector: capture.clone(),
            state: TaskState::with(scratch, capture.clone(), options),
            handlers: self.handlers.clone(),
            wall_clock_ms: 0,
        };
        let (store, committed_time) = (&*self.store_name, self.committed_time);
        let options = GraphOptions::standalone(GraphPart::SourceTable { store, committed_time });
        let graph = self.topology.plan().instantiate(environment, options);
        graph.map_err(|e| restore_error(ErrorKind::Topology).caused_by(*e))
    }
}

#[derive(Default)]
struct Change {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    timestamp: i64,
    offset: i64,
    headers: Headers,
}

struct Changes(Vec<Change>);

impl RecordBatch for Changes {
    fn len(&self) -> usize {
        self.0.len()
    }

    fn get(&self, index: usize) -> RawRecord<'_> {
        let change = self.0.get(index);
        RawRecord {
            topic: None,
            key: change.and_then(|c| c.key.as_deref()),
            value: change.and_then(|c| c.value.as_deref()),
            timestamp: change.map_or(-1, |c| c.timestamp),
            offset: change.map_or(-1, |c| c.offset),
            headers: change.map_or(RawHeaders::None, |c| RawHeaders::Lazy(&c.headers)),
        }
    }
}

/// Collects the changelog of the scratch store.
#[derive(Default)]
struct ChangelogCapture {
    /// The offset of the source record being processed.
    offset: Cell<i64>,
    changes: RefCell<Vec<Change>>,
}

impl ChangeLogger for ChangelogCapture {
    fn log(
        &self,
        _: StoreIndex,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: Option<i64>,
        headers: Option<&Headers>,
    ) -> std::result::Result<(), StateError> {
        self.changes.borrow_mut().push(Change {
            key: Some(key.to_vec()),
            value: value.map(<[u8]>::to_vec),
            timestamp: timestamp.unwrap_or(-1),
            offset: self.offset.get(),
            headers: headers.cloned().unwrap_or_default(),
        });
        Ok(())
    }
}

/// Discards dead letters: they were sent when the records were processed.
impl Collector for ChangelogCapture {
    fn send(&self, _: OutgoingRecord<'_>) -> std::result::Result<(), CollectorError> {
        Ok(())
    }

    fn partition_count(&self, _: SinkTopic<'_>) -> std::result::Result<i32, CollectorError> {
        Ok(1)
    }
}
