//! The inputs of a warm start, and their conversion to the records of a source topic.

use std::sync::{Arc, Mutex, PoisonError};

use super::KafkaStreamsBuilder;
use crate::{
    cluster::Cluster,
    config::StreamsConfig,
    dsl::{
        engine::Topology,
        serde::{SerdeContext, SharedSerde},
        stream::HistoryFormat,
    },
    error::{Error, ErrorKind, Result},
    replay::{Input, InputError, Row, RowOrder},
    runtime::{
        history::{Histories, History, Records, WarmStart},
        sources::SourceRecord,
    },
    task::{Sticky, partition_of},
};

/// The most rows in one transaction.
const BATCH_ROWS: usize = 10_000;
/// After this many rows the loader gets a turn, for its heartbeat and for cancellation.
const ROWS_PER_STEP: u64 = 256;

/// Matches an input with the source of its topic.
type Bind = Box<dyn FnOnce(&Topology, &str) -> Result<History> + Send>;

/// By topic. The lock keeps the builder `Sync`.
#[derive(Default)]
pub(super) struct Inputs(Mutex<Vec<(String, Bind)>>);

impl KafkaStreamsBuilder {
    /// Supplies the records of a source topic from before the cut-over that
    /// [`Consumed::history_before`](crate::prelude::Consumed::history_before) sets. Rows from the cut-over on are left out.
    ///
    /// Start-up copies them to an internal topic exactly once, however many instances start or crash. The input is not
    /// read once that is complete, so the files may be gone by then. The application
    /// [is ready](crate::StreamsHandle::is_ready) when it has processed the history. Requires exactly-once or
    /// [`read_committed`](Self::read_committed).
    ///
    /// Start-up fails on an unreadable row, and for an input with [`RowOrder::Sort`].
    pub fn history(mut self, topic: impl Into<String>, input: impl Input) -> Self {
        let inputs = self.histories.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        inputs.push((
            topic.into(),
            Box::new(move |topology, topic| bind(topology, topic, input)),
        ));
        self
    }
}

impl Inputs {
    /// Checks the inputs against the topology, without reading them.
    pub(super) fn prepare(
        self,
        topology: &Topology,
        config: &Arc<StreamsConfig>,
        cluster: &Arc<dyn Cluster>,
    ) -> Result<WarmStart> {
        let mut histories = Histories::new();
        for (topic, bind) in self.0.into_inner().unwrap_or_else(PoisonError::into_inner) {
            if histories.insert(topic.clone(), bind(topology, &topic)?).is_some() {
                let error = Error::new(
                    ErrorKind::Configuration,
                    format!("the topic {topic} has more than one history"),
                );
                return Err(error.advised("pass one input that reads all the files"));
            }
        }
        WarmStart::new(topology, config, cluster, histories, BATCH_ROWS)
    }
}

fn bind<I: Input>(topology: &Topology, topic: &str, input: I) -> Result<History> {
    let invalid = |what: &str| {
        Error::new(
            ErrorKind::Configuration,
            format!("there is a history for the topic {topic}, but {what}"),
        )
    };
    let plan = topology.history_plan();
    let Some((format, cut_over)) = plan.formats.get(topic).cloned().zip(plan.cut_over) else {
        return Err(invalid("no source of it has a cut-over")
            .advised("read the topic with Consumed::history_before, or remove the call of history()"));
    };
    let Ok(format) = format.downcast::<HistoryFormat<I::Key, I::Value>>() else {
        return Err(
            invalid("its key or value type is not that of the source").advised("give the input the source's types")
        );
    };
    if input.order() == RowOrder::Sort {
        return Err(invalid("a warm start does not sort").advised("export the rows in time order"));
    }
    let topic = topic.to_owned();
    Ok(Box::new(move |partitions| {
        let reader = Reader {
            input,
            format,
            topic,
            cut_over,
            partitions,
            without_key: Sticky::starting_at(0),
            time: -1,
            calls: 0,
        };
        Ok(Box::new(reader) as Records)
    }))
}

struct Reader<I: Input> {
    input: I,
    format: Arc<HistoryFormat<I::Key, I::Value>>,
    topic: String,
    cut_over: i64,
    partitions: i32,
    without_key: Sticky,
    /// The highest event time before the cut-over.
    time: i64,
    calls: u64,
}

impl<I: Input> Reader<I> {
    fn failed(&self, what: &str) -> Error {
        Error::new(ErrorKind::Processing, format!("{}: {what}", self.input.position())).advised("correct the input")
    }

    fn encode<T>(&self, serde: &SharedSerde<T>, value: Option<&T>, at: &SerdeContext<'_>) -> Result<Option<Vec<u8>>> {
        let Some(value) = value.filter(|value| !serde.is_null(value)) else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        let written = serde.serialize_at(value, at, &mut bytes);
        written.map_err(|error| self.failed(&format!("the row cannot be serialized: {error}")))?;
        Ok(Some(bytes))
    }

    /// Returns `None` for a row that the source topic supplies.
    fn record(&mut self, row: &Row<I::Key, I::Value>) -> Result<Option<SourceRecord>> {
        let (key, value) = (row.key.as_ref(), row.value.as_ref());
        let time = self.format.event_time((key, value), row.timestamp, self.time);
        if time >= self.cut_over {
            return Ok(None);
        }
        if row.timestamp < 0 {
            return Err(self.failed(&format!("the row has the timestamp {}", row.timestamp)));
        }
        if self.input.order() == RowOrder::Sorted && (0..self.time).contains(&time) {
            let error = self.failed(&format!(
                "the row is {} ms older than the one before it",
                self.time - time
            ));
            return Err(error.advised("export the rows in time order, or accept late rows with RowOrder::Arrival"));
        }
        self.time = self.time.max(time);
        let key = self.encode(&self.format.key, key, &SerdeContext::key(&self.topic, &row.headers))?;
        let value = self.encode(
            &self.format.value,
            value,
            &SerdeContext::value(&self.topic, &row.headers),
        )?;
        let partition = match (row.partition, &key) {
            (Some(partition), _) => partition,
            (None, Some(key)) => partition_of(self.format.key.partition_bytes(key).unwrap_or(key), self.partitions),
            (None, None) => self
                .without_key
                .next(value.as_ref().map_or(0, Vec::len), self.partitions),
        };
        if !(0..self.partitions).contains(&partition) {
            return Err(self.failed(&format!("the topic has no partition {partition}")));
        }
        let mut headers = Vec::new();
        row.headers
            .for_each(|name, value| headers.push((name.to_owned(), value.map(<[u8]>::to_vec))));
        Ok(Some(SourceRecord {
            partition,
            key,
            value,
            timestamp: row.timestamp,
            headers,
        }))
    }
}

impl<I: Input> Iterator for Reader<I> {
    type Item = Result<Option<SourceRecord>>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            self.calls += 1;
            if self.calls.is_multiple_of(ROWS_PER_STEP) {
                return Some(Ok(None));
            }
            match self.input.next_row() {
                Ok(row) => match self.record(&row?) {
                    Ok(None) => {}
                    record => return Some(record),
                },
                Err(InputError::BadRow(error) | InputError::Fatal(error)) => return Some(Err(error)),
            }
        }
    }
}
