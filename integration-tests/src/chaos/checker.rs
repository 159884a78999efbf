//! Checks the committed output while faults are injected. The counts of each key must be 1, 2, 3 and so on.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};

use super::ChaosResult;
use super::feeder::{KEYS, key, key_index};
use millstream_simulation::applications::OUTPUT;
use millstream_simulation::fold::decode_i64;
use millstream_simulation::history::{Event, Record, Recorder};

/// The maximum number of wrong counts to report. One bug often makes all later counts wrong.
const VIOLATIONS_KEPT: usize = 20;

/// The results read so far.
#[derive(Debug)]
pub(super) struct ResultsRead {
    /// The number of results read for each key, by key index. In a correct run, this equals the key's latest count.
    pub(super) results: Vec<u64>,
    /// Descriptions of the violations.
    pub(super) violations: Vec<String>,
}

impl ResultsRead {
    fn new() -> Self {
        Self {
            results: vec![0; KEYS],
            violations: Vec::new(),
        }
    }

    fn check_result(&mut self, name: &str, value: Option<&[u8]>) {
        let number = value.and_then(decode_i64);
        let slot = key_index(name).and_then(|i| self.results.get_mut(i));
        let (Some(number), Some(slot)) = (number, slot) else {
            self.violations
                .push(format!("a result that no input can have: key {name:?}"));
            return;
        };
        *slot += 1;
        if number != i64::try_from(*slot).unwrap_or(i64::MAX) && self.violations.len() < VIOLATIONS_KEPT {
            self.violations.push(format!(
                "{name}: committed result {slot} is {number} (seen during the run)"
            ));
        }
    }

    /// Returns how many of the `wanted` results have not arrived. Later results of other keys do not change it.
    pub(super) fn missing(&self, wanted: &[u64]) -> u64 {
        let of_key = |(seen, wanted): (&u64, &u64)| wanted.saturating_sub(*seen);
        self.results.iter().zip(wanted).map(of_key).sum()
    }

    /// Describes the first six keys that have fewer results than `wanted`.
    pub(super) fn describe_missing(&self, wanted: &[u64]) -> String {
        let incomplete_keys = self.results.iter().zip(wanted).enumerate();
        let incomplete_keys: Vec<String> = incomplete_keys
            .filter(|(_, (seen, wanted))| seen < wanted)
            .map(|(i, (seen, wanted))| format!("{} {seen}/{wanted}", key(i)))
            .collect();
        format!(
            "{} of {KEYS} keys: {}",
            incomplete_keys.len(),
            incomplete_keys.iter().take(6).cloned().collect::<Vec<_>>().join(", ")
        )
    }
}

/// Tells a slow application from a stalled one.
pub(super) struct Progress {
    missing: u64,
    advanced_at: Instant,
}

impl Progress {
    pub(super) fn new(missing: u64, now: Instant) -> Self {
        Self {
            missing,
            advanced_at: now,
        }
    }

    /// Returns the time since the number of missing results last fell.
    pub(super) fn stalled_for(&mut self, missing: u64, now: Instant) -> Duration {
        if missing < self.missing {
            *self = Self::new(missing, now);
        }
        now - self.advanced_at
    }
}

/// A background thread that reads the output topic with `read_committed` and checks each result.
pub(super) struct OutputChecker {
    seen: Arc<Mutex<ResultsRead>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl OutputChecker {
    pub(super) fn start(bootstrap: &str, topic: &str, partitions: i32, history: Arc<Recorder>) -> ChaosResult<Self> {
        let consumer: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", bootstrap)
            .set("client.id", "witness")
            .set("group.id", "witness")
            .set("isolation.level", "read_committed")
            .set("enable.auto.commit", "false")
            .set("auto.offset.reset", "error")
            .set("fetch.wait.max.ms", "50")
            .set("reconnect.backoff.max.ms", "500")
            .create()?;
        let mut list = TopicPartitionList::new();
        for partition in 0..partitions {
            list.add_partition_offset(topic, partition, Offset::Offset(0))?;
        }
        consumer.assign(&list)?;
        let seen = Arc::new(Mutex::new(ResultsRead::new()));
        let stop = Arc::new(AtomicBool::new(false));
        let thread = thread::spawn({
            let (seen, stop) = (Arc::clone(&seen), Arc::clone(&stop));
            move || watch(&consumer, &seen, &stop, &history)
        });
        Ok(Self {
            seen,
            stop,
            thread: Some(thread),
        })
    }

    pub(super) fn seen(&self) -> MutexGuard<'_, ResultsRead> {
        lock(&self.seen)
    }

    /// Waits until key `i` has `wanted[i]` results, for every key. Returns `false` on timeout or after a violation.
    pub(super) fn wait_for(&self, wanted: &[u64], limit: Duration) -> bool {
        let deadline = Instant::now() + limit;
        loop {
            let seen = self.seen();
            if seen.missing(wanted) == 0 {
                return true;
            }
            if !seen.violations.is_empty() || Instant::now() >= deadline {
                return false;
            }
            drop(seen);
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Stops the checker and returns the number of results of each key.
    pub(super) fn finish(&mut self) -> Vec<u64> {
        self.stop_thread();
        self.seen().results.clone()
    }

    fn stop_thread(&mut self) {
        self.stop.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            // A panic of the thread can be ignored here, because the caller then finds that results are missing.
            let _ = thread.join();
        }
    }
}

impl Drop for OutputChecker {
    fn drop(&mut self) {
        self.stop_thread();
    }
}

fn lock(seen: &Mutex<ResultsRead>) -> MutexGuard<'_, ResultsRead> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

fn watch(consumer: &BaseConsumer, seen: &Mutex<ResultsRead>, stop: &AtomicBool, history: &Recorder) {
    while !stop.load(Ordering::Acquire) {
        match consumer.poll(Duration::from_millis(50)) {
            Some(Ok(message)) => {
                let name = message.key().map(String::from_utf8_lossy).unwrap_or_default();
                lock(seen).check_result(&name, message.payload());
                let record = Record::new(
                    OUTPUT,
                    message.partition(),
                    message.offset(),
                    message.key(),
                    message.payload(),
                );
                if let Err(error) = history.add(Event::Seen(record)) {
                    lock(seen).violations.push(error.to_string());
                    return;
                }
            }
            Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::AutoOffsetReset))) => {
                lock(seen)
                    .violations
                    .push("committed results disappeared from the topic".to_owned());
                return;
            }
            // The client reconnects automatically.
            Some(Err(_)) | None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(results: &[(&str, i64)]) -> ResultsRead {
        let mut seen = ResultsRead::new();
        for (name, value) in results {
            seen.check_result(name, Some(&value.to_be_bytes()));
        }
        seen
    }

    #[test]
    fn consecutive_results_pass() {
        let seen = seen(&[("k00", 1), ("k01", 1), ("k00", 2)]);
        assert_eq!((seen.violations.len(), seen.results[0], seen.results[1]), (0, 2, 1));
    }

    #[test]
    fn only_a_missing_result_ends_a_stall() {
        let (start, wanted) = (Instant::now(), [1, 2]);
        let mut read = seen(&[("k00", 1)]);
        let mut progress = Progress::new(read.missing(&wanted), start);
        let stalls = [("k00", 2, 50), ("k01", 1, 100), ("k00", 3, 130)].map(|(key, count, at): (_, i64, _)| {
            read.check_result(key, Some(&count.to_be_bytes()));
            progress.stalled_for(read.missing(&wanted), start + Duration::from_secs(at))
        });
        assert_eq!(stalls.map(|stall| stall.as_secs()), [50, 0, 30]);
    }

    #[test]
    fn duplicates_gaps_and_unknown_keys_are_violations() {
        for wrong in [("k00", 1), ("k00", 3), ("z", 1), ("k00", -2)] {
            assert_eq!(seen(&[("k00", 1), wrong]).violations.len(), 1, "{wrong:?}");
        }
    }
}
