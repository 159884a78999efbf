//! When the producer or the broker rejects an output record, either the production exception handler skips the record,
//! or the error names the input record that caused it.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use crate::support::{PARTITIONS, RawWriter, records_in, skip_rejected, start_app, until};
use millstream::{
    CloseOptions, Error, KafkaStreams, ProcessingGuarantee,
    client::ClusterExt,
    cluster::{Isolation, memory::MemoryCluster},
    dsl::prelude::*,
    internal::memory::hide_settings,
};

/// The component that rejects the large document.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RejectedBy {
    /// The document has 2 MiB.
    Client,
    /// The topic's limit is 1,000 bytes, and the document shares a batch with others.
    Brokers,
}

/// Processes five orders, of which the third becomes a large document. Returns the number of documents written and the
/// error.
async fn print_documents(by: RejectedBy, guarantee: ProcessingGuarantee, handlers: Handlers) -> (usize, Option<Error>) {
    let cluster = MemoryCluster::new();
    cluster.create_topic("orders", 1, &[]).unwrap();
    let limit = [("max.message.bytes", "1000")];
    let (config, large) = match by {
        RejectedBy::Client => (&[][..], 2 << 20),
        RejectedBy::Brokers => (&limit[..], 2_000),
    };
    cluster.create_topic("documents", PARTITIONS, config).unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<Option<String>, String>("orders")
        .map_values(move |pages| "x".repeat(if pages == "9" { large } else { 100 }))
        .to("documents");
    let dir = tempfile::tempdir().unwrap();
    let starting = KafkaStreams::builder("documents")
        .processing_guarantee(guarantee)
        .commit_interval(Duration::from_millis(50))
        .handlers(handlers)
        .state_dir(dir.path());
    let app = start_app(starting, &cluster, builder.build().unwrap()).await;
    // Write the input only after start-up. An earlier rejection could make `start` fail and return no instance.
    let mut orders = RawWriter::new(&cluster, "orders");
    for pages in [b"1", b"2", b"9", b"1", b"2"] {
        orders.send(0, None, Some(pages), None);
    }
    orders.flush();
    let written = || records_in(&cluster, "documents", Isolation::ReadCommitted);
    let has_ended = || written() >= 4 || app.state().is_final();
    until("the documents are written or the instance stops", has_ended).await;
    let error = app.error();
    app.close(CloseOptions::default()).await.ok();
    (written(), error)
}

const GUARANTEES: [ProcessingGuarantee; 2] = [ProcessingGuarantee::AtLeastOnce, ProcessingGuarantee::ExactlyOnce];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_rejected_by_the_client_can_be_skipped() {
    for guarantee in GUARANTEES {
        let (written, error) = print_documents(RejectedBy::Client, guarantee, skip_rejected(None)).await;
        let error = error.map(|e| e.to_string());
        assert_eq!((written, error), (4, None), "{guarantee:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_rejected_by_the_broker_can_be_skipped_without_its_batch() {
    for guarantee in GUARANTEES {
        let (written, error) = print_documents(RejectedBy::Brokers, guarantee, skip_rejected(None)).await;
        assert_eq!(error.map(|e| e.to_string()), None, "{guarantee:?}");
        // Under at-least-once, records written before the rejection may be duplicated.
        let allows_duplicates = guarantee == ProcessingGuarantee::AtLeastOnce;
        assert!(
            written == 4 || allows_duplicates && written > 4,
            "{written} documents, {guarantee:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejection_error_names_the_input_record() {
    for by in [RejectedBy::Client, RejectedBy::Brokers] {
        for guarantee in GUARANTEES {
            let (_, error) = print_documents(by, guarantee, Handlers::default()).await;
            let error = error.unwrap();
            let input_record = (error.context().topic.as_deref(), error.context().offset);
            assert_eq!(input_record, (Some("orders"), Some(2)), "{error}");
        }
    }
}

/// Writes the updates of a table of `rows` to a compacted topic, which rejects the row "bad" because it loses its key.
/// An unrelated task, which has nothing to restore after an abort, commits all the time. Returns the instance's error.
async fn run_beside_other_commits(
    guarantee: ProcessingGuarantee,
    is_readable: bool,
    value: fn() -> String,
) -> Option<Error> {
    let cluster = MemoryCluster::new();
    for topic in ["rows", "ticks", "tocks"] {
        cluster.create_topic(topic, 1, &[]).unwrap();
    }
    cluster
        .create_topic("out", 1, &[("cleanup.policy", "compact")])
        .unwrap();
    hide_settings(&cluster, "out", !is_readable);
    let builder = StreamsBuilder::like_kafka_streams();
    let rows = builder.stream::<String, String>("rows");
    let rows = rows.to_table_with(Materialized::named("rows").in_memory()).to_stream();
    rows.map(move |key, _| ((key != "bad").then(|| key.clone()), value()))
        .to("out");
    builder.stream::<Option<String>, String>("ticks").to("tocks");
    let dir = tempfile::tempdir().unwrap();
    let starting = KafkaStreams::builder("rows")
        .processing_guarantee(guarantee)
        .commit_interval(Duration::from_millis(1))
        .handlers(skip_rejected(None))
        .state_dir(dir.path());
    let app = start_app(starting, &cluster, builder.build().unwrap()).await;
    let (mut rows, mut ticks) = (RawWriter::new(&cluster, "rows"), RawWriter::new(&cluster, "ticks"));
    for key in 0..20_000 {
        rows.send(0, Some(key.to_string().as_bytes()), Some(b"v"), None);
    }
    rows.flush();
    app.until_caught_up(Duration::from_secs(60)).await.unwrap();
    for key in ["bad", "last"] {
        rows.send(0, Some(key.as_bytes()), Some(b"v"), None);
    }
    rows.flush();
    until("the last row is written or the instance stops", || {
        ticks.send(0, None, Some(b"tick"), None);
        ticks.flush();
        records_in(&cluster, "out", Isolation::ReadCommitted) > 20_000 || app.state().is_final()
    })
    .await;
    let error = app.error();
    app.close(CloseOptions::default()).await.ok();
    error
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejection_is_remembered_across_the_commits_of_other_tasks() {
    for guarantee in GUARANTEES {
        let error = run_beside_other_commits(guarantee, false, String::new).await;
        assert_eq!(error.map(|e| e.to_string()), None, "{guarantee:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_record_that_differs_on_each_attempt_is_skipped() {
    static ATTEMPTS: AtomicU32 = AtomicU32::new(0);
    let attempt = || ATTEMPTS.fetch_add(1, Ordering::Relaxed).to_string();
    for is_readable in [true, false] {
        let error = run_beside_other_commits(ProcessingGuarantee::ExactlyOnce, is_readable, attempt).await;
        assert_eq!(error.map(|e| e.to_string()), None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_number_of_rejected_records_can_be_skipped() {
    for guarantee in GUARANTEES {
        let cluster = MemoryCluster::new();
        cluster.create_topic("in", 1, &[]).unwrap();
        cluster
            .create_topic("out", 8, &[("cleanup.policy", "compact")])
            .unwrap();
        let builder = StreamsBuilder::like_kafka_streams();
        builder.stream::<Option<String>, String>("in").to("out");
        let dir = tempfile::tempdir().unwrap();
        let starting = KafkaStreams::builder("copy")
            .processing_guarantee(guarantee)
            .handlers(skip_rejected(None))
            .state_dir(dir.path());
        let app = start_app(starting, &cluster, builder.build().unwrap()).await;
        let (mut input, mut expected) = (RawWriter::new(&cluster, "in"), BTreeSet::new());
        for n in 0..100 {
            let text = n.to_string();
            input.send(0, None, Some(text.as_bytes()), None);
            input.send(0, Some(text.as_bytes()), Some(b"valid"), None);
            expected.insert(text);
        }
        input.flush();
        app.until_caught_up(Duration::from_secs(120)).await.unwrap();
        app.close(CloseOptions::default()).await.unwrap();
        let written = cluster.read("out", StringSerde, StringSerde).unwrap();
        assert!(written.len() == expected.len() || guarantee == ProcessingGuarantee::AtLeastOnce);
        assert_eq!(BTreeSet::from_iter(written.into_iter().map(|(key, _)| key)), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_update_is_skipped_although_the_cache_flushes_another_one_on_each_attempt() {
    let cluster = MemoryCluster::new();
    cluster.create_topic("in", 1, &[]).unwrap();
    cluster
        .create_topic("out", 1, &[("cleanup.policy", "compact")])
        .unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    let counts = builder
        .stream::<String, String>("in")
        .group_by_key()
        .count()
        .to_stream();
    // The first results for "bad" each write more input, so that the retry has counted further when it commits.
    let (input, added) = (cluster.clone(), AtomicU32::new(0));
    let without_bad_key = move |key: &String, count: &Option<i64>| {
        if key == "bad" && added.fetch_add(1, Ordering::Relaxed) < 10 {
            input
                .write("in", StringSerde, StringSerde, [("bad", "v"), ("good", "v")])
                .unwrap();
        }
        ((key != "bad").then(|| key.clone()), count.unwrap_or(0))
    };
    counts.map(without_bad_key).to("out");
    let dir = tempfile::tempdir().unwrap();
    let starting = KafkaStreams::builder("counts")
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .handlers(skip_rejected(None))
        .state_dir(dir.path());
    let app = start_app(starting, &cluster, builder.build().unwrap()).await;
    cluster.write("in", StringSerde, StringSerde, [("bad", "v")]).unwrap();
    let last = || cluster.read("out", StringSerde, I64Serde).unwrap().pop();
    let expected = Some(("good".to_owned(), 10));
    until("all are counted or the instance stops", || {
        last() == expected || app.state().is_final()
    })
    .await;
    assert_eq!(app.error().map(|e| e.to_string()), None);
    app.close(CloseOptions::default()).await.unwrap();
}

#[tokio::test]
async fn a_full_row_of_unmatched_records_is_explained() {
    let env = crate::support::site::TestEnv::new(&["in", "other", "out"], 1);
    let builder = StreamsBuilder::like_kafka_streams();
    let (left, right) = (
        builder.stream::<String, String>("in"),
        builder.stream::<String, i64>("other"),
    );
    left.left_join_stream(&right, |_, _| 1_i64, JoinWindows::of(hours(1)))
        .to("out");
    let mut writer = env
        .cluster
        .writer::<String, String>("in", StringSerde, StringSerde)
        .unwrap();
    for _ in 0..6 {
        writer.send_at("ann".to_owned(), "x".repeat(200_000), 1_000).unwrap();
    }
    writer.flush().unwrap();
    let error = env.run(builder.build().unwrap()).await.unwrap_err().to_string();
    assert!(
        error.contains("6 unmatched records with one key and timestamp"),
        "{error}"
    );
}
