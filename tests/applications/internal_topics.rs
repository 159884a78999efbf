//! Internal topics: purging, and the changelog metadata stored with committed offsets.

use std::time::{Duration, Instant};

use crate::support::{
    Lines, PARTITIONS, TIMEOUT, app, bounds, close, cluster, committed, start_app, wait_for_counts, word_count,
};
use millstream::{KafkaStreams, cluster::Isolation, dsl::prelude::*};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn processed_repartition_records_are_purged() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let app = app(dir.path()).repartition_purge_interval(Duration::from_millis(500));
    let app = start_app(app, &cluster, word_count()).await;
    let mut lines = Lines::new(&cluster);
    lines.send_many(3_000);
    wait_for_counts(&cluster, &lines.words).await;

    let range = |topic: &str| bounds(&cluster, topic, Isolation::ReadCommitted);
    let start = Instant::now();
    while range("word-count-words-repartition")
        .iter()
        .any(|(first, end)| first < end)
    {
        assert!(start.elapsed() < TIMEOUT, "{:?}", range("word-count-words-repartition"));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // User topics are never purged.
    assert!(range("lines").iter().all(|(first, end)| *first == 0 && *end > 0));
    lines.send_many(300);
    lines.assert_counted_once(&cluster).await;
    close(app).await;
}

/// Counts each line in every one of its stores, and forwards the count.
struct ManyStoreWriter(Vec<KeyValueStore<String, i64>>);

fn name(number: usize) -> String {
    format!("{}-{number}", "a-name-that-says-everything".repeat(3))
}

impl Processor<Option<String>, String, String, i64> for ManyStoreWriter {
    fn init(&mut self, ctx: &ProcessorContext<'_, String, i64>) -> Result<(), BoxError> {
        for number in 0..STORES {
            self.0.push(ctx.store(&name(number))?);
        }
        Ok(())
    }

    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, String, i64>,
        record: Record<'_, Option<String>, String>,
    ) -> Result<(), BoxError> {
        let key = record.value.clone();
        let mut count = 0;
        for store in &self.0 {
            count = store.get(&key)?.unwrap_or(0) + 1;
            store.put(&key, &count)?;
        }
        ctx.forward(record.with_key(&key).with_value(&count))?;
        Ok(())
    }
}

const STORES: usize = 60;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_may_have_any_number_of_stores() {
    let cluster = cluster();
    let topology = || {
        let builder = StreamsBuilder::like_kafka_streams();
        let mut processing = Processing::new();
        for number in 0..STORES {
            processing = processing.with_store(Store::<String, i64>::key_value(name(number)));
        }
        builder
            .stream::<Option<String>, String>("lines")
            .process_with(|| ManyStoreWriter(Vec::new()), processing)
            .to("counts");
        builder.build().unwrap()
    };
    let dir = tempfile::tempdir().unwrap();
    let mut lines = Lines::new(&cluster);
    // The second run must read from the offset metadata which changelogs have records.
    for round in 1..=2 {
        let app = KafkaStreams::builder("stores")
            .processing_guarantee(millstream::ProcessingGuarantee::AtLeastOnce)
            .commit_interval(Duration::from_millis(20));
        let app = app.record_cache_bytes(0).state_dir(dir.path());
        let app = start_app(app, &cluster, topology()).await;
        lines.send_all(&["word"; PARTITIONS as usize]);
        let start = Instant::now();
        let seen = || committed(&cluster, "counts").get("word").map_or(0, Vec::len);
        while seen() < round * PARTITIONS as usize {
            assert!(start.elapsed() < TIMEOUT && app.error().is_none(), "{:?}", app.error());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        close(app).await;
    }
    assert_eq!(committed(&cluster, "counts")["word"].iter().max(), Some(&2));
}
