//! Drives a source as the runtime does, and checks each batch.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::select_ok;
use tokio::time::{Instant, sleep, timeout};

use super::{CheckResult, TIMEOUT, call, check_description, failed, require, violation, with_timeout};
use crate::{
    connect::{Batch, ConnectError, ConnectErrorKind, Limit, Message, Recovery, Source, SourceReader},
    dsl::internal::IntoOrdered,
};

const WAIT: Duration = Duration::from_millis(100);
const SMALL: Limit = Limit {
    messages: 7,
    bytes: 1 << 20,
    wait: WAIT,
};

/// Checks a source against a running system whose queue or stream is empty.
///
/// `publish` must send each text as the body of one message, in order and with an independent client. It must return
/// only once the system has stored the messages, and must give each message a unique ID if the system does not.
///
/// # Errors
///
/// The error names the first rule that the adapter breaks:
///
/// | Rule | What must hold |
/// |---|---|
/// | `success` | No call fails. |
/// | `description` | It is not empty and contains no URL with a password. |
/// | `splits` | There is at least one, and the names are distinct and do not change. |
/// | `delivery` | Each message arrives unchanged, and once while the reader lives. |
/// | `order` | Each split delivers in the order of publication. |
/// | `limits` | A batch keeps to [`Limit::messages`] and [`Limit::bytes`]. |
/// | `waiting` | A read waits for the first message, but for no further one, and no longer than [`Limit::wait`]. |
/// | `caught up` | It is reported when nothing is left, and never earlier. |
/// | `position` | A batch with messages has one, and a new reader continues exactly after it. |
/// | `message ID` | IDs are distinct, and a redelivered message keeps its ID. |
/// | `redelivery` | After a reader is dropped, also during a call, what it has not acknowledged arrives again. |
/// | `acknowledgement` | Acknowledged messages stop arriving. |
pub async fn check_source(source: &dyn Source, publish: impl AsyncFnMut(Vec<String>)) -> Result<(), ConnectError> {
    check(source, true, publish).await
}

/// Like [`check_source`], without the rule `order`, for a system that does not keep the order of publication.
///
/// # Errors
///
/// The error names the first rule that the adapter breaks.
pub async fn check_unordered_source(
    source: &dyn Source,
    publish: impl AsyncFnMut(Vec<String>),
) -> Result<(), ConnectError> {
    check(source, false, publish).await
}

async fn check(source: &dyn Source, is_ordered: bool, mut publish: impl AsyncFnMut(Vec<String>)) -> CheckResult {
    check_description(&source.describe())?;
    let names = call("splits", source.splits()).await?;
    let distinct: BTreeSet<_> = names.iter().into_set();
    let observed = format!("they are {names:?}");
    require(!names.is_empty() && distinct.len() == names.len(), "splits", &observed)?;
    let mut run = Run {
        source,
        splits: Vec::new(),
        ledger: Ledger::new(source.recovery(), is_ordered),
    };

    publish(run.ledger.next_values(40)).await;
    let again = call("splits", source.splits()).await?;
    let observed = format!("{observed}, then {again:?}");
    require(again.iter().into_set() == distinct, "splits", observed)?;
    for name in &names {
        run.splits.push(Split::open(source, name.clone(), None).await?);
    }
    run.read_all(SMALL).await?;
    run.catch_up().await?;
    run.check_empty_reads_wait().await?;

    publish(run.ledger.next_values(20)).await;
    run.read_all(Limit::new(100, value(0).len() * 2, WAIT)).await?;

    publish(run.ledger.next_values(40)).await;
    run.fail_with_batches_in_flight().await?;
    run.read_all(SMALL).await?;
    run.catch_up().await?;

    run.fail_during_a_read().await?;
    publish(run.ledger.next_values(1)).await;
    run.fail_after_a_long_read().await?;
    run.read_all(SMALL).await?;
    run.check_acknowledged_are_not_redelivered().await
}

fn value(number: usize) -> String {
    format!("message {number:03}")
}

struct Split {
    name: String,
    reader: Box<dyn SourceReader>,
    position: Option<Vec<u8>>,
    /// The reader has reported `caught_up`, so it must have delivered all its messages with a lower number than this.
    complete_below: usize,
    latest: Option<usize>,
}

impl Split {
    /// Opens a reader. Retries, because the system may not have noticed yet that the previous reader is gone.
    async fn open(source: &dyn Source, name: String, position: Option<Vec<u8>>) -> CheckResult<Self> {
        let deadline = Instant::now() + TIMEOUT;
        let reader = loop {
            match with_timeout("open", source.open(&name, position.as_deref())).await? {
                Ok(reader) => break reader,
                Err(e) if e.kind() == ConnectErrorKind::Unavailable && Instant::now() < deadline => sleep(WAIT).await,
                Err(error) => return Err(failed("open", &error)),
            }
        };
        Ok(Self {
            name,
            reader,
            position,
            complete_below: 0,
            latest: None,
        })
    }

    async fn read(&mut self, limit: Limit) -> CheckResult<Batch> {
        let batch = call("read", self.reader.read(limit)).await?;
        let count = batch.messages.len();
        let observed = format!("a batch has {count} messages under a limit of {}", limit.messages);
        require(count <= limit.messages, "limits", observed)?;
        let all_but_last = batch.messages.iter().rev().skip(1);
        let bytes: usize = all_but_last.map(|m| m.value.as_ref().map_or(0, Vec::len)).sum();
        let observed = format!("a message follows {bytes} bytes under a limit of {}", limit.bytes);
        require(bytes < limit.bytes, "limits", observed)?;
        Ok(batch)
    }

    async fn acknowledge(&mut self, batch: &Batch) -> CheckResult {
        if batch.messages.is_empty() {
            return Ok(());
        }
        call("acknowledge", self.reader.acknowledge()).await
    }
}

/// Tracks the published messages, and those that the runtime would have stored in Kafka.
struct Ledger {
    /// The redelivery window, or `None` under [`Recovery::Position`].
    window: Option<Duration>,
    is_ordered: bool,
    published: usize,
    stored: BTreeSet<usize>,
    ids: BTreeMap<usize, Vec<u8>>,
    /// Messages below this number were published before a reader was dropped. They may be redelivered at any time.
    published_before_drop: usize,
}

impl Ledger {
    fn new(recovery: Recovery, is_ordered: bool) -> Self {
        Self {
            window: match recovery {
                Recovery::Position => None,
                Recovery::Redelivery { window } => Some(window),
            },
            is_ordered,
            published: 0,
            stored: BTreeSet::new(),
            ids: BTreeMap::new(),
            published_before_drop: 0,
        }
    }

    fn next_values(&mut self, count: usize) -> Vec<String> {
        self.published += count;
        (self.published - count..self.published).map(value).collect()
    }

    fn identify(&mut self, message: &Message) -> CheckResult<usize> {
        if let Some(error) = &message.error {
            return Err(violation("delivery", format!("a message has the error: {error}")));
        }
        let number = (0..self.published).find(|n| message.value.as_deref() == Some(value(*n).as_bytes()));
        let number = number.ok_or_else(|| violation("delivery", "a message has a value that was not published"))?;
        if self.window.is_some() {
            let id = message.id.as_ref();
            let id = id.ok_or_else(|| violation("message ID", format!("message {number} has none")))?;
            let is_kept = self.ids.entry(number).or_insert_with(|| id.clone()) == id;
            require(is_kept, "message ID", format!("that of message {number} has changed"))?;
            let is_distinct = self.ids.values().filter(|other| *other == id).count() == 1;
            require(
                is_distinct,
                "message ID",
                format!("message {number} has that of another"),
            )?;
        }
        Ok(number)
    }

    fn store(&mut self, split: &mut Split, batch: &Batch) -> CheckResult {
        for message in &batch.messages {
            let number = self.identify(message)?;
            let is_from_before_drop = number < self.published_before_drop;
            let is_new = self.stored.insert(number);
            if self.window.is_some() && is_from_before_drop {
                continue;
            }
            let rule = if is_from_before_drop { "position" } else { "delivery" };
            let may_repeat = self.window.is_some() && !self.is_ordered;
            require(is_new || may_repeat, rule, format!("message {number} arrived twice"))?;
            let observed = format!("message {number} was published before a read that reported it, and arrived later");
            require(!is_new || number >= split.complete_below, "caught up", observed)?;
            if let Some(previous) = split.latest.replace(number).filter(|n| self.is_ordered && *n > number) {
                return Err(violation("order", format!("message {number} arrived after {previous}")));
            }
        }
        let has_position = self.window.is_some() || batch.messages.is_empty() || batch.position.is_some();
        require(has_position, "position", "a batch with messages has none")?;
        split.position = batch.position.clone().or(split.position.take());
        if batch.caught_up {
            split.complete_below = self.published;
        }
        Ok(())
    }

    fn lost_message_error(&self, number: usize) -> ConnectError {
        let rule = match (number < self.published_before_drop, self.window) {
            (false, _) => "delivery",
            (true, None) => "position",
            (true, Some(_)) => "redelivery",
        };
        violation(rule, format!("message {number} is lost"))
    }
}

struct Run<'a> {
    source: &'a dyn Source,
    splits: Vec<Split>,
    ledger: Ledger,
}

impl Run<'_> {
    /// Reads, stores and acknowledges one batch of each split.
    async fn read_each_split(&mut self, limit: Limit) -> CheckResult<Vec<Batch>> {
        let mut batches = Vec::new();
        for split in &mut self.splits {
            let batch = split.read(limit).await?;
            self.ledger.store(split, &batch)?;
            split.acknowledge(&batch).await?;
            batches.push(batch);
        }
        Ok(batches)
    }

    async fn read_all(&mut self, limit: Limit) -> CheckResult {
        let max_wait = TIMEOUT.saturating_add(self.ledger.window.unwrap_or_default());
        let mut progress_at = Instant::now();
        while let Some(missing) = (0..self.ledger.published).find(|n| !self.ledger.stored.contains(n)) {
            if progress_at.elapsed() > max_wait {
                return Err(self.ledger.lost_message_error(missing));
            }
            let before = self.ledger.stored.len();
            self.read_each_split(limit).await?;
            if self.ledger.stored.len() > before {
                progress_at = Instant::now();
            }
        }
        Ok(())
    }

    async fn catch_up(&mut self) -> CheckResult {
        let start = Instant::now();
        let is_done = |b: &Batch| b.messages.is_empty() && b.caught_up && b.backlog.unwrap_or(0) == 0;
        while !self.read_each_split(SMALL).await?.iter().all(is_done) {
            let observed = "nothing is left, but reads do not report it, or report a backlog";
            require(start.elapsed() < TIMEOUT, "caught up", observed)?;
        }
        Ok(())
    }

    async fn check_empty_reads_wait(&mut self) -> CheckResult {
        let start = Instant::now();
        for _ in 0..3 {
            self.read_each_split(SMALL).await?;
        }
        require(start.elapsed() >= WAIT, "waiting", "empty reads return at once")
    }

    async fn reopen(&mut self) -> CheckResult {
        self.ledger.published_before_drop = self.ledger.published;
        let splits: Vec<_> = self.splits.drain(..).map(|s| (s.name, s.position)).collect();
        for (name, position) in splits {
            self.splits.push(Split::open(self.source, name, position).await?);
        }
        Ok(())
    }

    /// Drops the readers while they have two unacknowledged batches. The first time, neither batch has been stored. The
    /// second time, the older batch has been stored.
    async fn fail_with_batches_in_flight(&mut self) -> CheckResult {
        for stores_second in [false, true] {
            for split in &mut self.splits {
                let first = split.read(SMALL).await?;
                let second = split.read(SMALL).await?;
                call("keep_alive", split.reader.keep_alive()).await?;
                self.ledger.store(split, &first)?;
                split.acknowledge(&first).await?;
                let third = split.read(SMALL).await?;
                for message in second.messages.iter().chain(&third.messages) {
                    self.ledger.identify(message)?;
                }
                if stores_second {
                    self.ledger.store(split, &second)?;
                }
            }
            self.reopen().await?;
        }
        Ok(())
    }

    async fn fail_during_a_read(&mut self) -> CheckResult {
        for split in &mut self.splits {
            // The result is lost, as it is when the runtime gives up a split.
            let _ = timeout(WAIT, split.reader.read(Limit::new(7, 1 << 20, TIMEOUT))).await;
        }
        self.reopen().await
    }

    /// Reads with a long wait, then drops the readers. One message is available, and must be returned without waiting
    /// for the batch to fill.
    async fn fail_after_a_long_read(&mut self) -> CheckResult {
        let limit = Limit::new(7, 1 << 20, TIMEOUT * 2);
        let reads = self.splits.iter_mut().map(|split| {
            Box::pin(async move {
                while split.read(limit).await?.messages.is_empty() {
                    sleep(WAIT).await;
                }
                CheckResult::Ok(())
            })
        });
        with_timeout("read", select_ok(reads)).await??;
        self.reopen().await
    }

    /// An acknowledgement can be lost with its connection, so a message may be redelivered, but not every time.
    async fn check_acknowledged_are_not_redelivered(&mut self) -> CheckResult {
        for _ in 0..3 {
            self.catch_up().await?;
            self.reopen().await?;
            let mut batches = self.read_each_split(SMALL).await?;
            batches.extend(self.read_each_split(SMALL).await?);
            if batches.iter().all(|batch| batch.messages.is_empty()) {
                return Ok(());
            }
        }
        Err(violation(
            "acknowledgement",
            "each new reader gets acknowledged messages",
        ))
    }
}
