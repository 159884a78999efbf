//! Checks a sink adapter: writes as successive owners of a partition would, then verifies what the target contains.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use tokio::time::{Instant, sleep, timeout};

use super::{CheckResult, TIMEOUT, call, check_description, require, violation, with_timeout};
use crate::connect::{ConnectError, ConnectErrorKind, Sink, SinkPartition, SinkRecord, SinkWriter};

/// Checks a sink against a running system whose target is empty.
///
/// Keys are decimal text, and values are JSON such as `{"n":7}`. One record has no key and a value that is not text;
/// the sink may reject it. `read_back` is called once, at the end. It must read the target with an independent client,
/// and return the `n` of each value in the target's order, or sorted if the target has no order. It must skip values of
/// any other form.
///
/// # Errors
///
/// The error names the first rule that the adapter breaks. The last three apply to a sink that stores offsets.
///
/// | Rule | What must hold |
/// |---|---|
/// | `success` | No call fails, except as the other rules say. |
/// | `description` | It is not empty and contains no URL with a password. |
/// | `durability` | The target has each record as soon as its write has returned, and no other. |
/// | `order` | Records keep their order, and the last value of a key wins. |
/// | `rejection` | A record that the target cannot take is rejected, and the writer remains usable. |
/// | `partial write` | The target has each record that [`SinkWriter::partly_written`] reports, which is one of the failed batch. |
/// | `cancellation` | After a writer is dropped during a write, a new one can write the partition. |
/// | `reopening` | If [`SinkWriter::reopen`] returns `true`, the writer has the current offset of the given partition, and writes to it. |
/// | `stored offset` | It follows the last record of its partition, and no record is applied twice. |
/// | `zombie` | After another writer has written, a write fails as unavailable and has no effect. |
/// | `topic ID` | An offset that was stored for another topic ID is ignored. |
pub async fn check_sink(sink: &dyn Sink, read_back: impl AsyncFnOnce() -> Vec<u64>) -> Result<(), ConnectError> {
    check_description(&sink.describe())?;
    call("check", sink.check()).await?;
    let mut run = Run {
        sink,
        id: uuid::Uuid::new_v4().simple().to_string(),
        stores_offsets: false,
        expected: Vec::new(),
    };
    let first = run.partition(0, "a");
    let mut writer = run.open(&first, None, "stored offset").await?;
    run.write(&mut *writer, [3, 4, 7]).await?;
    // This batch is too large for a single request in most systems.
    run.write(&mut *writer, 10..310).await?;
    drop(writer);
    run.stores_offsets = call("open", sink.open(&first)).await?.next_offset().is_some();

    let mut writer = run.open(&first, Some(310), "stored offset").await?;
    run.write_one_key_twice(&mut *writer, 310).await?;
    run.write_a_bad_record(&mut *writer, 320).await?;
    drop(writer);
    let mut other = run.open(&run.partition(1, "a"), None, "stored offset").await?;
    run.write(&mut *other, [3]).await?;

    let mut former = Some(run.open(&first, Some(323), "stored offset").await?);
    if run.stores_offsets {
        run.check_zombies_are_fenced(&first, Some(323)).await?;
        run.check_zombies_are_fenced(&run.partition(2, "a"), None).await?;
    } else {
        former = None;
    }
    run.check_reopening().await?;
    run.check_cancellation().await?;
    let recreated = run.partition(0, "b");
    let mut writer = run.open(&recreated, None, "topic ID").await?;
    // After these writes the stored offset is 323, as `former` expects, so only the topic ID can fence `former`.
    run.write(&mut *writer, [3, 322]).await?;
    if let Some(former) = &mut former {
        run.write_as_zombie(&mut **former, 323).await?;
    }
    drop(writer);
    let mut writer = run.open(&recreated, Some(323), "topic ID").await?;
    run.write(&mut *writer, [323]).await?;
    // Read back while the writer still exists, so that a sink that flushes only on drop fails.
    run.compare(&read_back().await)
}

/// What happened to a record, which determines how often the target may contain it.
#[derive(Clone, Copy, PartialEq)]
enum Expected {
    Written,
    /// The next record has the same key, so a target that keeps one value per key has overwritten this record.
    Replaced,
    /// The record was in a rejected batch, and was then written alone.
    Retried,
    Fenced,
    /// Its write failed, but reported it as durable.
    PartlyWritten,
    /// Its write has no known outcome, so it may arrive at any time.
    Abandoned,
}

struct Run<'a> {
    sink: &'a dyn Sink,
    id: String,
    stores_offsets: bool,
    /// The expectation for each record, by record number.
    expected: Vec<Expected>,
}

impl Run<'_> {
    fn partition(&self, partition: i32, generation: &str) -> SinkPartition {
        SinkPartition {
            name: format!("check-{}-{partition}", self.id),
            topic: "check".into(),
            topic_id: format!("{}{generation}", self.id),
            partition,
        }
    }

    fn record(&mut self, offset: i64, expected: Expected) -> SinkRecord {
        let number = self.expected.len();
        self.expected.push(expected);
        SinkRecord {
            offset,
            timestamp: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64,
            key: Some(number.to_string().into()),
            value: Some(format!(r#"{{"n":{number}}}"#).into()),
            headers: Vec::new(),
        }
    }

    async fn open(&self, partition: &SinkPartition, next: Option<i64>, rule: &str) -> CheckResult<Box<dyn SinkWriter>> {
        let writer = call("open", self.sink.open(partition)).await?;
        let (found, next) = (writer.next_offset(), next.filter(|_| self.stores_offsets));
        require(found == next, rule, format!("`next_offset` is {found:?}, not {next:?}"))?;
        Ok(writer)
    }

    async fn write(&mut self, writer: &mut dyn SinkWriter, offsets: impl IntoIterator<Item = i64>) -> CheckResult {
        let records: Vec<_> = offsets.into_iter().map(|o| self.record(o, Expected::Written)).collect();
        call("write", writer.write(&records)).await
    }

    async fn write_one_key_twice(&mut self, writer: &mut dyn SinkWriter, offset: i64) -> CheckResult {
        let earlier = self.record(offset, Expected::Replaced);
        let mut later = self.record(offset + 1, Expected::Written);
        later.key.clone_from(&earlier.key);
        call("write", writer.write(&[earlier, later])).await
    }

    async fn write_a_bad_record(&mut self, writer: &mut dyn SinkWriter, offset: i64) -> CheckResult {
        let number = self.expected.len();
        let good = self.record(offset, Expected::Retried);
        let bad = SinkRecord {
            offset: offset + 1,
            key: None,
            value: Some(vec![0xff, 0]),
            ..good.clone()
        };
        if let Err(error) = with_timeout("write", writer.write(&[good.clone(), bad])).await? {
            let observed = format!("a bad record fails as {:?}: {error}", error.kind());
            require(error.kind() == ConnectErrorKind::Rejected, "rejection", observed)?;
            let durable = writer.partly_written();
            if !durable.is_empty() {
                require(
                    durable == [offset],
                    "partial write",
                    format!("it reports the offsets {durable:?}, not {offset}"),
                )?;
                self.expected[number] = Expected::PartlyWritten;
                return self.write(writer, [offset + 2]).await;
            }
            let retry = with_timeout("write", writer.write(&[good])).await?;
            retry.map_err(|error| violation("rejection", format!("the next write fails: {error}")))?;
        }
        self.write(writer, [offset + 2]).await
    }

    /// Passes a writer back and forth between two partitions, and then lets it find the write of another writer.
    async fn check_reopening(&mut self) -> CheckResult {
        let (one, other) = (self.partition(3, "a"), self.partition(4, "a"));
        let mut shared = self.open(&one, None, "stored offset").await?;
        self.write(&mut *shared, [7]).await?;
        for (partition, next) in [(&other, None), (&one, Some(8)), (&other, Some(2)), (&other, Some(4))] {
            if !call("reopen", shared.reopen(partition)).await? {
                return Ok(());
            }
            let (found, offset) = (shared.next_offset(), next.unwrap_or(0));
            let next = next.filter(|_| self.stores_offsets);
            require(
                found == next,
                "reopening",
                format!("`next_offset` is {found:?}, not {next:?}"),
            )?;
            self.write(&mut *shared, [offset]).await?;
            let mut second = self.open(partition, Some(offset + 1), "reopening").await?;
            self.write(&mut *second, [offset + 1]).await?;
        }
        Ok(())
    }

    async fn check_cancellation(&mut self) -> CheckResult {
        let (partition, start) = (self.partition(5, "a"), Instant::now());
        let mut writer = self.open(&partition, None, "stored offset").await?;
        let records = Vec::from_iter((0..20).map(|offset| self.record(offset, Expected::Abandoned)));
        let _ = timeout(Duration::ZERO, writer.write(&records)).await;
        drop(writer);
        loop {
            let (sink, records) = (self.sink, [self.record(20, Expected::Abandoned)]);
            let attempt = timeout(TIMEOUT, async { sink.open(&partition).await?.write(&records).await }).await;
            match attempt.map_err(|_| violation("cancellation", "the next writer is blocked"))? {
                Ok(()) => return Ok(()),
                // The abandoned write can still land, and fence the new writer.
                Err(error) if error.kind() == ConnectErrorKind::Unavailable && start.elapsed() < TIMEOUT => {}
                Err(error) => return Err(violation("cancellation", format!("the next writer fails: {error}"))),
            }
            sleep(TIMEOUT / 100).await;
        }
    }

    /// Two former owners wake up after the new owner has written a record. One writes the same offset, and the other a
    /// higher one. Both must be fenced.
    async fn check_zombies_are_fenced(&mut self, partition: &SinkPartition, next: Option<i64>) -> CheckResult {
        let mut same_offset_zombie = self.open(partition, next, "stored offset").await?;
        let mut higher_offset_zombie = self.open(partition, next, "stored offset").await?;
        let mut owner = self.open(partition, next, "stored offset").await?;
        let offset = next.unwrap_or(0);
        self.write(&mut *owner, [offset]).await?;
        self.write_as_zombie(&mut *same_offset_zombie, offset).await?;
        self.write_as_zombie(&mut *higher_offset_zombie, offset + 5).await?;
        self.write(&mut *owner, [offset + 1]).await?;
        self.open(partition, Some(offset + 2), "stored offset").await.map(drop)
    }

    async fn write_as_zombie(&mut self, zombie: &mut dyn SinkWriter, offset: i64) -> CheckResult {
        let record = self.record(offset, Expected::Fenced);
        match with_timeout("write", zombie.write(&[record])).await? {
            Ok(()) => Err(violation("zombie", "a write succeeds after that of another writer")),
            Err(error) if error.kind() == ConnectErrorKind::Unavailable => Ok(()),
            Err(error) => Err(violation("zombie", format!("its write fails as {:?}", error.kind()))),
        }
    }

    fn compare(&self, found: &[u64]) -> CheckResult {
        let mut counts = BTreeMap::new();
        let mut previous = None;
        for &number in found {
            let is_known = number < self.expected.len() as u64;
            require(is_known, "durability", format!("record {number} was never written"))?;
            if self.expected[number as usize] == Expected::Abandoned {
                continue;
            }
            let count = counts.entry(number).or_insert(0);
            *count += 1;
            if let Some(previous) = previous.filter(|previous| *count == 1 && *previous > number) {
                return Err(violation("order", format!("record {number} follows {previous}")));
            }
            previous = previous.max(Some(number));
        }
        for (number, expected) in (0u64..).zip(&self.expected) {
            let count = counts.get(&number).copied().unwrap_or(0);
            let is_overwritten = number > 0 && self.expected[number as usize - 1] == Expected::Replaced;
            let rule = match (expected, count) {
                (Expected::Fenced, 1..) => "zombie",
                (Expected::PartlyWritten, 0) => "partial write",
                (Expected::Written, 0) if is_overwritten && counts.contains_key(&(number - 1)) => "order",
                (Expected::Written | Expected::Retried, 0) => "durability",
                (Expected::Retried, 2..) if self.stores_offsets => "rejection",
                (_, 2..) if self.stores_offsets => "stored offset",
                _ => continue,
            };
            return Err(violation(rule, format!("the target has record {number} {count} times")));
        }
        Ok(())
    }
}
