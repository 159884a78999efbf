//! Fake external systems in memory. `Broker` is a source that acts as a queue or a log, and `Target` is a sink.
//! A *split* is a part of a source that one reader reads, like a partition.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, UNIX_EPOCH},
};

use millstream::{connect::*, prelude::*};

pub(crate) fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

pub(crate) fn sorted(numbers: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut numbers: Vec<usize> = numbers.collect();
    numbers.sort_unstable();
    numbers
}

/// Returns a message whose value and ID are `n` as text.
pub(crate) fn message(n: usize) -> Message {
    let mut message = Message::default();
    message.id = Some(n.to_string().into());
    message.key = Some(format!("card-{}", n % 7).into());
    message.value = Some(n.to_string().into());
    message.timestamp = Some(now_ms());
    message
}

#[derive(Default)]
pub(crate) struct System {
    /// The messages of each split. A log keeps them after they are acknowledged.
    pub(crate) waiting: BTreeMap<String, VecDeque<Message>>,
    /// The number of messages at the end of each split that count as backlog but are not delivered yet.
    withheld: BTreeMap<String, usize>,
    pub(crate) delivered: usize,
    pub(crate) acknowledged: usize,
    /// The number of acknowledgements that fail without effect.
    pub(crate) failing_acknowledgements: usize,
    pub(crate) error: Option<ConnectError>,
    pub(crate) readers: usize,
    pub(crate) opened: usize,
}

#[derive(Clone)]
pub(crate) struct Broker(Arc<Mutex<System>>, Recovery);

impl Broker {
    pub(crate) fn queue() -> Self {
        let window = Duration::from_secs(60);
        Self::new(Recovery::Redelivery { window }, 1)
    }

    pub(crate) fn new(recovery: Recovery, splits: usize) -> Self {
        let waiting = (0..splits).map(|n| (n.to_string(), VecDeque::new())).collect();
        let system = System {
            waiting,
            ..System::default()
        };
        Self(Arc::new(Mutex::new(system)), recovery)
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, System> {
        self.0.lock().unwrap()
    }

    pub(crate) fn withhold(&self, split: &str, messages: usize) {
        self.lock().withheld.insert(split.to_owned(), messages);
    }

    pub(crate) fn publish(&self, messages: impl IntoIterator<Item = Message>) {
        let waiting = &mut self.lock().waiting;
        for (n, message) in messages.into_iter().enumerate() {
            let split = (n % waiting.len()).to_string();
            waiting.get_mut(&split).unwrap().push_back(message);
        }
    }
}

#[async_trait]
impl Source for Broker {
    fn describe(&self) -> String {
        "a test broker".into()
    }

    fn recovery(&self) -> Recovery {
        self.1
    }

    async fn splits(&self) -> Result<Vec<String>, ConnectError> {
        let system = self.lock();
        (system.error.clone()).map_or(Ok(system.waiting.keys().cloned().collect()), Err)
    }

    async fn open(&self, split: &str, position: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
        let mut system = self.lock();
        system.error.clone().map_or(Ok(()), Err)?;
        (system.readers, system.opened) = (system.readers + 1, system.opened + 1);
        Ok(Box::new(Reader {
            broker: self.clone(),
            split: split.to_owned(),
            next: position.map_or(0, |bytes| usize::from_be_bytes(bytes.try_into().unwrap())),
            held: VecDeque::new(),
        }))
    }
}

struct Reader {
    broker: Broker,
    split: String,
    next: usize,
    held: VecDeque<Vec<Message>>,
}

impl Reader {
    fn take(&mut self) -> Result<Batch, ConnectError> {
        assert!(self.held.len() <= 1, "two batches are unacknowledged");
        let mut system = self.broker.lock();
        system.error.clone().map_or(Ok(()), Err)?;
        let withheld = system.withheld.get(&self.split).copied().unwrap_or(0);
        let (waiting, mut batch) = (system.waiting.get_mut(&self.split).unwrap(), Batch::default());
        let count = (waiting.len() - self.next).saturating_sub(withheld).min(50);
        if self.broker.1 == Recovery::Position {
            batch.messages = waiting.iter().skip(self.next).take(count).cloned().collect();
            self.next += batch.messages.len();
            batch.position = Some(self.next.to_be_bytes().into());
        } else {
            batch.messages = waiting.drain(..count).collect();
        }
        batch.caught_up = self.next == waiting.len();
        batch.backlog = Some((waiting.len() - self.next) as u64);
        system.delivered += batch.messages.len();
        self.held
            .extend(Some(batch.messages.clone()).filter(|messages| !messages.is_empty()));
        Ok(batch)
    }
}

#[async_trait]
impl SourceReader for Reader {
    async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
        let batch = self.take()?;
        if batch.messages.is_empty() {
            tokio::time::sleep(limit.wait.min(millis(20))).await;
        }
        Ok(batch)
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectError> {
        let mut system = self.broker.lock();
        if system.failing_acknowledgements > 0 {
            system.failing_acknowledgements -= 1;
            return Err(ConnectError::unavailable("the connection is lost"));
        }
        system.acknowledged += self.held.pop_front().unwrap().len();
        Ok(())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut system = self.broker.lock();
        system.readers -= 1;
        let waiting = system.waiting.get_mut(&self.split).unwrap();
        let held = self.held.drain(..).flatten().rev();
        (held.filter(|_| self.broker.1 != Recovery::Position)).for_each(|message| waiting.push_front(message));
    }
}

#[derive(Default)]
pub(crate) struct Table {
    /// Distinguishes the descriptions of targets.
    pub(crate) address: &'static str,
    pub(crate) keeps_last_value: bool,
    pub(crate) has_begun_write: bool,
    pub(crate) values: Vec<String>,
    /// The stored offsets, or `None` if this target stores none.
    pub(crate) offsets: Option<BTreeMap<String, i64>>,
    pub(crate) error: Option<ConnectError>,
    /// The number of writes that take effect and then fail.
    pub(crate) lost_responses: usize,
    pub(crate) attempts: usize,
    /// Whether writes wait without a response.
    pub(crate) hangs: bool,
}

/// A sink target that rejects the value `bad`.
#[derive(Clone, Default)]
pub(crate) struct Target(Arc<Mutex<Table>>);

impl Target {
    pub(crate) fn with_offsets() -> Self {
        let target = Self::default();
        target.lock().offsets = Some(BTreeMap::new());
        target
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap()
    }

    pub(crate) fn numbers(&self) -> Vec<usize> {
        sorted(self.lock().values.iter().map(|value| value.parse().unwrap()))
    }
}

#[async_trait]
impl Sink for Target {
    fn describe(&self) -> String {
        format!("a test target{}", self.lock().address)
    }

    fn keeps_last_value(&self) -> bool {
        self.lock().keeps_last_value
    }

    async fn check(&self) -> Result<(), ConnectError> {
        self.lock().error.clone().map_or(Ok(()), Err)
    }

    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        self.lock().attempts += 1;
        self.check().await?;
        let name = format!("{}-{}", partition.name, partition.topic_id);
        let next = self.lock().offsets.as_ref().and_then(|all| all.get(&name).copied());
        Ok(Box::new(Writer(self.clone(), name, next)))
    }
}

/// Holds the target, this partition's key in `Table::offsets`, and the offset that this writer last read or stored.
struct Writer(Target, String, Option<i64>);

#[async_trait]
impl SinkWriter for Writer {
    fn next_offset(&self) -> Option<i64> {
        self.2
    }

    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        self.0.lock().has_begun_write = true;
        while self.0.lock().hangs {
            tokio::time::sleep(millis(10)).await;
        }
        let mut table = self.0.lock();
        table.error.clone().map_or(Ok(()), Err)?;
        let text = |record: &SinkRecord| String::from_utf8(record.value.clone().unwrap()).unwrap();
        if records.iter().any(|record| text(record) == "bad") {
            return Err(ConnectError::rejected("not a number"));
        }
        if let Some(offsets) = &mut table.offsets {
            if offsets.get(&self.1).copied() != self.2 {
                return Err(ConnectError::unavailable("another writer has changed the offset"));
            }
            let next = records.last().unwrap().offset + 1;
            offsets.insert(self.1.clone(), next);
            self.2 = Some(next);
        }
        table.values.extend(records.iter().map(text));
        if table.lost_responses > 0 {
            table.lost_responses -= 1;
            return Err(ConnectError::unavailable("the response is lost"));
        }
        Ok(())
    }
}
