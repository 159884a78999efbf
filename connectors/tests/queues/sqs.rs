//! Tests of the SQS adapter against ElasticMQ. The URLs have dummy credentials, so the credential chain is never built.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use millstream::connect::ConnectErrorKind::{Fatal, Rejected, Unavailable};
use millstream::connect::{Limit, Sink, SinkRecord, Source};
use millstream_connectors::Sqs;
use millstream_test_broker::{QueueMessage, QueueSystem};
use reqsign_aws_v4::{RequestSigner, StaticCredentialProvider};
use reqsign_core::Signer;
use serde_json::{Value, json};
use tokio::runtime::Handle;

use crate::application;
use crate::harness::{Server, SinkSystem, SourceSystem, operation};
use crate::support::application::MAX_BYTES;
use crate::support::{SECRET, assert_fails};
use crate::system::{System, TIMEOUT, bytes, ca_param, consume, limit, now, open, read_all, record, write};

/// The number of threads of the bare loop, which equals the adapter's concurrency.
const THREADS: usize = 16;

struct ElasticMq<const FIFO: bool>(System);

type Standard = ElasticMq<false>;

fn queue(url: String) -> Sqs {
    Sqs::queue(url).visibility_timeout(Duration::from_secs(6))
}

impl<const FIFO: bool> ElasticMq<FIFO> {
    const QUEUE: &str = if FIFO { "payments.fifo" } else { "payments" };

    fn url_of(&self, name: &str) -> String {
        let port = self.0.server.port();
        format!("http://dummy:s3cret@127.0.0.1:{port}/000000000000/{name}?region=elasticmq")
    }

    fn create(&mut self, name: &str) -> Sqs {
        self.0.client.create(name, 0).unwrap();
        queue(self.url_of(name))
    }

    fn set_attribute(&self, name: &str, value: &str) {
        self.bare_loop(|thread, call| {
            if thread == 0 {
                call("SetQueueAttributes", json!({"Attributes": {name: value}}));
            }
        });
    }

    fn set_max_receive_count(&mut self, count: u32) {
        let name = format!("dead-{}", Self::QUEUE);
        self.create(&name);
        let target = format!("arn:aws:sqs:elasticmq:000000000000:{name}");
        let policy = json!({"deadLetterTargetArn": target, "maxReceiveCount": count});
        self.set_attribute("RedrivePolicy", &policy.to_string());
    }

    /// Times `work` on several threads. It receives the thread's number and a function that signs and sends a request.
    fn bare_loop(&self, work: impl Fn(usize, &dyn Fn(&str, Value) -> Value) + Sync) -> Duration {
        let origin = format!("http://127.0.0.1:{}/", self.0.server.port());
        let config = ureq::Agent::config_builder().proxy(None).max_idle_connections(THREADS);
        let agent = ureq::Agent::from(config.max_idle_connections_per_host(THREADS).build());
        let credentials = StaticCredentialProvider::new("dummy", "dummy");
        let context = millstream::internal::aws_context().unwrap();
        let signer = Signer::new(context, credentials, RequestSigner::new("sqs", "elasticmq"));
        let runtime = Handle::current();
        let call = |action: &str, mut body: Value| {
            body["QueueUrl"] = format!("{origin}000000000000/{}", Self::QUEUE).into();
            let request = ureq::http::Request::post(&origin)
                .header("content-type", "application/x-amz-json-1.0")
                .header("x-amz-target", format!("AmazonSQS.{action}"));
            let (mut head, body) = request.body(body.to_string()).unwrap().into_parts();
            runtime.block_on(signer.sign(&mut head, None)).unwrap();
            let response = agent.run(ureq::http::Request::from_parts(head, body)).unwrap();
            serde_json::from_slice(&response.into_body().read_to_vec().unwrap()).unwrap_or_default()
        };
        let (start, work, call) = (Instant::now(), &work, &call);
        std::thread::scope(|scope| {
            for thread in 0..THREADS {
                scope.spawn(move || work(thread, call));
            }
        });
        start.elapsed()
    }
}

impl<const FIFO: bool> Server for ElasticMq<FIFO> {
    const IS_ORDERED: bool = false;
    const BACKLOG: usize = 2_000;

    async fn start() -> Self {
        let mut server = Self(System::start(QueueSystem::ElasticMq));
        server.create(Self::QUEUE);
        server
    }

    fn url(&self) -> String {
        self.url_of(Self::QUEUE)
    }

    async fn restart(&mut self) {
        // The server has not restarted yet, so a FIFO queue must have deduplicated every message that a sink resent.
        let distinct: BTreeSet<_> = self.0.received.iter().collect();
        assert!(
            !FIFO || distinct.len() == self.0.received.len(),
            "a FIFO queue has duplicates"
        );
        self.0.server.restart().unwrap();
    }
}

impl<const FIFO: bool> SourceSystem for ElasticMq<FIFO> {
    fn source(url: String) -> impl Source {
        queue(url)
    }

    async fn publish(&mut self, values: Vec<String>) {
        self.0.publish(Self::QUEUE, values);
    }

    async fn limit_deliveries(&mut self) {
        self.set_max_receive_count(1);
    }

    async fn bare_read(&mut self, count: usize) -> Option<Duration> {
        let deleted = AtomicUsize::new(0);
        Some(self.bare_loop(|_, call| {
            while deleted.load(Relaxed) < count {
                let parameters = json!({"MaxNumberOfMessages": 10, "MessageAttributeNames": ["All"]});
                let response = call("ReceiveMessage", parameters);
                let messages = response["Messages"].as_array().into_iter().flatten();
                let entry = |m: &Value| json!({"Id": m["MessageId"], "ReceiptHandle": m["ReceiptHandle"]});
                let entries: Vec<_> = messages.map(entry).collect();
                if !entries.is_empty() {
                    call("DeleteMessageBatch", json!({"Entries": entries}));
                    deleted.fetch_add(entries.len(), Relaxed);
                }
            }
        }))
    }
}

impl<const FIFO: bool> SinkSystem for ElasticMq<FIFO> {
    /// ElasticMQ forgets the deduplication IDs of a FIFO queue when it restarts.
    const IS_EXACTLY_ONCE: bool = false;

    fn sink(url: String) -> impl Sink {
        queue(url)
    }

    async fn read_back(&mut self) -> Vec<u64> {
        self.0.read_back(Self::QUEUE)
    }

    async fn bare_write(&mut self, records: &[(String, String)]) -> Option<Duration> {
        // The same messages as the adapter's, because the server stores and hashes each attribute.
        let entry = |(key, value): &(String, String)| {
            let text = json!({"DataType": "String", "StringValue": key});
            let attributes = json!({"millstream_key": text, "millstream_id": text, "millstream_timestamp": text});
            let mut entry = json!({"Id": key, "MessageBody": value, "MessageAttributes": attributes});
            if FIFO {
                (entry["MessageGroupId"], entry["MessageDeduplicationId"]) = (json!(key), json!(key));
            }
            entry
        };
        Some(self.bare_loop(|thread, call| {
            for request in records.chunks(10).skip(thread).step_by(THREADS) {
                let entries: Vec<_> = request.iter().map(entry).collect();
                call("SendMessageBatch", json!({"Entries": entries}));
            }
        }))
    }
}

source_tests!(sqs_source, Standard);
sink_tests!(sqs_sink, Standard);
source_tests!(sqs_fifo_source, ElasticMq<true>);
sink_tests!(sqs_fifo_sink, ElasticMq<true>);

#[tokio::test(flavor = "multi_thread")]
async fn a_fifo_source_keeps_the_order_of_a_group() {
    let mut server = ElasticMq::<true>::start().await;
    let source = queue(server.url());
    let checked = millstream::testing::check_source(&source, async |values| server.publish(values).await);
    checked.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn converts_messages_and_reports_bad_input() {
    let mut server = Standard::start().await;
    wrong_settings_are_fatal_at_start_up(&server).await;
    tls_works(&mut server).await;
    sdk_messages_keep_their_fields(&mut server).await;
    binary_records_round_trip(&mut server).await;
    bad_records_are_rejected_before_anything_is_sent(&mut server).await;
    fifo_sink_keeps_key_order_and_deduplicates(&mut server).await;
    held_messages_stay_hidden_and_prevent_catching_up(&mut server).await;
    an_application_handles_bad_input(&mut server).await;
    server.0.server.kill();
    assert_fails(queue(server.url()).check().await, Unavailable, "payments");
}

#[tokio::test(flavor = "multi_thread")]
async fn adapters_handle_ordinary_failures() {
    let mut server = Standard::start().await;
    redeliveries_are_counted_under_a_redrive_policy(&mut server).await;
    server.set_attribute("DelaySeconds", "2");
    operation::catches_up_under_steady_input(queue(server.url()), |values| server.0.publish(Standard::QUEUE, values))
        .await;
    let port = server.0.server.port();
    let sink_at = |proxy| queue(server.url().replace(&format!(":{port}"), &format!(":{proxy}")));
    operation::abandoned_write_closes_its_connection(port, sink_at).await;
}

async fn redeliveries_are_counted_under_a_redrive_policy(server: &mut Standard) {
    server.set_max_receive_count(9);
    server.publish(vec!["a".into()]).await;
    for expected in 0..3 {
        let mut reader = open(&queue(server.url()), None).await;
        let batch = reader.read(Limit::new(1, 1 << 20, TIMEOUT)).await.unwrap();
        assert_eq!((batch.messages.len(), batch.redeliveries), (1, expected));
    }
}

async fn wrong_settings_are_fatal_at_start_up(server: &Standard) {
    for (queue, text) in [
        (queue(server.url_of("missing")), "create the queue"),
        (queue(server.url_of("")), "/ACCOUNT/NAME"),
        (queue(server.url().replace("elasticmq", "a/b")), "`region`"),
        (queue(server.url().replace("dummy", "")), "both the access key ID"),
        (queue(server.url()).visibility_timeout(Duration::ZERO), "12 hours"),
    ] {
        assert_fails(queue.splits().await, Fatal, text);
        assert_fails(queue.check().await, Fatal, text);
        assert!(!format!("{queue:?} {}", Source::describe(&queue)).contains("s3cret"));
    }
}

async fn tls_works(server: &mut Standard) {
    server.create("tls");
    let (port, trust) = (server.0.server.tls_port(), ca_param(&server.0.certificates, "ca.crt"));
    let queue = queue(format!(
        "https://dummy:s3cret@127.0.0.1:{port}/000000000000/tls?region=elasticmq&{trust}"
    ));
    write(&queue, &[record(0, None, bytes("a"))]).await.unwrap();
    assert_eq!(consume(&queue).await[0].value, bytes("a"));
}

async fn sdk_messages_keep_their_fields(server: &mut Standard) {
    let (source, before) = (server.create("in.fifo"), now());
    let sent = [QueueMessage::new("card", "é\n\"")];
    server.0.client.send("in.fifo", "", &sent).unwrap();
    let message = consume(&source).await.remove(0);
    assert_eq!((&message.key, &message.value), (&sent[0].key, &sent[0].body));
    assert!(message.id.is_some() && message.timestamp >= Some(before) && message.error.is_none());
    assert_eq!(message.headers, [("amount".into(), bytes("7"))]);

    let source = server.create("in").base64();
    server.0.client.send("in", "", &sent).unwrap();
    let message = consume(&source).await.remove(0);
    assert_eq!(message.error.as_deref(), Some("its body is not Base64"));
    assert_eq!(message.value, sent[0].body);
}

async fn binary_records_round_trip(server: &mut Standard) {
    for name in ["binary", "binary.fifo"] {
        let queue = server.create(name).base64();
        let mut sent = record(0, Some(vec![0xff, 0]), Some(vec![0xfe; 150_000]));
        sent.headers = vec![("raw".into(), Some(vec![0]))];
        let records = [0, 1, 2, 3, 4, 5].map(|offset| {
            sent.offset = offset;
            sent.clone()
        });
        write(&queue, &records).await.unwrap();
        let messages = consume(&queue).await;
        assert_eq!(messages.len(), records.len());
        assert!(messages[0].key == sent.key && messages[0].value == sent.value);
        assert!(messages[0].headers.contains(&sent.headers[0]));
    }
}

async fn bad_records_are_rejected_before_anything_is_sent(server: &mut Standard) {
    let (queue, good) = (server.create("bad"), record(0, bytes("card"), bytes("a")));
    let with_headers = |names: &[&str], value| -> SinkRecord {
        let mut record = record(1, bytes("card"), bytes("a"));
        record.headers = names.iter().map(|name| (name.to_string(), bytes(value))).collect();
        record
    };
    for (bad, text) in [
        (record(1, None, None), "tombstone"),
        (record(1, None, bytes("\0")), "base64"),
        (record(1, None, Some(vec![b'a'; 1 << 20])), "exceed the limit"),
        (with_headers(&["a"], ""), "without a value"),
        (with_headers(&["AWS.a"], "a"), "name is not valid"),
        (
            with_headers(&["a", "b", "c", "d", "e", "f", "g", "h"], "a"),
            "10 message attributes",
        ),
    ] {
        assert_fails(write(&queue, &[good.clone(), bad]).await, Rejected, text);
    }
    write(&queue, &[with_headers(&["a", "b", "c", "d", "e", "f", "g"], "v")])
        .await
        .unwrap();
    let [message] = &server.0.client.receive("bad").unwrap()[..] else {
        panic!("expected one message")
    };
    let found = ["g", "millstream_id", "millstream_key", "millstream_timestamp"].map(|name| &message.properties[name]);
    assert_eq!(found, ["v", "id-0-1", "card", "1700000000000"]);
}

async fn fifo_sink_keeps_key_order_and_deduplicates(server: &mut Standard) {
    let queue = server.create("out.fifo");
    let key = |n: i64| (n % 5 > 0).then(|| format!("key {}", n % 5).into_bytes());
    let records: Vec<_> = (0..300).map(|n| record(n, key(n), bytes(&n.to_string()))).collect();
    write(&queue, &records[..200]).await.unwrap();
    write(&queue, &records[100..]).await.unwrap();
    let mut groups = BTreeMap::<_, Vec<i64>>::new();
    for message in server.0.client.receive("out.fifo").unwrap() {
        let number = String::from_utf8(message.body.unwrap()).unwrap().parse().unwrap();
        groups.entry(message.key).or_default().push(number);
    }
    assert_eq!(groups.len(), 5);
    for numbers in groups.values() {
        assert_eq!(*numbers, (numbers[0] % 5..300).step_by(5).collect::<Vec<_>>());
    }
}

async fn held_messages_stay_hidden_and_prevent_catching_up(server: &mut Standard) {
    let queue = server.create("slow").visibility_timeout(Duration::from_secs(4));
    server.0.publish("slow", vec!["a".into()]);
    let (mut holder, start) = (open(&queue, None).await, Instant::now());
    while holder.read(limit()).await.unwrap().messages.is_empty() {
        assert!(start.elapsed() < TIMEOUT);
    }
    let (mut other, start) = (open(&queue, None).await, Instant::now());
    while start.elapsed() < Duration::from_secs(7) {
        holder.keep_alive().await.unwrap();
        let batch = other.read(limit()).await.unwrap();
        assert!(batch.messages.is_empty() && !batch.caught_up);
    }
    // The holder now stops renewing its messages, like a crashed reader.
    assert_eq!(read_all(&mut *other).await.unwrap().len(), 1);
    holder.keep_alive().await.unwrap();
    assert_fails(holder.acknowledge().await, Unavailable, "ReceiptHandleIsInvalid");
}

/// There are no cases for a missing ID or timestamp, because SQS gives every message both.
async fn an_application_handles_bad_input(server: &mut Standard) {
    application::assert_start_fails(queue(server.url_of("missing")), "create the queue").await;
    let queue = server.create("app.fifo");
    for body in ["s3cret!", &SECRET.repeat(MAX_BYTES), "Z29vZA=="] {
        server.0.send("app.fifo", "", Some("card"), body);
    }
    let reasons = ["not Base64", "MESSAGE_TOO_LARGE"];
    application::assert_invalid_messages_are_handled(queue.clone().base64(), &reasons).await;
    application::assert_publishes(queue, &["1", "s3cret\0", SECRET], &["not text"]).await;
    assert_eq!(server.0.consume_bodies("app.fifo"), ["1", SECRET]);
}
