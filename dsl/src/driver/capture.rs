//! Captures the topology's sink and changelog records as bytes, in production order. If the topology also reads the
//! topic, a record is *looped back*: queued as input. A *step* is the driver's work from one commit to the next.
use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, VecDeque},
    rc::Rc,
};

use millstream_state::{
    Headers,
    internal::{ChangeLogger, StoreIndex},
};

use super::{
    feeds::{TopicSource, TopicSources},
    log::{ProducedRef, RecordLog},
    queues::{PipedRecord, QueuedRecord},
};
use crate::engine::{Collector, CollectorError, OutgoingRecord, SinkTopic, SourceIndex, Stamp};

type Callback = Rc<RefCell<dyn FnMut(ProducedRef<'_>)>>;

/// How the records of one topic are handled.
#[derive(Clone)]
pub(super) enum OutputHandling {
    Retain,
    Discard,
    Callback(Callback),
}

struct Topic {
    name: Rc<str>,
    handling: OutputHandling,
    /// The source that also reads the topic, if any.
    source: Option<TopicSource>,
    /// Positions in the log that no output handle has read.
    unread: VecDeque<usize>,
}

#[derive(Default)]
struct Topics {
    all: Vec<Topic>,
    by_name: HashMap<Rc<str>, usize>,
    /// Resolves the sources of topics that are first seen when a record is sent.
    sources: Rc<TopicSources>,
    default_handling: Option<OutputHandling>,
}

impl Topics {
    fn index(&mut self, name: &str) -> usize {
        if let Some(&i) = self.by_name.get(name) {
            return i;
        }
        let name: Rc<str> = name.into();
        self.all.push(Topic {
            name: name.clone(),
            handling: self.default_handling.clone().unwrap_or(OutputHandling::Retain),
            source: self.sources.source_of(&name),
            unread: VecDeque::new(),
        });
        self.by_name.insert(name, self.all.len() - 1);
        self.all.len() - 1
    }
}

/// The driver's `Collector` and `ChangeLogger`.
pub(super) struct Capture {
    topics: RefCell<Topics>,
    sinks: Vec<usize>,
    changelogs: Vec<Option<usize>>,
    log: RefCell<RecordLog>,
    looped_back: RefCell<VecDeque<(SourceIndex, Box<QueuedRecord>)>>,
    /// A spare record whose allocations the next one reuses.
    spare_record: Cell<Option<Box<QueuedRecord>>>,
    /// The log length after the last completed step. The output of a failed step is truncated there.
    completed_len: Cell<usize>,
    stamp: Cell<(Stamp, usize)>,
}

impl Capture {
    /// Creates a capture. `sinks` and `changelogs` are the full topic names, by `SinkIndex` and `StoreIndex`.
    pub(super) fn new(sinks: &[String], changelogs: &[Option<String>]) -> Self {
        let mut topics = Topics::default();
        let sinks = sinks.iter().map(|name| topics.index(name)).collect();
        let changelogs = changelogs
            .iter()
            .map(|name| name.as_deref().map(|n| topics.index(n)))
            .collect();
        Self {
            topics: RefCell::new(topics),
            sinks,
            changelogs,
            log: RefCell::default(),
            looped_back: RefCell::default(),
            stamp: Cell::default(),
            spare_record: Cell::default(),
            completed_len: Cell::new(0),
        }
    }

    /// Registers the topics that are also input.
    pub(super) fn connect(&self, sources: Rc<TopicSources>) {
        let mut topics = self.topics.borrow_mut();
        for topic in &mut topics.all {
            topic.source = sources.source_of(&topic.name);
        }
        topics.sources = sources;
    }

    /// Queues a copy of an output record as input, if the topology also reads its topic.
    fn loop_back(&self, topic: usize, record: &OutgoingRecord<'_>) {
        let topics = self.topics.borrow();
        let Some(input) = &topics.all[topic].source else { return };
        let mut looped_back = self.spare_record.take().unwrap_or_default();
        looped_back.set(&PipedRecord {
            topic: input.topic.as_ref(),
            key: record.key,
            value: record.value,
            timestamp: record.timestamp,
            headers: record.headers,
        });
        (looped_back.stamp, looped_back.lane) = self.stamp.get();
        self.looped_back.borrow_mut().push_back((input.source, looped_back));
        // Remove the internal header, so that captured records match those of Kafka Streams.
        if !record.headers.is_empty() {
            record.headers.remove(crate::operators::FOREIGN_KEY_HEADER);
        }
    }

    /// Retains a record, discards it or passes it to a callback, as set for its topic.
    #[inline(always)]
    fn handle(
        &self,
        topic: usize,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        timestamp: Option<i64>,
        headers: Option<&Headers>,
    ) {
        let mut topics = self.topics.borrow_mut();
        let slot = &mut topics.all[topic];
        match slot.handling.clone() {
            OutputHandling::Retain => {
                let position = self.log.borrow_mut().push(topic, key, value, timestamp, headers);
                slot.unread.push_back(position);
            }
            OutputHandling::Discard => {}
            OutputHandling::Callback(callback) => {
                let name = slot.name.clone();
                // The callback may access the driver, so nothing stays borrowed while it runs.
                drop(topics);
                if let Ok(mut callback) = callback.try_borrow_mut() {
                    callback(ProducedRef {
                        topic: &name,
                        key,
                        value,
                        timestamp,
                        headers,
                    });
                }
            }
        }
    }

    /// Keeps the records of a completed step.
    pub(super) fn commit_step(&self) {
        self.completed_len.set(self.log.borrow().len());
    }

    /// Discards the records of a failed step, as an aborted transaction would.
    pub(super) fn abort_step(&self) {
        let kept_len = self.completed_len.get();
        self.log.borrow_mut().truncate(kept_len);
        self.looped_back.borrow_mut().clear();
        for topic in &mut self.topics.borrow_mut().all {
            while topic.unread.back().is_some_and(|position| *position >= kept_len) {
                topic.unread.pop_back();
            }
        }
    }

    pub(super) fn take_next_looped_back(&self) -> Option<(SourceIndex, Box<QueuedRecord>)> {
        self.looped_back.borrow_mut().pop_front()
    }

    /// Takes the looped-back record if it is the only one, in which case no other can precede it.
    pub(super) fn take_sole_looped_back(&self) -> Option<(SourceIndex, Box<QueuedRecord>)> {
        let mut queue = self.looped_back.borrow_mut();
        if queue.len() == 1 { queue.pop_front() } else { None }
    }

    pub(super) fn recycle(&self, record: Box<QueuedRecord>) {
        self.spare_record.set(Some(record));
    }

    pub(super) fn set_handling(&self, topic: &str, handling: OutputHandling) {
        let mut topics = self.topics.borrow_mut();
        let index = topics.index(topic);
        topics.all[index].handling = handling;
    }

    /// Sets the handling of all topics, including those seen later.
    pub(super) fn set_handling_of_all(&self, handling: &OutputHandling) {
        let mut topics = self.topics.borrow_mut();
        topics.default_handling = Some(handling.clone());
        for topic in &mut topics.all {
            topic.handling = handling.clone();
        }
    }

    pub(super) fn has_topic(&self, topic: &str) -> bool {
        self.topics.borrow().by_name.contains_key(topic)
    }

    pub(super) fn topic_names(&self) -> Vec<Rc<str>> {
        self.topics.borrow().all.iter().map(|t| t.name.clone()).collect()
    }

    pub(super) fn topic_index(&self, topic: &str) -> usize {
        self.topics.borrow_mut().index(topic)
    }

    pub(super) fn unread_count(&self, topic: usize) -> usize {
        self.topics.borrow().all[topic].unread.len()
    }

    /// Passes the oldest unread record of a topic to `f`, and marks it as read.
    pub(super) fn read<T>(&self, topic: usize, f: impl FnOnce(ProducedRef<'_>) -> T) -> Option<T> {
        let (position, name) = {
            let mut topics = self.topics.borrow_mut();
            let slot = &mut topics.all[topic];
            (slot.unread.pop_front()?, slot.name.clone())
        };
        Some(self.log.borrow().read(position, &name, f))
    }

    pub(super) fn for_each(&self, mut f: impl FnMut(ProducedRef<'_>)) {
        let topics = self.topics.borrow();
        let log = self.log.borrow();
        for position in 0..log.len() {
            log.read(position, &topics.all[log.topic(position)].name, &mut f);
        }
    }

    pub(super) fn clear(&self) {
        self.log.borrow_mut().truncate(0);
        self.completed_len.set(0);
        for topic in &mut self.topics.borrow_mut().all {
            topic.unread.clear();
        }
    }
}

impl Collector for Capture {
    fn send(&self, record: OutgoingRecord<'_>) -> Result<(), CollectorError> {
        let topic = match record.topic {
            SinkTopic::Static(index) => {
                let unknown = || CollectorError(format!("sink {} does not belong to this topology", index.0).into());
                *self.sinks.get(index.0 as usize).ok_or_else(unknown)?
            }
            SinkTopic::Dynamic(name) => self.topics.borrow_mut().index(name),
        };
        self.loop_back(topic, &record);
        let (timestamp, headers) = (Some(record.timestamp), Some(record.headers));
        self.handle(topic, record.key, record.value, timestamp, headers);
        Ok(())
    }

    fn partition_count(&self, _topic: SinkTopic<'_>) -> Result<i32, CollectorError> {
        Ok(1)
    }

    fn stamp(&self, _is_new: bool) -> (Stamp, usize) {
        self.stamp.get()
    }

    fn set_stamp(&self, stamp: (Stamp, usize)) {
        self.stamp.set(stamp);
    }
}

impl ChangeLogger for Capture {
    fn log(
        &self,
        store: StoreIndex,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: Option<i64>,
        headers: Option<&Headers>,
    ) -> millstream_state::Result<()> {
        if let Some(Some(topic)) = self.changelogs.get(store.0 as usize) {
            self.handle(*topic, Some(key), value, timestamp, headers);
        }
        Ok(())
    }
}
