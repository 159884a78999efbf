//! Tests producing and consuming records with the default (native) client.
use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use millstream::{
    Client,
    cluster::{Cluster, ErrorClass, Isolation, StartOffset, TopicPartition},
    dsl::engine::RawHeaders,
    internal::cluster::{ConsumerConfig, Fetched, Fetching, ProducerRecord, Sent},
};
use millstream_state::Headers;

use super::support::{Kafka, values};
use crate::support::{TIMEOUT, done, send, waker};

#[test]
fn record_round_trips_unchanged() {
    let mut kafka = Kafka::start();
    let topic = kafka.topic("round-trip", 2);
    let mut producer = kafka.producer(None);
    let handle = producer.topic(&topic).unwrap();
    let headers = Headers::new();
    headers.add("trace", Some(b"42"));
    headers.add("empty", Some(b""));
    headers.add("null", None);
    type Case<'a> = (Option<&'a [u8]>, Option<&'a [u8]>, Option<i64>, Option<&'a Headers>);
    let cases: [Case<'_>; 5] = [
        (Some(b"key"), Some(b"value"), Some(1_234), Some(&headers)),
        (None, Some(b""), Some(1), None),
        (Some(b""), None, Some(0), None),
        (Some(b"k"), None, None, None),
        (Some(b"k"), Some(b"v"), Some(1_700_000_000_123), None),
    ];
    for (key, value, timestamp, headers) in cases {
        let record = ProducerRecord {
            topic: handle,
            partition: 1,
            key,
            value,
            timestamp,
            headers,
        };
        assert!(matches!(producer.send(&record).unwrap(), Sent::Queued));
    }
    done(|| producer.poll_flush().unwrap());
    let mut acknowledged = Vec::new();
    producer.take_acknowledged(&mut |topic, partition, offset| acknowledged.push((topic, partition, offset)));
    assert_eq!(acknowledged, [(handle, 1, 4)]);

    let wakes = waker();
    let config = ConsumerConfig::new("c", Isolation::ReadCommitted);
    let mut consumer = kafka.cluster.consumer(&config, wakes.clone()).unwrap();
    let from = TopicPartition::new(&*topic, 1);
    consumer.assign(&from, StartOffset::Earliest).unwrap();
    let start = Instant::now();
    let batch = loop {
        assert!(start.elapsed() < TIMEOUT);
        match consumer.fetch(&from, 100).unwrap() {
            Fetched::Records(batch) => break batch,
            _ => std::thread::sleep(Duration::from_millis(1)),
        }
    };
    assert!(wakes.0.load(Ordering::Relaxed) > 0, "the waker was not called");
    assert_eq!(batch.len(), 5);
    // The batch outlives the consumer.
    drop(consumer);
    for (index, (key, value, timestamp, sent)) in cases.into_iter().enumerate() {
        let record = batch.get(index);
        assert_eq!((record.key, record.value, record.offset), (key, value, index as i64));
        match timestamp {
            Some(timestamp) => assert_eq!(record.timestamp, timestamp),
            None => assert!(record.timestamp > 1_600_000_000_000),
        }
        let received = Headers::new();
        if let RawHeaders::Lazy(source) = record.headers {
            record.headers.read_into(&received);
            assert_eq!(source.len(), received.len());
        }
        assert_eq!(received.to_vec(), sent.map(Headers::to_vec).unwrap_or_default());
    }
}

#[test]
fn partitions_are_read_paused_sought_and_unassigned_independently() {
    let mut kafka = Kafka::start();
    let topic = kafka.topic("partitions", 2);
    let mut producer = kafka.producer(None);
    let handle = producer.topic(&topic).unwrap();
    for i in 0..10 {
        send(&mut *producer, handle, 0, &format!("a{i}"));
        send(&mut *producer, handle, 1, &format!("b{i}"));
    }
    done(|| producer.poll_flush().unwrap());
    let (a, b) = (TopicPartition::new(&*topic, 0), TopicPartition::new(&*topic, 1));
    let mut consumer = kafka.consumer(Isolation::ReadCommitted);
    consumer.assign(&a, StartOffset::At(7)).unwrap();
    consumer.assign(&b, StartOffset::Earliest).unwrap();
    // Partition `b` is assigned but not fetched here. None of its records may appear among those of `a`.
    assert_eq!(
        values(&mut *consumer, &a),
        (vec!["a7".into(), "a8".into(), "a9".into()], 10)
    );
    consumer.seek(&a, 9).unwrap();
    assert_eq!(values(&mut *consumer, &a), (vec!["a9".into()], 10));
    consumer.unassign(&b);
    consumer.unassign(&b);
    assert!(matches!(consumer.fetch(&b, 10).unwrap(), Fetched::Nothing));
    consumer.assign(&b, StartOffset::Latest).unwrap();
    assert_eq!(values(&mut *consumer, &b), (vec![], 10));
    send(&mut *producer, handle, 1, "later");
    done(|| producer.poll_flush().unwrap());
    assert_eq!(values(&mut *consumer, &b), (vec!["later".into()], 11));
}

#[test]
fn partition_with_a_backlog_is_not_delayed_by_idle_ones() {
    let mut kafka = Kafka::start();
    let topic = kafka.topic("ends", 5);
    let mut producer = kafka.producer(None);
    let handle = producer.topic(&topic).unwrap();
    let long = "x".repeat(10_000);
    for _ in 0..40 {
        send(&mut *producer, handle, 0, &long);
    }
    for partition in 1..5 {
        send(&mut *producer, handle, partition, "short");
    }
    done(|| producer.poll_flush().unwrap());
    let properties = [("fetch.wait.max.ms", "5000"), ("max.partition.fetch.bytes", "20000")];
    let access = kafka.server.access();
    kafka.cluster = access.connect_with(Client::Native, &properties).unwrap();
    let mut consumer = kafka.consumer(Isolation::ReadCommitted);
    let (large, start) = (TopicPartition::new(&*topic, 0), Instant::now());
    consumer.assign(&large, StartOffset::Earliest).unwrap();
    for index in 1..5 {
        let small = TopicPartition::new(&*topic, index);
        consumer.assign(&small, StartOffset::Earliest).unwrap();
        assert_eq!(values(&mut *consumer, &small), (vec!["short".into()], 1));
    }
    assert_eq!(values(&mut *consumer, &large).0.len(), 40);
    // Waiting behind a single idle fetch would take all of `fetch.wait.max.ms`, which cannot be set any higher.
    assert!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());
}

#[test]
fn held_consumer_fetches_only_when_asked_and_then_does_not_wait() {
    let mut kafka = Kafka::start();
    let topic = kafka.topic("held", 1);
    let (mut producer, partition) = (kafka.producer(None), TopicPartition::new(&*topic, 0));
    let handle = producer.topic(&topic).unwrap();
    let mut write = |value| {
        send(&mut *producer, handle, 0, value);
        done(|| producer.poll_flush().unwrap());
    };
    let mut consumer = kafka.consumer(Isolation::ReadCommitted);
    consumer.assign(&partition, StartOffset::Earliest).unwrap();
    assert!(!consumer.set_fetching(Fetching::Held), "the end is still unknown");
    assert_eq!(values(&mut *consumer, &partition), (vec![], 0));
    assert!(consumer.set_fetching(Fetching::Held));
    // This ends the fetch that was already waiting.
    write("first");
    assert_eq!(values(&mut *consumer, &partition), (vec!["first".into()], 1));
    write("second");
    for _ in 0..20 {
        std::thread::sleep(Duration::from_millis(10));
        assert!(matches!(consumer.fetch(&partition, 10), Ok(Fetched::Nothing)));
    }
    // Ten fetches that waited for a record would take five seconds.
    let start = Instant::now();
    for round in 0..11 {
        assert!(consumer.set_fetching(Fetching::Held));
        while !consumer.set_fetching(Fetching::Once) {
            assert!(start.elapsed() < Duration::from_secs(4), "round {round}");
            std::thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(consumer.end(&partition), Some(2));
    }
    assert_eq!(values(&mut *consumer, &partition), (vec!["second".into()], 2));
    consumer.set_fetching(Fetching::Continuous);
    write("third");
    assert_eq!(values(&mut *consumer, &partition), (vec!["third".into()], 3));

    let access = kafka.server.access();
    kafka.cluster = access
        .connect_with(Client::Native, &[("fetch.max.wait.ms", "500")])
        .unwrap();
    let mut consumer = kafka.consumer(Isolation::ReadCommitted);
    consumer.assign(&partition, StartOffset::Latest).unwrap();
    assert_eq!(values(&mut *consumer, &partition), (vec![], 3));
    assert!(!consumer.set_fetching(Fetching::Held), "the user's settings decide");
}

#[test]
fn out_of_range_offset_is_reported_without_a_reset() {
    let mut kafka = Kafka::start();
    let topic = kafka.topic("range", 1);
    let from = TopicPartition::new(&*topic, 0);
    let mut consumer = kafka.consumer(Isolation::ReadCommitted);
    consumer.assign(&from, StartOffset::At(1_000)).unwrap();
    let start = Instant::now();
    let error = loop {
        assert!(start.elapsed() < TIMEOUT);
        match consumer.fetch(&from, 10) {
            Err(error) => break error,
            Ok(Fetched::Nothing) => std::thread::sleep(Duration::from_millis(1)),
            Ok(_) => panic!("a fetch at an out-of-range offset succeeded"),
        }
    };
    assert_eq!(
        (error.class, error.partition),
        (ErrorClass::Corrupted, Some(from.clone()))
    );
    consumer.seek(&from, 0).unwrap();
    assert_eq!(values(&mut *consumer, &from), (vec![], 0));
}

#[test]
fn a_missing_topic_gives_a_fatal_error_that_names_it() {
    let kafka = Kafka::start();
    let mut producer = kafka.producer(None);
    let handle = producer.topic("no such topic").unwrap();
    let error = producer.partition_count(handle).unwrap_err();
    assert_eq!(error.class, ErrorClass::Fatal);
    assert!(error.message.contains("no such topic"), "{error}");
}

#[test]
fn a_record_that_is_too_large_is_reported_with_its_partition() {
    let mut kafka = Kafka::start();
    let topic = kafka.topic("large", 1);
    let mut producer = kafka.producer(None);
    let handle = producer.topic(&topic).unwrap();
    let value = vec![0; 2 << 20];
    let record = ProducerRecord::new(handle, 0, None, Some(&value));
    let error = producer.send(&record).expect_err("refused");
    assert_eq!(
        (error.class, error.partition),
        (ErrorClass::Refused, Some(TopicPartition::new(&*topic, 0)))
    );
}
