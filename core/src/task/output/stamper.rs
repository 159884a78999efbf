//! Appends a *stamp*, the position in time order, to each record that a task writes to an ordered repartition topic.
//!
//! A *lane* is a group of inputs that are processed in stamp order. Its *promise* is a stamp below which it will send
//! nothing more. A *marker* is a record that carries only a promise.

use std::cell::{Cell, RefCell, RefMut};

use crate::{
    cluster::TaskId,
    dsl::{
        internal::{SinkIndex, SinkTopic, Stamp},
        topology::Topology,
    },
    task::format::stamp::{Content, Stamped, WriterId},
};

pub(crate) struct SinkWriter {
    id: WriterId,
    /// Indices into the lanes of the order plan.
    lanes: Vec<usize>,
    /// The stamp and the time of the last promise.
    promised: Cell<(Stamp, i64)>,
    /// The last stamp and the size of the records that back-pressure has not counted yet.
    sent: Cell<(Stamp, usize)>,
}

impl SinkWriter {
    pub(crate) fn id(&self) -> WriterId {
        self.id
    }

    pub(crate) fn is_fed_by(&self, lane: usize) -> bool {
        self.lanes.contains(&lane)
    }

    pub(crate) fn promised(&self) -> (Stamp, i64) {
        self.promised.get()
    }

    pub(crate) fn set_promised(&self, promise: Stamp, time: i64) {
        self.promised.set((promise, time));
    }

    #[inline]
    pub(super) fn count_sent(&self, stamp: Stamp, bytes: usize) {
        self.sent.update(|(_, sum)| (stamp, sum + bytes));
    }

    pub(crate) fn take_sent(&self, min_bytes: usize) -> Option<(Stamp, usize)> {
        (self.sent.get().1 >= min_bytes).then(|| self.sent.take())
    }
}

#[derive(Default)]
pub struct Stamper {
    /// The writers of each sink of the task; none if the topic is not ordered.
    sinks: Vec<Vec<SinkWriter>>,
    /// The lane and the stamp of the record that was processed last.
    current: Cell<(usize, Stamp)>,
    /// The lowest promise of the lanes, apart from what async operators hold.
    promise: Cell<Stamp>,
    value: RefCell<Vec<u8>>,
}

impl Stamper {
    pub fn new(topology: &Topology, task: TaskId) -> Self {
        let plan = topology.plan().order_plan();
        let own = topology
            .subtopologies()
            .iter()
            .filter(|s| s.id == task.subtopology && !plan.writers.is_empty());
        let sinks = own.flat_map(|s| &s.sinks).map(|topic| {
            let writers = plan.writers_of(topic).map(|(number, writer)| SinkWriter {
                id: WriterId {
                    number,
                    partition: task.partition as u16,
                },
                lanes: writer.lanes.clone(),
                promised: Cell::default(),
                sent: Cell::default(),
            });
            writers.collect()
        });
        Self {
            sinks: sinks.collect(),
            ..Self::default()
        }
    }

    /// Returns each writer with the index of its sink.
    pub(crate) fn writers(&self) -> impl Iterator<Item = (usize, &SinkWriter)> {
        let sinks = self.sinks.iter().enumerate();
        sinks.flat_map(|(sink, writers)| writers.iter().map(move |writer| (sink, writer)))
    }

    pub(crate) fn current(&self) -> Stamp {
        self.current.get().1
    }

    pub(crate) fn promise(&self) -> Stamp {
        self.promise.get()
    }

    pub(crate) fn set_promise(&self, promise: Stamp) {
        self.promise.set(promise);
    }

    /// Returns the stamp and the lane for a record that an async operator holds. `is_new` means that no input record
    /// caused it, as in a punctuation. Its stamp is then raised to the current promise. With the old stamp of the last
    /// input record, an idle task could not raise its promise for as long as the operator holds the record.
    pub(super) fn save(&self, is_new: bool) -> (Stamp, usize) {
        let (lane, stamp) = self.current.get();
        let stamp = if is_new { stamp.max(self.promise.get()) } else { stamp };
        (stamp, lane)
    }

    pub(crate) fn restore(&self, (stamp, lane): (Stamp, usize)) {
        self.current.set((lane, stamp));
    }

    /// Returns the writer and the value with its stamp appended, or `None` if the topic is not ordered.
    #[inline]
    pub(super) fn stamp(
        &self,
        topic: SinkTopic<'_>,
        value: Option<&[u8]>,
    ) -> Option<(&SinkWriter, RefMut<'_, Vec<u8>>)> {
        let SinkTopic::Static(SinkIndex(sink)) = topic else {
            return None;
        };
        let writers = self.sinks.get(sink as usize)?;
        let (lane, stamp) = self.current.get();
        let (writer, stamp) = match writers.iter().find(|writer| writer.is_fed_by(lane)) {
            Some(writer) => (writer, stamp),
            // The current lane does not feed this sink, so the record comes from a punctuation. Send the lowest stamp.
            // Downstream tasks then place the record right after this writer's previous record.
            None => (writers.first()?, Stamp::default()),
        };
        Some((writer, self.encode(writer.id, stamp, Content::Value(value))))
    }

    pub(crate) fn encode(&self, writer: WriterId, stamp: Stamp, content: Content<'_>) -> RefMut<'_, Vec<u8>> {
        let mut out = self.value.borrow_mut();
        Stamped { stamp, writer, content }.write(&mut out);
        out
    }
}
