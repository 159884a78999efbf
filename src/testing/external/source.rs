//! The simulated system that a source reads from: a queue that redelivers messages, or a log with read positions.

use std::{collections::VecDeque, time::Duration};

use super::{Link, MAX_MESSAGE_BYTES, Systems, unknown_topic};
use crate::{
    connect::{Batch, ConnectError, Limit, Message, Recovery, Source, SourceReader},
    dsl::prelude::async_trait,
    testing::{instance::EPOCH_MS, random::Random, simulator::Input},
};

/// How long an acknowledged message can still be redelivered. This is much shorter than the time for which a dead
/// connection or a zombie can hide unacknowledged messages from other readers.
const WINDOW_US: u64 = 100_000;
/// A queue redelivers a message if its reader neither acknowledges it nor extends its lease for this long.
const LEASE_US: u64 = 4_000_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The message can be delivered from this time on. Each delivery sets the time to `LEASE_US` later.
    Due(u64),
    /// The message was acknowledged, but is delivered once more if it is read before this time.
    Redeliverable(u64),
    Done,
}

pub(super) struct Entry {
    pub(super) message: Message,
    pub(super) is_valid: bool,
    pub(super) state: State,
    /// How often a queue has delivered the message.
    deliveries: u32,
}

pub(super) struct Broker {
    pub(super) is_queue: bool,
    pub(super) splits: Vec<Vec<Entry>>,
    invalid_per_mille: u32,
    published: u64,
}

impl Broker {
    pub(super) fn draw(random: &mut Random, keeps_order: bool) -> Self {
        let splits = if keeps_order { 1 } else { 1 + random.next_below(3) };
        Self {
            is_queue: !keeps_order && random.chance(600),
            splits: (0..splits).map(|_| Vec::new()).collect(),
            invalid_per_mille: if random.chance(500) { 40 } else { 0 },
            published: 0,
        }
    }

    /// Adds a message to the split of its key. At random, also adds an invalid message after it.
    pub(super) fn publish(&mut self, input: Input, now_us: u64, random: &mut Random) {
        let split = input.key.iter().flatten().map(|byte| usize::from(*byte)).sum::<usize>() % self.splits.len();
        let valid = Message {
            id: None,
            key: input.key,
            value: input.value,
            timestamp: input.timestamp.or(Some((EPOCH_MS + now_us / 1_000).cast_signed())),
            headers: input
                .headers
                .into_iter()
                .map(|(name, value)| (name, Some(value)))
                .collect(),
            ..Message::default()
        };
        let invalid = random.chance(self.invalid_per_mille).then(|| {
            let mut message = valid.clone();
            message.key = Some(self.published.to_string().into());
            match random.next_below(3) {
                0 => message.error = Some("unreadable".into()),
                1 => message.timestamp = None,
                _ => message.value = Some(vec![0; MAX_MESSAGE_BYTES + 1]),
            }
            (message, false)
        });
        for (mut message, is_valid) in [(valid, true)].into_iter().chain(invalid) {
            self.published += 1;
            message.id = Some(self.published.to_be_bytes().into());
            self.splits[split].push(Entry {
                message,
                is_valid,
                state: State::Due(0),
                deliveries: 0,
            });
        }
    }
}

#[async_trait]
impl Source for Link {
    fn describe(&self) -> String {
        "a simulated broker".into()
    }

    fn recovery(&self) -> Recovery {
        let window = Duration::from_micros(WINDOW_US);
        match self.external.lock().sources.get(&self.topic) {
            Some(broker) if broker.is_queue => Recovery::Redelivery { window },
            _ => Recovery::Position,
        }
    }

    async fn splits(&self) -> Result<Vec<String>, ConnectError> {
        let splits = self.external.lock().sources.get(&self.topic).map(|b| b.splits.len());
        Ok((0..splits.ok_or_else(unknown_topic)?).map(|n| n.to_string()).collect())
    }

    async fn open(&self, split: &str, position: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
        self.request(|_| Ok(())).await?;
        let number = |text: &[u8]| String::from_utf8_lossy(text).parse().map_err(|_| unknown_topic());
        Ok(Box::new(Reader {
            link: self.clone(),
            cursor: Cursor {
                split: number(split.as_bytes())?,
                next: position.map_or(Ok(0), number)?,
                unacknowledged: VecDeque::new(),
                acknowledged: Vec::new(),
            },
        }))
    }
}

struct Reader {
    link: Link,
    cursor: Cursor,
}

struct Cursor {
    split: usize,
    /// The position in a log.
    next: usize,
    /// The unacknowledged batches, as indices of the split's entries.
    unacknowledged: VecDeque<Vec<usize>>,
    /// The last acknowledged batch, whose acknowledgement may be lost with the connection.
    acknowledged: Vec<usize>,
}

impl Cursor {
    fn read(&mut self, systems: &mut Systems, topic: &str) -> Result<Batch, ConnectError> {
        if self.unacknowledged.len() > 1 {
            systems.violation = Some("a source reads while two batches are unacknowledged".into());
        }
        let (now_us, max_messages) = (systems.now_us, 1 + systems.random.next_below(12));
        let broker = systems.sources.get_mut(topic).ok_or_else(unknown_topic)?;
        let (is_queue, entries) = (broker.is_queue, &mut broker.splits[self.split]);
        let is_due = |n: &usize| match entries[*n].state {
            _ if !is_queue => *n >= self.next,
            State::Due(at_us) => at_us <= now_us,
            State::Redeliverable(until_us) => now_us < until_us,
            State::Done => false,
        };
        let mut due: Vec<usize> = (0..entries.len()).filter(is_due).collect();
        let caught_up = due.len() <= max_messages;
        due.truncate(max_messages);
        let (mut repeated, mut redeliveries) = (0, 0);
        for n in due.iter().filter(|_| is_queue) {
            let Entry { state, deliveries, .. } = &mut entries[*n];
            redeliveries = redeliveries.max(*deliveries);
            *deliveries += 1;
            repeated += u64::from(*state != State::Due(0));
            *state = match state {
                State::Due(_) => State::Due(now_us + LEASE_US),
                State::Redeliverable(_) | State::Done => State::Done,
            };
        }
        self.next += due.len();
        let batch = Batch {
            messages: due.iter().map(|n| entries[*n].message.clone()).collect(),
            position: (!is_queue).then(|| self.next.to_string().into()),
            caught_up,
            redeliveries,
            ..Batch::default()
        };
        *systems.happened.entry("message redelivered").or_default() += repeated;
        self.unacknowledged.extend(Some(due).filter(|due| !due.is_empty()));
        Ok(batch)
    }

    fn acknowledge(&mut self, systems: &mut Systems, topic: &str) -> Result<(), ConnectError> {
        let state = match systems.fault(100, "redelivery after the acknowledgement") {
            true => State::Redeliverable(systems.now_us + WINDOW_US),
            false => State::Done,
        };
        let batch = self.unacknowledged.pop_front();
        self.acknowledged = batch.ok_or_else(|| ConnectError::fatal("there is nothing to acknowledge"))?;
        let entries = &mut systems.sources.get_mut(topic).ok_or_else(unknown_topic)?.splits[self.split];
        let is_due = |entry: &Entry| matches!(entry.state, State::Due(_));
        self.acknowledged.retain(|n| is_due(&entries[*n]));
        self.acknowledged.iter().for_each(|n| entries[*n].state = state);
        Ok(())
    }

    /// Sets when the unacknowledged messages of this reader are redelivered.
    fn set_redelivery_time(&self, systems: &mut Systems, topic: &str, until_us: u64) {
        let Some(broker) = systems.sources.get_mut(topic) else {
            return;
        };
        for n in self.unacknowledged.iter().flatten() {
            if let State::Due(at_us) = &mut broker.splits[self.split][*n].state {
                *at_us = until_us;
            }
        }
    }
}

#[async_trait]
impl SourceReader for Reader {
    async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
        let Self { link, cursor } = self;
        let batch = link.request(|systems| cursor.read(systems, &link.topic)).await?;
        if batch.messages.is_empty() {
            link.sleep(limit.wait).await;
        }
        Ok(batch)
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectError> {
        let Self { link, cursor } = self;
        link.request(|systems| cursor.acknowledge(systems, &link.topic)).await
    }

    async fn keep_alive(&mut self) -> Result<(), ConnectError> {
        let systems = &mut *self.link.systems();
        systems.count_event("lease extended");
        self.cursor
            .set_redelivery_time(systems, &self.link.topic, systems.now_us + LEASE_US);
        Ok(())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let (systems, cursor) = (&mut *self.link.external.lock(), &mut self.cursor);
        let noticed_us = systems.now_us + systems.random.log_uniform(1_000, 10_000_000);
        cursor.set_redelivery_time(systems, &self.link.topic, noticed_us);
        if systems.fault(300, "acknowledgement lost with its connection")
            && let Some(broker) = systems.sources.get_mut(&self.link.topic)
        {
            let entries = &mut broker.splits[cursor.split];
            (cursor.acknowledged.iter()).for_each(|n| entries[*n].state = State::Due(noticed_us));
        }
    }
}
