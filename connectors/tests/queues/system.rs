//! A queue server with its Java client, and helpers that the ActiveMQ, Pulsar and SQS tests share.
#![allow(dead_code, reason = "a feature may be off")]

use std::time::{Duration, Instant, SystemTime};

use millstream::connect::{
    ConnectError, ConnectErrorKind, Limit, Message, Sink, SinkPartition, SinkRecord, Source, SourceReader,
};
use millstream_test_broker::{QueueClient, QueueMessage, QueueServer, QueueSystem};

use crate::harness::number_of;
use crate::support::Certificates;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// Set in a child process whose credentials are in its environment.
pub(crate) const CHILD_URL: &str = "MILLSTREAM_TEST_CHILD_URL";

pub(crate) fn ca_param(certificates: &Certificates, ca: &str) -> String {
    format!("ca_file={}", certificates.path(ca))
}

pub(crate) struct System {
    pub(crate) client: QueueClient,
    pub(crate) server: QueueServer,
    pub(crate) certificates: Certificates,
    pub(crate) received: Vec<u64>,
}

impl System {
    pub(crate) fn start(system: QueueSystem) -> Self {
        let certificates = Certificates::create();
        let pem = |name| std::fs::read_to_string(certificates.path(name)).unwrap();
        let server = QueueServer::start(system, &pem("server.crt"), &pem("server.key")).unwrap();
        Self {
            client: server.client().unwrap(),
            server,
            certificates,
            received: Vec::new(),
        }
    }

    /// Publishes the values. A value `{"n":N}` has the key N modulo 500, and any other value has the key 0. The few
    /// messages of `check_source` thus share a key, so a FIFO queue keeps their order.
    pub(crate) fn publish(&mut self, queue: &str, values: Vec<String>) {
        let message = |value: String| QueueMessage::new((number_of(&value).unwrap_or(0) % 500).to_string(), value);
        let messages: Vec<_> = values.into_iter().map(message).collect();
        self.client.send(queue, "", &messages).unwrap();
    }

    pub(crate) fn read_back(&mut self, queue: &str) -> Vec<u64> {
        let bodies = self.client.receive(queue).unwrap().into_iter().flat_map(|m| m.body);
        (self.received).extend(bodies.filter_map(|body| number_of(str::from_utf8(&body).ok()?)));
        self.received.clone()
    }

    pub(crate) fn send(&mut self, queue: &str, format: &str, key: Option<&str>, body: &str) {
        let mut message = QueueMessage::new("", body);
        message.key = key.map(Into::into);
        self.client.send(queue, format, &[message]).unwrap();
    }

    pub(crate) fn consume_bodies(&mut self, queue: &str) -> Vec<String> {
        let bodies = self.client.receive(queue).unwrap().into_iter().flat_map(|m| m.body);
        bodies.map(|body| String::from_utf8(body).unwrap()).collect()
    }
}

pub(crate) fn limit() -> Limit {
    Limit::new(1000, 1 << 20, Duration::from_millis(100))
}

pub(crate) fn now() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

pub(crate) fn bytes(text: &str) -> Option<Vec<u8>> {
    Some(text.into())
}

pub(crate) fn record(offset: i64, key: Option<Vec<u8>>, value: Option<Vec<u8>>) -> SinkRecord {
    let mut record = SinkRecord::default();
    (record.offset, record.timestamp, record.key, record.value) = (offset, 1_700_000_000_000, key, value);
    record
}

pub(crate) fn partition() -> SinkPartition {
    let mut partition = SinkPartition::default();
    partition.topic_id = "id".into();
    partition
}

pub(crate) async fn write(sink: &dyn Sink, records: &[SinkRecord]) -> Result<(), ConnectError> {
    sink.open(&partition()).await?.write(records).await
}

/// Retries, because the server may not have noticed yet that the previous reader is gone.
pub(crate) async fn open(source: &dyn Source, position: Option<&[u8]>) -> Box<dyn SourceReader> {
    let (split, start) = (source.splits().await.unwrap().remove(0), Instant::now());
    loop {
        match source.open(&split, position).await {
            Ok(reader) => return reader,
            Err(error) if error.kind() == ConnectErrorKind::Unavailable && start.elapsed() < TIMEOUT => {}
            Err(error) => panic!("{error}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Reads and acknowledges until the source has caught up.
pub(crate) async fn read_all(reader: &mut dyn SourceReader) -> Result<Vec<Message>, ConnectError> {
    let (mut messages, start) = (Vec::new(), Instant::now());
    loop {
        assert!(
            start.elapsed() < TIMEOUT,
            "not caught up after {} messages",
            messages.len()
        );
        let batch = reader.read(limit()).await?;
        if !batch.messages.is_empty() {
            reader.acknowledge().await?;
        }
        messages.extend(batch.messages);
        if batch.caught_up {
            return Ok(messages);
        }
    }
}

pub(crate) async fn consume(source: &dyn Source) -> Vec<Message> {
    read_all(&mut *open(source, None).await).await.unwrap()
}
