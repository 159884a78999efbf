//! The *feeder* continuously produces the input of a chaos test. The values of each key are 0, 1, 2 and so on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rdkafka::client::ClientContext;
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext};

use super::ChaosResult;
use crate::kafka::producer_config;

pub(super) const KEYS: usize = 48;
/// The number of records that the feeder sends between two pauses. Each of them has a different key.
const RECORDS_PER_BATCH: usize = 16;
const PAUSE_BETWEEN_BATCHES: Duration = Duration::from_millis(40);
/// The delivery timeout. It is longer than any fault, because an expired record would leave a gap in its key's values.
const DELIVERY_LIMIT_MS: &str = "600000";
const FLUSH_LIMIT: Duration = Duration::from_secs(60);
const ABORT_EVERY: u64 = 3;

pub(super) fn key(index: usize) -> String {
    format!("k{index:02}")
}

/// Returns the index of a key, or `None` if the feeder did not write it.
pub(super) fn key_index(name: &str) -> Option<usize> {
    name.strip_prefix('k')?.parse().ok().filter(|i| *i < KEYS)
}

struct Counts {
    sent: [AtomicU64; KEYS],
    failed: AtomicU64,
}

impl Default for Counts {
    fn default() -> Self {
        Self {
            sent: std::array::from_fn(|_| AtomicU64::new(0)),
            failed: AtomicU64::new(0),
        }
    }
}

struct FailureCounter(Arc<Counts>);

impl ClientContext for FailureCounter {}

impl ProducerContext for FailureCounter {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if result.is_err() {
            self.0.failed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The handle of the background thread that produces the input.
pub(super) struct Feeder {
    counts: Arc<Counts>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<ChaosResult>>,
}

impl Feeder {
    /// Starts the feeder. With a transactional ID, it writes in transactions and aborts some of them.
    pub(super) fn start(bootstrap: &str, topic: &str, transactional_id: Option<&str>) -> ChaosResult<Self> {
        let counts = Arc::new(Counts::default());
        let stop = Arc::new(AtomicBool::new(false));
        let transactional = transactional_id.is_some();
        let mut config = producer_config(bootstrap, transactional_id);
        config.set("client.id", "feeder");
        if !transactional {
            config.set("message.timeout.ms", DELIVERY_LIMIT_MS);
        }
        let producer: BaseProducer<FailureCounter> = config.create_with_context(FailureCounter(Arc::clone(&counts)))?;
        if transactional {
            producer.init_transactions(FLUSH_LIMIT)?;
        }
        let thread = thread::spawn({
            let (counts, stop, topic) = (Arc::clone(&counts), Arc::clone(&stop), topic.to_owned());
            move || feed(&producer, &topic, transactional, &counts, &stop)
        });
        Ok(Self {
            counts,
            stop,
            thread: Some(thread),
        })
    }

    /// Returns the number of records sent so far for each key.
    pub(super) fn sent(&self) -> Vec<u64> {
        self.counts.sent.iter().map(|n| n.load(Ordering::Acquire)).collect()
    }

    /// Stops once all records are acknowledged. Returns the number of records for each key.
    pub(super) fn finish(mut self) -> ChaosResult<Vec<u64>> {
        self.stop.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.join().map_err(|_| "the feeder has panicked")??;
        }
        match self.counts.failed.load(Ordering::Acquire) {
            0 => Ok(self.sent()),
            failed => Err(format!("{failed} records of the feeder were not acknowledged").into()),
        }
    }
}

impl Drop for Feeder {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
    }
}

fn feed(
    producer: &BaseProducer<FailureCounter>,
    topic: &str,
    transactional: bool,
    counts: &Counts,
    stop: &AtomicBool,
) -> ChaosResult {
    let mut next = 0;
    for batch in 1_u64.. {
        if stop.load(Ordering::Acquire) {
            break;
        }
        let keys = (0..RECORDS_PER_BATCH).map(|i| (next + i) % KEYS);
        let aborts = transactional && batch % ABORT_EVERY == 0;
        if transactional {
            send_transaction(producer, topic, keys, aborts, counts)?;
        } else {
            for index in keys {
                let count = counts.sent.get(index).ok_or("no such key")?;
                send(producer, topic, index, &count.load(Ordering::Acquire).to_string())?;
                count.fetch_add(1, Ordering::AcqRel);
            }
        }
        // Repeat the keys of an aborted transaction, so that every key has both aborted and committed records.
        if !aborts {
            next = (next + RECORDS_PER_BATCH) % KEYS;
        }
        producer.poll(Duration::ZERO);
        thread::sleep(PAUSE_BETWEEN_BATCHES);
    }
    producer.flush(FLUSH_LIMIT)?;
    Ok(())
}

/// Writes one transaction. The values of an aborted transaction are not numbers, so reading one would corrupt a count.
fn send_transaction(
    producer: &BaseProducer<FailureCounter>,
    topic: &str,
    keys: impl Iterator<Item = usize> + Clone,
    abort: bool,
    counts: &Counts,
) -> ChaosResult {
    producer.begin_transaction()?;
    for index in keys.clone() {
        let count = counts.sent.get(index).ok_or("no such key")?.load(Ordering::Acquire);
        let value = if abort { "aborted".to_owned() } else { count.to_string() };
        send(producer, topic, index, &value)?;
    }
    if abort {
        producer.flush(FLUSH_LIMIT)?;
        producer.abort_transaction(FLUSH_LIMIT)?;
        return Ok(());
    }
    producer.commit_transaction(FLUSH_LIMIT)?;
    for index in keys {
        counts
            .sent
            .get(index)
            .ok_or("no such key")?
            .fetch_add(1, Ordering::AcqRel);
    }
    Ok(())
}

fn send(producer: &BaseProducer<FailureCounter>, topic: &str, index: usize, value: &str) -> ChaosResult {
    let key = key(index);
    let mut record = BaseRecord::<str, str>::to(topic).key(&key).payload(value);
    loop {
        match producer.send(record) {
            Ok(()) => return Ok(()),
            Err((
                rdkafka::error::KafkaError::MessageProduction(rdkafka::types::RDKafkaErrorCode::QueueFull),
                unsent,
            )) => {
                producer.poll(Duration::from_millis(20));
                record = unsent;
            }
            Err((error, _)) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_index_accepts_only_feeder_keys() {
        assert_eq!((0..KEYS).filter(|i| key_index(&key(*i)) == Some(*i)).count(), KEYS);
        assert_eq!([key_index("k48"), key_index("x01"), key_index("")], [None; 3]);
    }
}
