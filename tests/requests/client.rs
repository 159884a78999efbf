//! Tests the `Requester` client against an application on the in-process cluster.
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use futures::future::{join_all, poll_immediate};
use millstream::{
    ErrorKind,
    client::{RequestError, Requester},
    cluster::{Cluster, memory::RequestKind},
    dsl::serde::SerdeError,
    internal::memory::transport::{Connection, Delivery, Message, Network},
    prelude::*,
};

use super::{REPLIES, REQUESTS, application, cluster, totals};

fn client(cluster: &MemoryCluster) -> Requester<String, i64, i64> {
    cluster.requester(REQUESTS, REPLIES).unwrap().timeout(seconds(30))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_attempts_of_two_clients_are_counted_once_across_a_restart() {
    let (unordered, strict) = (EventTime::default(), EventTime::ordered().max_delay(millis(20)));
    let slack = EventTime::ordered().slack(seconds(5));
    let cases = [(0, unordered), (2, unordered), (1, strict), (1, slack)];
    let run = |(repartitions, event_time)| async move {
        let (cluster, topology) = (cluster(), totals(repartitions, event_time, REPLIES));
        let clients = [client(&cluster), client(&cluster)];
        let mut first = None;
        for _ in 0..2 {
            // The second instance restores everything from the changelogs.
            let dir = tempfile::tempdir().unwrap();
            let app = application(&dir)
                .start_on(cluster.clone(), topology.clone())
                .await
                .unwrap();
            let pay = |client: &Requester<String, i64, i64>, n: usize| {
                let request = client.request(format!("card {}", n % 4), 1);
                request.id(n.to_string()).into_future()
            };
            let attempts = (0..40).flat_map(|n| [pay(&clients[0], n), pay(&clients[1], n)]);
            let replies: Vec<i64> = join_all(attempts).await.into_iter().map(Result::unwrap).collect();
            assert!(replies.chunks(2).all(|pair| pair[0] == pair[1]), "{replies:?}");
            let distinct: BTreeSet<_> = replies
                .iter()
                .enumerate()
                .map(|(n, total)| (n / 2 % 4, *total))
                .collect();
            assert!(
                distinct
                    .into_iter()
                    .eq((0..4).flat_map(|card| (1..=10).map(move |total| (card, total))))
            );
            assert_eq!(*first.get_or_insert(replies.clone()), replies);
            app.close(CloseOptions::default()).await.unwrap();
        }
    };
    join_all(cases.map(run)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_to_a_stopped_application_has_unknown_outcome_and_its_retry_succeeds() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let client = client(&cluster);
    let error = client
        .request("card", 5)
        .id("a")
        .timeout(millis(300))
        .await
        .unwrap_err();
    assert!(matches!(error, RequestError::Unknown(_)), "{error}");
    let starting = application(&dir).processing_guarantee(ProcessingGuarantee::AtLeastOnce);
    let topology = totals(0, EventTime::default(), Replies::to(REPLIES).max_request_bytes(1_000));
    let app = starting.start_on(cluster.clone(), topology).await.unwrap();
    // A request without an ID is not deduplicated, so each attempt is added to the total.
    assert_eq!(client.request("card", 1).await, Ok(6));
    assert_eq!(client.request("card", 1).await, Ok(7));
    assert_eq!(client.request("card", 5).id("a").await, Ok(5));

    let rejected = client.request("card".repeat(1_000), 1).await.unwrap_err();
    assert!(matches!(&rejected, RequestError::Rejected(why) if why.contains("the limit is 1000")));
    let other_type = cluster.requester::<String, i64, i32>(REQUESTS, REPLIES).unwrap();
    let unreadable = other_type.request("card", 5).id("a").await;
    assert!(matches!(unreadable, Err(RequestError::UnreadableReply(_))));
    app.close(CloseOptions::default()).await.unwrap();
}

#[tokio::test]
async fn overload_is_an_immediate_error_until_a_request_is_dropped() {
    let cluster = cluster();
    for client in [client(&cluster).max_pending(2), client(&cluster).max_pending_bytes(80)] {
        let mut pending: Vec<_> = (0..3).map(|_| client.request("card", 1).into_future()).collect();
        let mut outcomes = Vec::new();
        for request in &mut pending {
            outcomes.push(poll_immediate(request).await);
        }
        assert_eq!(outcomes, [None, None, Some(Err(RequestError::Overloaded))]);
        pending.truncate(1);
        assert_eq!(poll_immediate(client.request("card", 1).into_future()).await, None);
    }
    let small = client(&cluster).max_pending_bytes(10);
    assert!(matches!(small.request("card", 1).await, Err(RequestError::Rejected(_))));
    for (requests, replies) in [("none", REPLIES), (REQUESTS, "none")] {
        let error = cluster.requester::<String, i64, i64>(requests, replies).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::MissingSourceTopic);
    }
}

/// A network that queues all messages until the test calls `deliver`.
#[derive(Default)]
struct MessageQueue(Mutex<Vec<Box<dyn Message>>>);

impl MessageQueue {
    fn deliver(&self) {
        for mut message in std::mem::take(&mut *self.0.lock().unwrap()) {
            message.arrive().unwrap();
            message.answer();
        }
    }
}

impl Network for MessageQueue {
    fn send(&self, _: Connection, message: Box<dyn Message>) {
        self.0.lock().unwrap().push(message);
    }
    fn fate(&self, _: RequestKind) -> Delivery {
        Delivery::Answered
    }
    fn clients_ask_again(&self, _: RequestKind) -> bool {
        false
    }
    fn fetch_limit(&self, max_records: usize) -> usize {
        max_records
    }
    fn fetches_former_end(&self) -> bool {
        false
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_was_not_sent_is_never_processed() {
    let (cluster, dir, network) = (
        cluster(),
        tempfile::tempdir().unwrap(),
        Arc::new(MessageQueue::default()),
    );
    let topology = totals(0, EventTime::default(), REPLIES);
    let app = application(&dir).start_on(cluster.clone(), topology).await.unwrap();
    let client = client(&cluster.through(network.clone()));
    let first = client.request("card", 1).timeout(seconds(1)).await;
    assert!(matches!(first, Err(RequestError::Unknown(_))), "{first:?}");
    let second = client.request("card", 10).timeout(millis(100)).await;
    assert!(matches!(second, Err(RequestError::NotSent(_))), "{second:?}");
    let is_done = Arc::new(AtomicBool::new(false));
    let done = is_done.clone();
    let recovered = std::thread::spawn(move || {
        while !done.load(Ordering::Relaxed) {
            network.deliver();
            std::thread::sleep(millis(1));
        }
    });
    let third = client.request("card", 100).await;
    is_done.store(true, Ordering::Relaxed);
    recovered.join().unwrap();
    assert_eq!(third, Ok(101));
    app.close(CloseOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_follows_partitions_that_are_added_to_the_reply_topic() {
    let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir().unwrap());
    cluster.create_topics(&[REQUESTS], 3).unwrap();
    cluster.create_topics(&[REPLIES], 1).unwrap();
    let client = client(&cluster);
    cluster.add_partitions(REPLIES, 3).unwrap();
    let topology = totals(0, EventTime::default(), REPLIES);
    let app = application(&dir).start_on(cluster.clone(), topology).await.unwrap();
    let mut cards = (0..).map(|n| format!("card {n}"));
    let card = cards
        .find(|card| millstream::partition_of(card.as_bytes(), 3) == 2)
        .unwrap();
    assert_eq!(client.request(&card, 5).await, Ok(5));
    app.close(CloseOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_follows_topics_that_are_recreated_with_fewer_partitions() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let client = client(&cluster).timeout(seconds(1));
    let mut admin = cluster.admin("test").unwrap();
    let topics = [REQUESTS, REPLIES];
    admin.delete_topics(&topics.map(String::from), seconds(5)).unwrap();
    cluster.create_topics(&topics, 1).unwrap();
    let topology = totals(0, EventTime::default(), REPLIES);
    let app = application(&dir).start_on(cluster.clone(), topology).await.unwrap();
    let start = std::time::Instant::now();
    for card in 0..8 {
        while client.request(card.to_string(), 5).id("first").await != Ok(5) {
            assert!(start.elapsed() < seconds(30), "card {card} gets no reply");
        }
    }
    app.close(CloseOptions::default()).await.unwrap();
}

/// With more partitions, a retry could reach a task that has not stored its request ID, and would be processed again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn added_request_partitions_stop_the_application_even_with_a_repartition() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let topology = totals(1, EventTime::default(), REPLIES);
    let start = || application(&dir).start_on(cluster.clone(), topology.clone());
    let app = start().await.unwrap();
    assert_eq!(client(&cluster).request("card", 5).id("first").await, Ok(5));
    app.close(CloseOptions::default()).await.unwrap();
    cluster.add_partitions(REQUESTS, 6).unwrap();
    let error = match start().await {
        Ok(app) => app.until_running(seconds(60)).await.unwrap_err(),
        Err(error) => error,
    };
    assert_eq!(error.kind(), ErrorKind::PartitionsAdded, "{error}");
    assert!(error.to_string().contains("requests can grow only with"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backdated_rule_takes_effect_at_its_append_time_plus_the_lead_time() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let log_append_time = [("message.timestamp.type", "LogAppendTime")];
    cluster.create_topic("limits", 1, &log_append_time).unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    let limits = builder.versioned_global_table::<String, i64>("limits", seconds(1));
    let payments = builder.requests::<String, i64>(REQUESTS, REPLIES);
    let limits = limits.with_timestamps();
    (payments.join_global(&limits, |card, _| card.clone(), |_, limit| limit.timestamp)).reply();
    let app = application(&dir).start_on(cluster.clone(), builder.build().unwrap());
    let (app, client) = (app.await.unwrap(), client(&cluster));
    let before = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let mut writer = cluster.writer("limits", StringSerde, I64Serde).unwrap();
    writer.send_at("card", 100, 1).unwrap();
    writer.flush().unwrap();
    tokio::time::sleep(millis(1_020)).await;
    let in_force_since = client.request("card", 5).await.unwrap();
    assert!(in_force_since > before + 900, "{in_force_since} and {before}");
    app.close(CloseOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_the_broker_rejects_or_the_topology_drops_fails_immediately() {
    let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir().unwrap());
    cluster
        .create_topic(REQUESTS, 1, &[("max.message.bytes", "1000")])
        .unwrap();
    cluster.create_topics(&[REPLIES], 1).unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .requests::<String, i64>(REQUESTS, REPLIES)
        .filter(|_, n| *n > 0)
        .reply();
    let app = application(&dir).start_on(cluster.clone(), builder.build().unwrap());
    let (app, client) = (app.await.unwrap(), client(&cluster));
    let request = |key: String| client.request(key, 1).into_future();
    let replies = join_all([1, 1_000, 1].map(|length| request("card".repeat(length)))).await;
    assert!(
        matches!(replies[..], [Ok(1), Err(RequestError::Rejected(_)), Ok(1)]),
        "{replies:?}"
    );
    let dropped = client.request("card", 0).await;
    assert!(matches!(dropped, Err(RequestError::NoResult(_))), "{dropped:?}");
    assert_eq!(client.request("card", 1).await, Ok(1));
    app.close(CloseOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_in_another_partition_than_its_key_is_reported() {
    super::log::start_capture();
    let (cluster, dir, builder) = (
        cluster(),
        tempfile::tempdir().unwrap(),
        StreamsBuilder::like_kafka_streams(),
    );
    cluster.create_topics(&["growing"], 3).unwrap();
    let requester = || cluster.requester::<String, i64, i64>("growing", REPLIES).unwrap();
    let foreign = cluster
        .requester_with("growing", REPLIES, OnePartition, I64Serde, I64Serde)
        .unwrap();
    builder.requests::<String, i64>("growing", REPLIES).reply();
    let app = application(&dir).start_on(cluster.clone(), builder.build().unwrap());
    let app = app.await.unwrap();
    for (client, is_reported) in [(requester(), false), (foreign, true)] {
        for card in 0..10 {
            assert_eq!(client.request(card.to_string(), 5).await, Ok(5));
        }
        let warning = "requests in topic growing are not in the default partition";
        assert_eq!(super::log::captured().contains(warning), is_reported);
    }
    app.close(CloseOptions::default()).await.unwrap();
}

struct OnePartition;

impl Serde<String> for OnePartition {
    fn serialize(&self, key: &String, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        StringSerde.serialize(key, out)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<String, SerdeError> {
        StringSerde.deserialize(bytes)
    }
    fn partition_bytes<'a>(&self, _: &'a [u8]) -> Option<&'a [u8]> {
        Some(&[])
    }
}
