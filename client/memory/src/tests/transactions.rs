//! Tests transaction timeouts, epochs, sequence numbers, pending offsets and wake-ups.
use std::sync::Arc;

use millstream_cluster::{
    Cluster, ErrorClass, Isolation, OffsetToCommit,
    internal::{GroupRequest, GroupResponse, Step},
};

use super::{World, drain, no_member, partition, send};
use crate::{
    batch::Batch,
    producer_requests::{AddOffsets, AddPartition, EndTransaction, Produce},
    sequence::BatchIdentity,
};

#[test]
fn transaction_is_aborted_exactly_at_its_timeout() {
    let world = World::with_topic(1, &[]);
    let mut producer = world.producer(Some("id"));
    producer.begin_transaction().unwrap();
    send(&mut *producer, "k", Some("v"), 0);
    assert!(matches!(producer.poll_flush(), Ok(Step::Done(()))));
    assert_eq!(world.cluster.next_timer_ms(), 1_010_000);
    world.clock.advance(9_999);
    world.cluster.run_timers();
    let mut admin = world.cluster.admin("test").unwrap();
    let mut end = || {
        admin
            .offsets(&[partition(0)], Isolation::ReadCommitted, std::time::Duration::ZERO)
            .unwrap()
    };
    assert_eq!(end(), [(0, 0)]);
    world.clock.advance(1);
    world.cluster.run_timers();
    assert_eq!(end(), [(0, 2)]);
    assert!(world.read(Isolation::ReadCommitted).is_empty());
    let late = producer.poll_commit(&[], &no_member());
    assert!(matches!(late, Err(e) if e.class == ErrorClass::Migrated));
}

#[test]
fn read_committed_wakes_at_the_commit_marker_and_read_uncommitted_at_the_record() {
    let world = World::with_topic(1, &[]);
    let mut committed = world.consumer(Isolation::ReadCommitted);
    assert_eq!(world.wakes(), 1, "assigning wakes the consumer");
    assert!(drain(&mut *committed).is_empty());
    let mut producer = world.producer(Some("id"));
    producer.begin_transaction().unwrap();
    send(&mut *producer, "k", Some("v"), 0);
    assert!(matches!(producer.poll_flush(), Ok(Step::Done(()))));
    assert_eq!(world.wakes(), 1);
    assert!(matches!(producer.poll_commit(&[], &no_member()), Ok(Step::Done(()))));
    assert_eq!(world.wakes(), 2);
    assert_eq!(drain(&mut *committed).len(), 1);

    let mut uncommitted = world.consumer(Isolation::ReadUncommitted);
    assert_eq!(drain(&mut *uncommitted).len(), 1);
    drop(committed);
    producer.begin_transaction().unwrap();
    send(&mut *producer, "k", Some("w"), 0);
    producer.serve().unwrap();
    assert_eq!(world.wakes(), 4);
    drop(uncommitted);
    assert!(matches!(producer.poll_abort(), Ok(Step::Done(()))));
    assert_eq!(world.wakes(), 4, "a dropped consumer is not woken");
}

#[test]
fn an_offset_held_by_an_open_transaction_is_unstable_until_it_ends() {
    let world = World::with_topic(1, &[]);
    let cluster = &world.cluster;
    let producer = world.init_producer();
    let offsets = [OffsetToCommit::new(partition(0), 5, "m")];
    let mut group = cluster.group("test", "g", world.wakes.clone()).unwrap();
    let mut fetch = |require_stable| {
        group.send(GroupRequest::FetchOffsets {
            identity: None,
            partitions: vec![partition(0)],
            require_stable,
        });
        match group.poll().unwrap().1 {
            Ok(GroupResponse::FetchOffsets(found)) => Ok(found.first().map(|o| o.offset)),
            Ok(_) => panic!("unexpected response"),
            Err(error) => Err((error.class, error.code)),
        }
    };
    for (commit, before, after) in [(false, None, None), (true, None, Some(5))] {
        let add = AddOffsets {
            transactional_id: "id".into(),
            producer,
            group: no_member(),
            offsets: offsets.clone().into(),
        };
        cluster.apply(add).unwrap();
        assert_eq!(fetch(true), Err((ErrorClass::Retry, 88)));
        assert_eq!(fetch(false), Ok(before));
        let end = EndTransaction {
            transactional_id: "id".into(),
            producer,
            commit,
        };
        cluster.apply(end).unwrap();
        assert_eq!(fetch(true), Ok(after));
    }
    assert_eq!(cluster.committed_offsets("g").len(), 1);
}

#[test]
fn epoch_exhaustion_assigns_a_new_producer_id() {
    let world = World::with_topic(1, &[]);
    let first = world.init_producer();
    assert_eq!(first.epoch, 0);
    let mut last = first;
    for _ in 1..i16::MAX {
        last = world.init_producer();
    }
    assert_eq!((last.id, last.epoch), (first.id, i16::MAX - 1));
    let next = world.init_producer();
    assert_ne!(next.id, first.id);
    assert_eq!(next.epoch, 0);
}

#[test]
fn duplicate_batch_is_stored_once_and_a_gap_or_old_epoch_is_rejected() {
    let world = World::with_topic(1, &[]);
    let producer = world.init_producer();
    let produce = |producer_epoch: i16, sequence: i32| {
        let mut batch = Batch::with_capacity(0, 0);
        for value in [b"a", b"b"] {
            let record = millstream_cluster::internal::ProducerRecord::new(
                millstream_cluster::internal::TopicHandle(0),
                0,
                None,
                Some(value),
            );
            batch.push(&record, 0);
        }
        let batch_identity = BatchIdentity {
            producer_id: producer.id,
            epoch: producer_epoch,
            sequence,
        };
        let request = Produce {
            partition: partition(0),
            transactional: true,
            identity: batch_identity,
            batch: Arc::new(batch),
        };
        world.cluster.apply(request).map_err(|e| (e.class, e.code))
    };
    let add = AddPartition {
        transactional_id: "id".into(),
        producer,
        partition: partition(0),
    };
    world.cluster.apply(add).unwrap();
    assert_eq!(produce(0, 0), Ok(0));
    assert_eq!(produce(0, 2), Ok(2));
    assert_eq!(produce(0, 0), Ok(0), "a retry returns the original offset");
    assert_eq!(produce(0, 6), Err((ErrorClass::AbortTransaction, 45)));
    assert_eq!(produce(0, 4), Ok(4), "a gap does not harm the partition");
    let successor = world.init_producer();
    assert_eq!(produce(0, 6), Err((ErrorClass::Migrated, 47)));
    assert_eq!(produce(successor.epoch, 0), Ok(7), "behind the abort marker");
}
