//! Tests what retention and compaction delete, and what they must keep.
use millstream_cluster::{Isolation, internal::Step};

use super::{World, no_member, send};

const DAY_MS: i64 = 24 * 3_600_000;

fn records(world: &World) -> Vec<(i64, String, Option<String>)> {
    world.read(Isolation::ReadCommitted)
}

fn row(offset: i64, key: &str, value: Option<&str>) -> (i64, String, Option<String>) {
    (offset, key.into(), value.map(Into::into))
}

#[test]
fn compaction_keeps_the_last_record_of_each_key_with_its_offset() {
    let world = World::with_topic(1, &[("cleanup.policy", "compact")]);
    let mut producer = world.producer(None);
    for (key, value) in [("a", "1"), ("b", "1"), ("a", "2"), ("c", "1"), ("b", "2")] {
        send(&mut *producer, key, Some(value), 0);
    }
    producer.serve().unwrap();
    send(&mut *producer, "a", Some("3"), 0);
    producer.serve().unwrap();
    world.cluster.clean_logs();
    let expected = [row(3, "c", Some("1")), row(4, "b", Some("2")), row(5, "a", Some("3"))];
    assert_eq!(records(&world), expected);
    world.cluster.clean_logs();
    assert_eq!(records(&world), expected);
    send(&mut *producer, "d", Some("1"), 0);
    producer.serve().unwrap();
    assert_eq!(
        records(&world).last(),
        Some(&row(6, "d", Some("1"))),
        "offsets continue"
    );
}

#[test]
fn records_within_the_minimum_compaction_lag_are_kept() {
    let world = World::with_topic(1, &[("cleanup.policy", "compact"), ("min.compaction.lag.ms", "1000")]);
    let mut producer = world.producer(None);
    for (value, age_ms) in [("1", 2_000), ("2", 1_000), ("3", 999), ("4", 0)] {
        send(&mut *producer, "a", Some(value), 1_000_000 - age_ms);
        producer.serve().unwrap();
    }
    world.cluster.clean_logs();
    assert_eq!(records(&world).iter().map(|row| row.0).collect::<Vec<_>>(), [1, 2, 3]);
    world.clock.advance(1_000);
    world.cluster.clean_logs();
    assert_eq!(records(&world), [row(3, "a", Some("4"))]);
}

#[test]
fn tombstone_is_removed_after_delete_retention() {
    let world = World::with_topic(1, &[("cleanup.policy", "compact"), ("delete.retention.ms", "1000")]);
    let mut producer = world.producer(None);
    send(&mut *producer, "a", Some("1"), 0);
    send(&mut *producer, "a", None, 0);
    send(&mut *producer, "b", Some("1"), 0);
    producer.serve().unwrap();
    world.cluster.clean_logs();
    assert_eq!(records(&world), [row(1, "a", None), row(2, "b", Some("1"))]);
    world.clock.advance(999);
    world.cluster.clean_logs();
    assert_eq!(records(&world).len(), 2);
    world.clock.advance(1);
    world.cluster.clean_logs();
    assert_eq!(records(&world), [row(2, "b", Some("1"))]);
}

#[test]
fn compaction_keeps_open_transactions_and_removes_aborted_ones() {
    let world = World::with_topic(1, &[("cleanup.policy", "compact")]);
    let mut plain = world.producer(None);
    send(&mut *plain, "a", Some("1"), 0);
    plain.serve().unwrap();
    let mut producer = world.producer(Some("id"));
    producer.begin_transaction().unwrap();
    send(&mut *producer, "a", Some("lost"), 0);
    assert!(matches!(producer.poll_flush(), Ok(Step::Done(()))));
    world.cluster.clean_logs();
    assert_eq!(records(&world), [row(0, "a", Some("1"))]);
    assert!(matches!(producer.poll_abort(), Ok(Step::Done(()))));
    world.cluster.clean_logs();
    assert_eq!(records(&world), [row(0, "a", Some("1"))]);
    assert_eq!(
        world.read(Isolation::ReadUncommitted).len(),
        1,
        "the aborted record is removed for read_uncommitted too"
    );
    producer.begin_transaction().unwrap();
    send(&mut *producer, "a", Some("2"), 0);
    assert!(matches!(producer.poll_commit(&[], &no_member()), Ok(Step::Done(()))));
    world.cluster.clean_logs();
    assert_eq!(records(&world), [row(3, "a", Some("2"))]);
}

#[test]
fn compacted_topic_rejects_null_keys() {
    let world = World::with_topic(1, &[("cleanup.policy", "compact")]);
    let mut producer = world.producer(None);
    let topic = producer.topic("t").unwrap();
    let record = millstream_cluster::internal::ProducerRecord::new(topic, 0, None, Some(b"v"));
    producer.send(&record).unwrap();
    let error = producer.serve().unwrap_err();
    assert_eq!(error.code, 87);
    assert!(error.message.contains('t'));
}

#[test]
fn retention_deletes_old_batches_from_the_start() {
    let world = World::with_topic(1, &[("retention.ms", "86400000")]);
    let mut producer = world.producer(None);
    for (key, age_days) in [("a", 3), ("b", 2), ("c", 0), ("d", 5)] {
        send(&mut *producer, key, Some("v"), 1_000_000 - age_days * DAY_MS);
        producer.serve().unwrap();
    }
    assert_eq!(records(&world).len(), 4, "not before the check interval");
    world.clock.advance(300_000);
    world.cluster.run_timers();
    assert_eq!(
        records(&world),
        [row(2, "c", Some("v")), row(3, "d", Some("v"))],
        "only batches at the start of the log are deleted"
    );
}

#[test]
fn retention_by_size_keeps_the_newest() {
    let world = World::with_topic(1, &[("retention.ms", "-1"), ("retention.bytes", "10")]);
    let mut producer = world.producer(None);
    for key in ["a", "b", "c", "d"] {
        send(&mut *producer, key, Some("1234"), 0);
        producer.serve().unwrap();
    }
    world.cluster.clean_logs();
    assert_eq!(records(&world).iter().map(|r| r.0).collect::<Vec<_>>(), [2, 3]);
}
