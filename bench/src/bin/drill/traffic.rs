//! Writes payments, and times how long each takes to reach its topic and its total.
use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread::{JoinHandle, spawn},
    time::{Duration, Instant},
};

use millstream::prelude::*;
use rdkafka::{
    Message,
    consumer::BaseConsumer,
    producer::{BaseProducer, BaseRecord},
};

use crate::{
    CARDS, PARTITIONS,
    brokers::{consumer, impatient},
    service::{PAYMENTS_TOPIC, TOTALS_TOPIC},
    until,
};

const INTERVAL: Duration = Duration::from_millis(20);

#[derive(Default)]
struct Ledger {
    /// When each payment was sent. Payment `n` is that of card `n % CARDS`.
    sent: Vec<Instant>,
    totals: Vec<i64>,
    /// The longest delay of a total, and of a payment in the input topic.
    delays: (Duration, Duration),
    failure: Option<String>,
}

#[derive(Default)]
struct Shared {
    ledger: Mutex<Ledger>,
    is_over: AtomicBool,
}

impl Shared {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, producer: &BaseProducer) -> Result<(), BoxError> {
        let (mut due, mut payment) = (Instant::now(), 0_i64);
        while !self.is_over.load(Relaxed) {
            self.ledger().sent.push(Instant::now());
            let (key, card) = (payment.to_be_bytes(), (payment % CARDS).to_be_bytes());
            (producer.send(BaseRecord::to(PAYMENTS_TOPIC).key(&key).payload(&card))).map_err(|(error, _)| error)?;
            (due, payment) = (due + INTERVAL, payment + 1);
            producer.poll(Duration::ZERO);
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        Ok(())
    }

    fn read(&self, consumer: &BaseConsumer) -> Result<(), BoxError> {
        let number = |bytes: Option<&[u8]>| bytes.unwrap_or_default().try_into().map(i64::from_be_bytes);
        while !self.is_over.load(Relaxed) {
            // The client reports each lost connection, and retries.
            let Some(Ok(record)) = consumer.poll(millis(100)) else {
                continue;
            };
            let (key, value, mut ledger) = (number(record.key())?, number(record.payload())?, self.ledger());
            let is_total = record.topic() == TOTALS_TOPIC;
            let payment = if is_total { (value - 1) * CARDS + key } else { key };
            let delay = ledger
                .sent
                .get(usize::try_from(payment)?)
                .ok_or("a total is too high")?
                .elapsed();
            if !is_total {
                ledger.delays.1 = ledger.delays.1.max(delay);
                continue;
            }
            ledger.delays.0 = ledger.delays.0.max(delay);
            let before = std::mem::replace(&mut ledger.totals[usize::try_from(key)?], value);
            if value != before + 1 {
                return Err(format!("the total of card {key} went from {before} to {value}").into());
            }
        }
        Ok(())
    }
}

pub(crate) struct Traffic {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Traffic {
    pub(crate) fn start(bootstrap: &str) -> Result<Self, BoxError> {
        let mut config = impatient(bootstrap);
        config
            .set("enable.idempotence", "true")
            .set("request.timeout.ms", "1000");
        let producer: BaseProducer = config.set("partitioner", "murmur2").create()?;
        let consumer = consumer(bootstrap, &[PAYMENTS_TOPIC, TOTALS_TOPIC], PARTITIONS)?;
        let mut traffic = Self {
            shared: Arc::default(),
            threads: Vec::new(),
        };
        traffic.shared.ledger().totals = vec![0; usize::try_from(CARDS)?];
        traffic.spawn(move |shared| shared.write(&producer));
        traffic.spawn(move |shared| shared.read(&consumer));
        Ok(traffic)
    }

    fn spawn(&mut self, work: impl FnOnce(&Shared) -> Result<(), BoxError> + Send + 'static) {
        let shared = self.shared.clone();
        self.threads.push(spawn(move || {
            if let Err(error) = work(&shared) {
                shared.ledger().failure = Some(error.to_string());
            }
        }));
    }

    /// Waits for the totals of all payments so far. Returns the longest delays since the last call: of a total, and in Kafka alone.
    pub(crate) fn delays(&self) -> Result<(Duration, Duration), BoxError> {
        let sent = i64::try_from(self.shared.ledger().sent.len())?;
        until("each payment is in a total", || {
            let ledger = self.shared.ledger();
            ledger.failure.clone().map_or(Ok(()), Err)?;
            Ok((0..)
                .zip(&ledger.totals)
                .all(|(card, total)| total * CARDS + card >= sent))
        })?;
        Ok(std::mem::take(&mut self.shared.ledger().delays))
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Relaxed);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}
