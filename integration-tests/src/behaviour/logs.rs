//! Tests the client methods that report offsets, topic IDs, leader epochs and rejected records.
//!
//! A client that reported nothing here would silently disable the runtime check that depends on the method.
use std::{sync::Arc, time::Instant};

use millstream::{
    cluster::{Cluster, ClusterError, ErrorClass, Isolation, Result, StartOffset, TopicInfo, TopicPartition},
    internal::cluster::{Consumer, ConsumerConfig, Fetched, GroupIdentity, ProducerRecord, ReadFailures, RecordPrint},
};

use super::{
    Outcome, TestNames,
    clients::{
        LIMIT, WakeCounter, admin, consumer, create_topics, create_topics_with, drain, eventually, flush,
        poll_until_done, produce, producer, recreate_topic, send, send_record, transactional, with_retries,
    },
};

/// The consumer reports the log start offset, the end offset and the same topic ID as the admin client.
pub fn consumer_reports_log_offsets_and_topic_id(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let partition = names.partition("t", 5);
    create_topics(cluster, &[(names.topic("t"), 8)])?;
    produce(cluster, &partition, &["a", "b", "c"])?;
    let mut admin = admin(cluster)?;
    admin.delete_records(&[(partition.clone(), 1)], LIMIT)?;
    let config = ConsumerConfig::new("behaviour", Isolation::ReadCommitted);
    let mut consumer = cluster.consumer_of(&names.group(), &config, Arc::new(WakeCounter::default()))?;
    consumer.assign(&partition, StartOffset::Earliest)?;
    drain(&mut *consumer, &partition)?;
    assert_eq!(consumer.end(&partition), Some(3));
    assert!(
        matches!(consumer.first_gap(&partition), None | Some(-1)),
        "deleted records leave no gap"
    );
    assert_eq!(with_retries("bounds", || consumer.bounds(&partition))?, Some((1, 3)));
    let id = consumer.topic_id(&partition).ok_or("no topic ID")?;
    assert_eq!(admin.topic_ids(&[names.topic("t")], LIMIT)?, [Some(id)]);

    consumer.seek(&partition, 0)?;
    let error = fetch_until_error(&mut *consumer, &partition)?;
    assert_eq!(error.code, ClusterError::OFFSET_OUT_OF_RANGE, "{error}");
    assert_eq!(consumer.truncated_at(&partition), None);
    Ok(())
}

/// A batch says whether the broker has set its timestamps, and some consumer can tell a transaction marker from a gap.
pub fn consumer_reports_append_time_and_no_gap_at_a_marker(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let config = ConsumerConfig::new("behaviour", Isolation::ReadCommitted);
    let waker = Arc::new(WakeCounter::default());
    for kind in ["CreateTime", "LogAppendTime"] {
        let partition = names.partition(kind, 0);
        let settings = [("message.timestamp.type", kind)];
        create_topics_with(cluster, &[TopicInfo::new(&names.topic(kind), 1, -1, &settings)])?;
        let mut producer = transactional(cluster, &names.transactional_id(kind), LIMIT)?;
        producer.begin_transaction()?;
        send(&mut *producer, &partition, "k", "a")?;
        let group = GroupIdentity::non_member(&names.group());
        poll_until_done("commit", || producer.poll_commit(&[], &group))?;
        let mut sampler = cluster.sampler_of(&names.group(), &config, waker.clone())?;
        sampler.assign_range(&partition, 0..1)?;
        let has_append_time = eventually("a record", || {
            sampler.serve()?;
            Ok(match sampler.fetch(&partition, 10)? {
                Fetched::Records(records) => Some(records.has_append_time()),
                _ => None,
            })
        })?;
        assert_eq!(has_append_time, kind == "LogAppendTime");

        produce(cluster, &partition, &["b"])?;
        let finder = cluster.gap_finder(&config, waker.clone())?;
        let mut finder = finder.map_or_else(|| consumer(cluster, Isolation::ReadCommitted), Ok)?;
        finder.assign(&partition, StartOffset::Earliest)?;
        drain(&mut *finder, &partition)?;
        assert_eq!(finder.first_gap(&partition), None);

        let mut listener = cluster.listener_of(&names.group(), &config, waker.clone())?;
        listener.assign(&partition, StartOffset::Earliest)?;
        assert_eq!(drain(&mut *listener, &partition)?.0.len(), 2);
    }
    Ok(())
}

/// A topic is deleted and recreated while a consumer reads it. The consumer's old offset also exists in the new topic,
/// so only the topic ID reveals the change. The consumer must fail instead of continuing at that offset.
pub fn a_recreated_topic_is_not_continued_at_the_old_position(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let partition = names.partition("t", 0);
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    produce(cluster, &partition, &["old"; 2])?;
    let mut consumer = consumer(cluster, Isolation::ReadCommitted)?;
    consumer.assign(&partition, StartOffset::Earliest)?;
    drain(&mut *consumer, &partition)?;
    let old = consumer.topic_id(&partition).ok_or("no topic ID")?;

    recreate_topic(cluster, &partition.topic, 1)?;
    produce(cluster, &partition, &["new"; 5])?;
    fetch_until_error(&mut *consumer, &partition)?;
    let records = eventually("the new topic", || {
        consumer.unassign(&partition);
        consumer.assign(&partition, StartOffset::Earliest)?;
        Ok(drain(&mut *consumer, &partition).ok())
    })?;
    assert_eq!(records.0.len(), 5);
    assert_ne!(consumer.topic_id(&partition).ok_or("no topic ID")?, old);
    Ok(())
}

/// A position beyond the end offset of its leader epoch is reported as log truncation.
pub fn a_position_is_validated_by_its_leader_epoch(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let partition = names.partition("t", 0);
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    produce(cluster, &partition, &["a", "b", "c"])?;
    let mut first = consumer(cluster, Isolation::ReadCommitted)?;
    first.assign(&partition, StartOffset::Earliest)?;
    drain(&mut *first, &partition)?;
    let epoch = first.leader_epoch(&partition, 2).ok_or("no leader epoch")?;

    let resume = |position| -> Result<_> {
        let mut next = consumer(cluster, Isolation::ReadCommitted)?;
        next.assign(&partition, StartOffset::At(position))?;
        next.validate(&partition, epoch);
        Ok(next)
    };
    assert_eq!(drain(&mut *resume(2)?, &partition)?.0.len(), 1);
    let mut ahead = resume(5)?;
    let error = fetch_until_error(&mut *ahead, &partition)?;
    assert_eq!(error.code, ClusterError::LOG_TRUNCATED, "{error}");
    assert_eq!(ahead.truncated_at(&partition), Some(3));
    Ok(())
}

/// If fetches from a partition keep failing, the consumer reports the partition and its last error to `ReadFailures`.
pub fn an_unreadable_partition_is_reported(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let (partition, failures) = (names.partition("t", 0), ReadFailures::default());
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let mut consumer = consumer(cluster, Isolation::ReadCommitted)?;
    consumer.report_failures_to(failures.clone());
    let report = eventually("a report", || {
        consumer.unassign(&partition);
        consumer.assign(&partition, StartOffset::At(7))?;
        fetch_until_error(&mut *consumer, &partition)?;
        Ok(failures.unreadable(Instant::now()).pop())
    })?;
    assert_eq!(report.partition, partition);
    assert!(report.last_error.to_lowercase().contains("offset"), "{report:?}");
    Ok(())
}

/// A record exceeds the topic's `max.message.bytes`. Either sending fails with `ErrorClass::Refused`, or `take_refused`
/// identifies the record afterwards, with its timestamp and its empty key.
pub fn rejected_record_is_identified(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let partition = names.partition("t", 0);
    let topic = TopicInfo::new(&names.topic("t"), 1, -1, &[("max.message.bytes", "200")]);
    create_topics_with(cluster, &[topic])?;
    let mut producer = producer(cluster)?;
    let value: String = (0..1_000).map(|n: u32| n.to_string()).collect();
    let (key, value, timestamp) = (Some(&b""[..]), Some(value.as_bytes()), 1_700_000_000_000);
    let record = ProducerRecord::new(producer.topic(&partition.topic)?, 0, key, value).with_timestamp(timestamp);
    let sent = send_record(&mut *producer, &record).and_then(|()| flush(&mut *producer));
    if sent.err().ok_or("the record was written")?.class != ErrorClass::Refused {
        let rejected: Vec<_> = producer.take_refused().iter().map(|record| record.print).collect();
        assert_eq!(rejected, [RecordPrint::of(key, value, Some(timestamp))]);
    }
    assert_eq!(producer.take_refused(), []);
    Ok(())
}

/// `measure` rejects a record above the producer's own limit without sending it.
pub fn oversized_record_is_rejected_before_sending(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let mut producer = producer(cluster)?;
    let topic = producer.topic(&names.topic("t"))?;
    let incompressible: Vec<u8> = (0..400_000_u64)
        .flat_map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes())
        .collect();
    let mut measure = |bytes: usize| {
        let record = ProducerRecord::new(topic, 0, None, incompressible.get(..bytes)).with_timestamp(1);
        producer.measure(&record, 100).map_err(|error| error.class)
    };
    assert!(matches!(measure(10_000), Ok(Some(_))));
    assert!(matches!(measure(incompressible.len()), Err(ErrorClass::Refused)));
    Ok(())
}

/// After a commit that needed no retry, `is_settled` returns true: the producer may begin another transaction.
/// It reports no disruption either.
pub fn producer_is_reusable_after_a_clean_commit(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    // A busy broker can cause a retry. The producer is then not reusable, so each attempt creates a new producer.
    Ok(eventually("a clean commit", || {
        let mut producer = transactional(cluster, &names.transactional_id("a"), LIMIT)?;
        producer.begin_transaction()?;
        send(&mut *producer, &names.partition("t", 0), "k", "v")?;
        poll_until_done("commit", || {
            producer.poll_commit(&[], &GroupIdentity::non_member(&names.group()))
        })?;
        Ok((producer.is_settled() && !producer.take_disruption()).then_some(()))
    })?)
}

/// Fetches until the consumer reports an invalid position or an unknown topic. Panics if a record is delivered first.
fn fetch_until_error(consumer: &mut dyn Consumer, partition: &TopicPartition) -> Result<ClusterError> {
    eventually("a fetch error", || {
        let _transient = consumer.serve();
        let fetched = consumer.fetch(partition, 100);
        assert!(!matches!(fetched, Ok(Fetched::Records(_))), "records were delivered");
        Ok(fetched
            .err()
            .filter(|error| error.class == ErrorClass::Corrupted || error.is_unknown_topic()))
    })
}

/// The size limit of the producer does not apply to a topic of copies.
pub fn a_copy_may_exceed_the_request_size(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let (partition, document) = (names.partition("t", 0), "word ".repeat(400_000));
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let mut producer = producer(cluster)?;
    producer.accept_copies(&partition.topic, 1 << 20);
    send(&mut *producer, &partition, "k", &document)?;
    flush(&mut *producer)?;
    let mut consumer = consumer(cluster, Isolation::ReadCommitted)?;
    consumer.assign(&partition, StartOffset::Earliest)?;
    assert_eq!(drain(&mut *consumer, &partition)?.0.len(), 1);
    Ok(())
}

/// A consumer reports progress up to the end of a range, even if that ends with a transaction marker.
pub fn a_range_is_read_to_its_end_without_throttling(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let (partition, stopwatch) = (names.partition("t", 0), cluster.throttling().stopwatch());
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let mut producer = transactional(cluster, &names.transactional_id("p"), LIMIT)?;
    producer.begin_transaction()?;
    send(&mut *producer, &partition, "k", "a")?;
    let group = GroupIdentity::non_member(&names.group());
    poll_until_done("commit", || producer.poll_commit(&[], &group))?;
    let (mut admin, partitions) = (admin(cluster)?, [partition.clone()]);
    eventually("the marker", || {
        Ok((admin.offsets(&partitions, Isolation::ReadCommitted, LIMIT)? == [(0, 2)]).then_some(()))
    })?;
    // This record is too large for the response with the range.
    produce(cluster, &partition, &[&"b".repeat(100_000)])?;
    let mut consumer = consumer(cluster, Isolation::ReadCommitted)?;
    consumer.assign_range(&partition, 0..2)?;
    let (records, end) = drain(&mut *consumer, &partition)?;
    assert!(matches!((records.len(), end), (1, 2) | (2, 3)), "{end}");
    assert!(stopwatch.throttled().is_zero());
    Ok(())
}
