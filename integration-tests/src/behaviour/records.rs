//! Producing and consuming: order, offsets, contents, end offsets and positions.
use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use millstream::{
    cluster::{Cluster, ErrorClass, Headers, Isolation, StartOffset, TopicPartition},
    internal::cluster::{Consumer, Fetched, Fetching, ProducerRecord, TopicHandle},
};

use super::{
    Outcome, TestNames,
    clients::{
        LIMIT, WakeCounter, admin, consumer, consumer_with_waker, create_topics, drain, eventually, flush, log_offsets,
        produce, producer, read_all, send, send_record, texts,
    },
};

const READ: Isolation = Isolation::ReadUncommitted;

/// The offsets of each partition start at 0 and have no gaps.
pub fn records_arrive_in_order_with_their_offsets(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 2)])?;
    let (first, second) = (names.partition("t", 0), names.partition("t", 1));
    let mut producer = producer(cluster)?;
    for i in 0..1_000 {
        let to = if i % 4 == 3 { &second } else { &first };
        send(&mut *producer, to, &format!("k{i}"), &format!("v{i}"))?;
    }
    flush(&mut *producer)?;
    for (partition, partition_number) in [(&first, 0), (&second, 1)] {
        let (seen, end) = read_all(cluster, READ, partition)?;
        let expected: Vec<String> = (0..1_000)
            .filter(|i| i32::from(i % 4 == 3) == partition_number)
            .map(|i| format!("v{i}"))
            .collect();
        assert_eq!(texts(&seen), expected);
        assert!(seen.iter().map(|r| r.offset).eq(0..end), "offsets must be consecutive");
        assert_eq!(end, expected.len() as i64);
    }
    Ok(())
}

/// `offsets_since` returns the first offset whose timestamp is at least the target, or `None` if all records are older.
pub fn offsets_are_looked_up_by_timestamp(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let partition = names.partition("t", 0);
    let mut admin = admin(cluster)?;
    let mut since = |time: i64| admin.offsets_since(std::slice::from_ref(&partition), time, LIMIT);
    assert_eq!(since(0)?, [None], "an empty partition");
    let mut producer = producer(cluster)?;
    let topic = producer.topic(&names.topic("t"))?;
    for time in [1_000, 3_000, 2_000, 4_000] {
        let record = ProducerRecord::new(topic, 0, None, Some(b"v")).with_timestamp(1_700_000_000_000 + time);
        send_record(&mut *producer, &record)?;
    }
    flush(&mut *producer)?;
    let found = [-5, 1_000, 1_001, 3_000, 3_001, 4_001].map(|time| since((1_700_000_000_000 + time).max(0)));
    let found: Result<Vec<_>, _> = found.into_iter().collect();
    let expected = [Some(0), Some(0), Some(1), Some(1), Some(3), None].map(|offset| vec![offset]);
    assert_eq!(found?, expected);
    assert_eq!(
        self::admin(cluster)?.log_end_offsets(std::slice::from_ref(&partition), LIMIT)?,
        [4]
    );
    assert_eq!(
        self::admin(cluster)?.high_watermarks(std::slice::from_ref(&partition), LIMIT)?,
        [4]
    );
    let mut admin = self::admin(cluster)?;
    admin.high_watermarks(std::slice::from_ref(&partition), LIMIT)?;
    assert!(
        !admin.has_new_leader(&[partition], LIMIT),
        "the first leader is not new"
    );
    Ok(())
}

/// Null and empty keys, values and header values stay distinct. Headers keep their order and duplicates.
pub fn timestamps_headers_nulls_and_empty_bytes_are_kept(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let mut producer = producer(cluster)?;
    let topic = producer.topic(&names.topic("t"))?;
    let headers = Headers::default();
    headers.add("a", Some(b"1"));
    headers.add("b", None);
    headers.add("a", Some(b""));
    // The key, the value, the timestamp, and whether the record has headers.
    type Case<'a> = (Option<&'a [u8]>, Option<&'a [u8]>, i64, bool);
    let cases: [Case<'_>; 4] = [
        (None, None, 1, false),
        (Some(b""), Some(b""), 1_700_000_000_000, false),
        (Some(b"k"), None, 5, true),
        (None, Some(b"v"), 4, false),
    ];
    for (key, value, timestamp, with_headers) in cases {
        let record = ProducerRecord {
            headers: with_headers.then_some(&headers),
            ..ProducerRecord::new(topic, 0, key, value).with_timestamp(timestamp)
        };
        send_record(&mut *producer, &record)?;
    }
    flush(&mut *producer)?;
    let (seen, _) = read_all(cluster, READ, &names.partition("t", 0))?;
    assert_eq!(seen.len(), cases.len());
    for (record, (key, value, timestamp, with_headers)) in seen.iter().zip(cases) {
        assert_eq!(
            (record.key.as_deref(), record.value.as_deref(), record.timestamp),
            (key, value, timestamp)
        );
        let expected = if with_headers {
            vec![
                ("a".into(), Some(b"1".to_vec())),
                ("b".into(), None),
                ("a".into(), Some(Vec::new())),
            ]
        } else {
            Vec::new()
        };
        assert_eq!(record.headers, expected);
    }
    Ok(())
}

/// A record without a timestamp gets the send time.
pub fn a_record_without_timestamp_gets_the_time_of_sending(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let now = || {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map(|d| d.as_millis() as i64)
    };
    let mut producer = producer(cluster)?;
    let topic = producer.topic(&names.topic("t"))?;
    let before = now()?;
    send_record(&mut *producer, &ProducerRecord::new(topic, 0, None, Some(b"v")))?;
    flush(&mut *producer)?;
    let (seen, _) = read_all(cluster, READ, &names.partition("t", 0))?;
    // A monotonic clock may differ from the wall clock by a few milliseconds.
    let (from, to) = (before - 1_000, now()? + 1_000);
    assert!(
        seen.iter().all(|r| (from..=to).contains(&r.timestamp)),
        "{:?}",
        seen.first()
    );
    assert_eq!(seen.len(), 1);
    Ok(())
}

/// The consumer returns `Fetched::End` for an empty partition, and again each time it has read the new records.
pub fn the_end_is_reported_again_after_more_records(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let partition = names.partition("t", 0);
    let mut consumer = consumer(cluster, READ)?;
    consumer.assign(&partition, StartOffset::Earliest)?;
    assert_eq!(drain(&mut *consumer, &partition)?, (Vec::new(), 0));
    produce(cluster, &partition, &["a", "b"])?;
    let (seen, end) = drain_to(&mut *consumer, &partition, 2)?;
    assert_eq!((seen, end), (vec!["a".to_owned(), "b".to_owned()], 2));
    produce(cluster, &partition, &["c"])?;
    assert_eq!(drain_to(&mut *consumer, &partition, 3)?, (vec!["c".to_owned()], 3));
    Ok(())
}

/// Reads until the consumer reports an end offset of at least `end`.
fn drain_to(
    consumer: &mut dyn Consumer,
    partition: &TopicPartition,
    end: i64,
) -> millstream::cluster::Result<(Vec<String>, i64)> {
    let mut all = Vec::new();
    loop {
        let (seen, at) = drain(consumer, partition)?;
        all.extend(texts(&seen));
        if at >= end {
            return Ok((all, at));
        }
    }
}

/// A backlog builds up in small pieces, so the partition has many successive end offsets. The consumer must not report
/// each of these outdated end offsets. Its caller sleeps after a reported end until it is woken, so it would sleep
/// after every piece and never catch up.
pub fn a_backlog_is_not_split_at_former_end_offsets(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    const PIECES: usize = 20;
    create_topics(cluster, &[(names.topic("t"), 2)])?;
    let (partition, other) = (names.partition("t", 0), names.partition("t", 1));
    let mut consumer = consumer(cluster, READ)?;
    consumer.assign(&partition, StartOffset::Earliest)?;
    consumer.assign(&other, StartOffset::Earliest)?;
    drain(&mut *consumer, &partition)?;
    let mut producer = producer(cluster)?;
    // On a busy machine, the records of one attempt may arrive late and in many batches. One good attempt suffices.
    let mut fewest_batches = PIECES;
    for round in 1..=5 {
        for _ in 0..PIECES {
            // The fetch response that delivers the record of `other` also reports the current end of `partition`.
            for to in [&partition, &other] {
                send(&mut *producer, to, "k", "v")?;
                flush(&mut *producer)?;
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        std::thread::sleep(Duration::from_secs(1));
        let (mut batches, mut read) = (0, 0);
        let start = Instant::now();
        while read < PIECES && start.elapsed() < LIMIT {
            if let Fetched::Records(batch) = consumer.fetch(&partition, 1_000)? {
                batches += 1;
                read += batch.len();
            } else {
                consumer.serve()?;
            }
        }
        let end = (PIECES * round) as i64;
        let (rest, at) = drain_to(&mut *consumer, &partition, end)?;
        assert_eq!((read, rest.len(), at), (PIECES, 0, end));
        fewest_batches = fewest_batches.min(batches);
        // Up to three batches are allowed, because responses to earlier fetch requests arrive as separate batches.
        if fewest_batches <= 3 {
            return Ok(());
        }
    }
    Err(format!("{PIECES} records that had piled up came in {fewest_batches} batches").into())
}

/// Seeking in either direction discards prefetched records.
pub fn seek_discards_prefetched_records(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let partition = names.partition("t", 0);
    produce(cluster, &partition, &["a", "b", "c", "d"])?;
    let mut consumer = consumer(cluster, READ)?;
    consumer.assign(&partition, StartOffset::At(2))?;
    assert_eq!(texts(&drain(&mut *consumer, &partition)?.0), ["c", "d"]);
    consumer.seek(&partition, 1)?;
    assert_eq!(texts(&drain(&mut *consumer, &partition)?.0), ["b", "c", "d"]);
    consumer.seek(&partition, 4)?;
    assert_eq!(drain(&mut *consumer, &partition)?, (Vec::new(), 4));
    consumer.unassign(&partition);
    consumer.assign(&partition, StartOffset::Latest)?;
    assert_eq!(drain(&mut *consumer, &partition)?, (Vec::new(), 4));
    Ok(())
}

/// Returns the first error of a fetch from `offset`.
fn fetch_error(
    cluster: &dyn Cluster,
    partition: &TopicPartition,
    offset: i64,
) -> millstream::cluster::Result<ErrorClass> {
    let mut consumer = consumer(cluster, READ)?;
    consumer.assign(partition, StartOffset::At(offset))?;
    eventually("the offset to be refused", || {
        consumer.serve()?;
        match consumer.fetch(partition, 10) {
            Err(error) => {
                assert_eq!(
                    error.partition.as_ref(),
                    Some(partition),
                    "the error names the partition"
                );
                Ok(Some(error.class))
            }
            Ok(Fetched::Nothing) => Ok(None),
            Ok(_) => Ok(Some(ErrorClass::Fatal)),
        }
    })
}

/// A fetch from an out-of-range offset fails with `ErrorClass::Corrupted`. The consumer does not reset the offset.
pub fn out_of_range_fetch_fails_as_corrupted(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let partition = names.partition("t", 0);
    produce(cluster, &partition, &["a", "b", "c"])?;
    assert_eq!(fetch_error(cluster, &partition, 100)?, ErrorClass::Corrupted);
    Ok(())
}

/// Deleting records advances the log start offset, and lower offsets are out of range.
pub fn deleting_records_advances_the_log_start_offset(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let partition = names.partition("t", 0);
    produce(cluster, &partition, &["a", "b", "c", "d", "e"])?;
    admin(cluster)?.delete_records(&[(partition.clone(), 3)], LIMIT)?;
    eventually("the start to move", || {
        Ok((log_offsets(cluster, &partition)?.0 == 3).then_some(()))
    })?;
    let (seen, end) = read_all(cluster, READ, &partition)?;
    assert_eq!((texts(&seen), end), (vec!["d".to_owned(), "e".to_owned()], 5));
    assert_eq!(seen.first().map(|r| r.offset), Some(3));
    assert_eq!(fetch_error(cluster, &partition, 1)?, ErrorClass::Corrupted);
    Ok(())
}

/// Looking up the partition count of a missing topic fails with an error that names the topic, and does not create it.
pub fn missing_topic_error_names_the_topic(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let mut producer = producer(cluster)?;
    let missing = names.topic("missing");
    let outcome = producer
        .topic(&missing)
        .and_then(|topic| producer.partition_count(topic));
    let Err(error) = outcome else {
        return Err("the lookup of a missing topic succeeded".into());
    };
    assert_eq!(error.class, ErrorClass::Fatal, "{error}");
    assert!(error.message.contains(&missing), "{error}");
    let exists = admin(cluster)?.partition_counts(&[missing], LIMIT)?;
    assert!(exists.is_empty(), "the lookup must not create the topic");
    Ok(())
}

/// The highest acknowledged offset of each written partition is reported once.
pub fn acknowledged_offsets_are_reported_once(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 3)])?;
    let mut producer = producer(cluster)?;
    for i in 0..10 {
        send(&mut *producer, &names.partition("t", i % 2 * 2), "k", "v")?;
    }
    flush(&mut *producer)?;
    let topic = producer.topic(&names.topic("t"))?;
    let mut acknowledged: Vec<(TopicHandle, i32, i64)> = Vec::new();
    producer.take_acknowledged(&mut |t, p, o| acknowledged.push((t, p, o)));
    acknowledged.sort_unstable_by_key(|(_, p, _)| *p);
    assert_eq!(acknowledged, [(topic, 0, 4), (topic, 2, 4)]);
    acknowledged.clear();
    producer.take_acknowledged(&mut |t, p, o| acknowledged.push((t, p, o)));
    assert!(acknowledged.is_empty());
    Ok(())
}

/// A new record wakes a waiting consumer.
pub fn a_waiting_consumer_is_woken(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let partition = names.partition("t", 0);
    let wakes = Arc::new(WakeCounter::default());
    let mut consumer = consumer_with_waker(cluster, READ, Arc::clone(&wakes))?;
    consumer.assign(&partition, StartOffset::Earliest)?;
    drain(&mut *consumer, &partition)?;
    // Wait for delayed wake-ups from start-up.
    std::thread::sleep(Duration::from_millis(100));
    while !matches!(consumer.fetch(&partition, 10)?, Fetched::Nothing) {}
    let before = wakes.count();
    produce(cluster, &partition, &["a"])?;
    eventually("the wake-up", || Ok((wakes.count() > before).then_some(())))?;
    assert_eq!(texts(&drain(&mut *consumer, &partition)?.0), ["a"]);
    Ok(())
}

/// A client may decline to hold its fetches. Either way, the next request for a fetch delivers what was written meanwhile.
pub fn a_held_consumer_delivers_once_it_fetches_again(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let (partition, mut consumer) = (names.partition("t", 0), consumer(cluster, READ)?);
    consumer.assign(&partition, StartOffset::Earliest)?;
    assert!(!consumer.set_fetching(Fetching::Held), "the end is still unknown");
    drain(&mut *consumer, &partition)?;
    for (mode, value) in [(Fetching::Once, "a"), (Fetching::Continuous, "b")] {
        consumer.set_fetching(Fetching::Held);
        produce(cluster, &partition, &[value])?;
        eventually("a fetch", || Ok(consumer.set_fetching(mode).then_some(())))?;
        assert_eq!(texts(&drain(&mut *consumer, &partition)?.0), [value]);
    }
    Ok(())
}
