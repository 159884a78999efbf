//! An ordered application neither repeats nor skips records after its offsets were mirrored, or replaced by a tool.
//!
//! The reader of an ordered repartition topic *holds* a record until no upstream task can send an earlier record. The
//! committed offset stays at the oldest held record. A restart must skip the later records that were already processed.

use std::time::Duration;

use millstream::{
    cluster::StartOffset,
    internal::cluster::{Producer, ProducerRecord, Sent, Step},
    prelude::*,
};

use crate::support::{close, cluster_with, commit_offsets, plain_producer as producer, running_app, until};

const START_MS: i64 = 1_700_000_000_000;
const ORDERED: &str = "shop-ordered-all-repartition";

fn send(producer: &mut dyn Producer, (topic, partition): (&str, i32), key: Option<&[u8]>, value: &[u8], time: i64) {
    let record = ProducerRecord::new(producer.topic(topic).unwrap(), partition, key, Some(value)).with_timestamp(time);
    assert!(matches!(producer.send(&record).unwrap(), Sent::Queued));
    while matches!(producer.poll_flush().unwrap(), Step::Pending) {}
}

/// Writes each number `n` to a partition of `in`, with a timestamp of `n % 1000` seconds after `START_MS`.
fn write(cluster: &MemoryCluster, partition: i32, numbers: std::ops::Range<i64>) {
    let mut producer = producer(cluster);
    for n in numbers {
        let (bytes, time) = (n.to_be_bytes(), START_MS + n % 1000 * 1000);
        send(producer.as_mut(), ("in", partition), Some(&bytes), &bytes, time);
    }
}

fn output(cluster: &MemoryCluster) -> Vec<i64> {
    let records = cluster.read("out", I64Serde, I64Serde).unwrap();
    records.into_iter().map(|(_, n)| n).collect()
}

async fn start(
    cluster: &MemoryCluster,
    guarantee: ProcessingGuarantee,
    max_delay: Duration,
) -> (KafkaStreams, tempfile::TempDir) {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered().max_delay(max_delay));
    let all = builder.stream::<i64, i64>("in").select_key(|_, _| 0i64);
    all.repartition_with(Repartitioned::named("all").partitions(1))
        .to("out");
    let dir = tempfile::tempdir().unwrap();
    let app = KafkaStreams::builder("shop")
        .state_dir(dir.path())
        .processing_guarantee(guarantee);
    let app = running_app(app, cluster, builder.build().unwrap()).await;
    (app, dir)
}

/// Like MirrorMaker 2: copies records but no transaction markers, translates the offsets, and keeps their metadata.
fn mirror(old: &MemoryCluster, partitions: i32) -> MemoryCluster {
    let new = cluster_with(&["in", "out"], partitions);
    new.create_topic(ORDERED, 1, &[("retention.ms", "-1")]).unwrap();
    let (mut producer, mut offsets) = (producer(&new), old.committed_offsets("shop"));
    for offset in &mut offsets {
        let (topic, partition, mut translated) = (&*offset.partition.topic, offset.partition.partition, 0);
        let keys = OptionSerde::new(BytesSerde);
        let reader = old.reader::<Option<Vec<u8>>, Vec<u8>>(topic, keys, BytesSerde, StartOffset::Earliest);
        let copy = |record: millstream::client::ReceivedRecord<Option<Vec<u8>>, Vec<u8>>| {
            if record.partition == partition {
                let (key, time) = (record.key.as_deref(), record.timestamp_ms);
                send(producer.as_mut(), (topic, partition), key, &record.value, time);
                translated += i64::from(record.offset < offset.offset);
            }
        };
        reader.unwrap().read_to_end(copy).unwrap();
        offset.offset = translated;
    }
    commit_offsets(&new, "shop", &offsets);
    new
}

#[tokio::test]
async fn an_ordered_application_continues_on_a_mirror() {
    let old = cluster_with(&["in", "out"], 1);
    let (app, _dir) = start(&old, ProcessingGuarantee::ExactlyOnce, millis(200)).await;
    for n in 0..20 {
        write(&old, 0, n..n + 1);
        until("the record is copied", || output(&old).contains(&n)).await;
    }
    close(app).await;

    let new = mirror(&old, 1);
    let (_app, _dir) = start(&new, ProcessingGuarantee::ExactlyOnce, millis(200)).await;
    write(&new, 0, 20..25);
    until("the new records are copied", || output(&new).contains(&24)).await;
    assert_eq!(output(&new), [20, 21, 22, 23, 24]);
}

/// Returns a cluster whose ordered topic has held records, followed by processed ones from several transactions.
async fn stopped_with_held_records(guarantee: ProcessingGuarantee) -> MemoryCluster {
    let cluster = cluster_with(&["in", "out"], 2);
    // With a long `max_delay`, the reader waits for the empty partition 1, as it would for a backlog.
    let (app, _dir) = start(&cluster, guarantee, hours(1)).await;
    write(&cluster, 0, 0..100);
    until("partition 0 is read", || app.metrics().records_processed >= 100).await;
    for first in (1000..1050).step_by(10) {
        write(&cluster, 1, first..first + 10);
        until("partition 1 is merged", || output(&cluster).contains(&(first + 9))).await;
    }
    close(app).await;
    cluster
}

/// Restarts, and writes input that releases the held records. Asserts that each record is in the output exactly once.
/// After mirroring, `earlier` is the output on the original cluster.
async fn assert_continues_exactly(cluster: &MemoryCluster, guarantee: ProcessingGuarantee, mut earlier: Vec<i64>) {
    let (_app, _dir) = start(cluster, guarantee, hours(1)).await;
    write(cluster, 1, 1050..1100);
    write(cluster, 0, 100..101);
    until("the held records are released", || output(cluster).contains(&1099)).await;
    earlier.extend(output(cluster));
    earlier.sort_unstable();
    assert_eq!(earlier, Vec::from_iter((0..100).chain(1000..1100)));
}

#[tokio::test]
async fn a_mirror_neither_repeats_nor_skips_records_after_the_committed_offset() {
    let old = stopped_with_held_records(ProcessingGuarantee::ExactlyOnce).await;
    assert_continues_exactly(&mirror(&old, 2), ProcessingGuarantee::ExactlyOnce, output(&old)).await;
}

/// `kafka-consumer-groups --reset-offsets --to-current` commits the same offsets without their metadata.
#[tokio::test]
async fn ordered_application_repeats_nothing_after_its_offset_metadata_is_cleared() {
    for guarantee in [ProcessingGuarantee::ExactlyOnce, ProcessingGuarantee::AtLeastOnce] {
        let cluster = stopped_with_held_records(guarantee).await;
        let mut offsets = cluster.committed_offsets("shop");
        offsets.iter_mut().for_each(|offset| offset.metadata.clear());
        commit_offsets(&cluster, "shop", &offsets);
        assert_continues_exactly(&cluster, guarantee, Vec::new()).await;
    }
}
