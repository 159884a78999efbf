//! `Consumed::written_by`: the reader of another application's output sees it in time order, or waits.

use std::ops::Range;

use millstream::{prelude::*, versions::Promotion};
use tempfile::{TempDir, tempdir};

use crate::support::{
    TIMEOUT, caught_up_app, close, cluster_with, delete_topic, running_app, set_topic_config, until, write_timed,
};

struct Chain {
    cluster: MemoryCluster,
    dir: TempDir,
}

impl Chain {
    fn new() -> Self {
        Self {
            cluster: cluster_with(&["payments", "scores", "ranks"], 4),
            dir: tempdir().unwrap(),
        }
    }

    fn app(&self, id: &str) -> KafkaStreamsBuilder {
        KafkaStreams::builder(id).state_dir(self.dir.path().join(id))
    }

    /// It has no lane, and reorders the payments by giving them other partitions.
    async fn start_scorer(&self, app: KafkaStreamsBuilder, builder: StreamsBuilder) -> KafkaStreams {
        let one_partition = |_: &str, _: &String, _: &i64, _: i32| Some(vec![0]);
        builder
            .stream::<String, i64>("payments")
            .to(Produced::topic("scores").partitioner(one_partition));
        caught_up_app(app, &self.cluster, builder.build().unwrap()).await
    }

    /// It gives all scores one key, so that the output shows their order.
    async fn start_reader(&self, scorer: &str) -> KafkaStreams {
        let builder = StreamsBuilder::exact();
        let scores = builder.stream(Consumed::<String, i64>::from("scores").written_by(scorer));
        scores.select_key(|_, _| String::new()).to("ranks");
        running_app(self.app("reader"), &self.cluster, builder.build().unwrap()).await
    }

    fn pay(&self, payments: Range<i64>) {
        write_timed(
            &self.cluster,
            "payments",
            payments.map(|n| (format!("card-{}", n % 17), n, 1_000 + n)),
        );
    }

    fn read(&self, topic: &str) -> Vec<i64> {
        let records = self.cluster.read::<String, i64>(topic, StringSerde, I64Serde).unwrap();
        records.into_iter().map(|(_, n)| n).collect()
    }

    async fn assert_sorted(&self, count: i64) {
        until("all payments have a rank", || self.read("ranks").len() as i64 >= count).await;
        assert!(
            self.read("ranks").into_iter().eq(0..count),
            "the ranks are out of order"
        );
    }
}

async fn until_waiting_for(reader: &KafkaStreams, application: &str) {
    let blocked_tasks = || {
        reader
            .metrics_handle()
            .report()
            .tasks
            .into_iter()
            .filter_map(|task| task.holdup)
    };
    let is_named =
        || blocked_tasks().any(|task| task.application.as_deref() == Some(application) && task.lasting > seconds(2));
    until("the reader names the application", is_named).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_is_read_in_time_order_once_its_writer_reports() {
    let chain = Chain::new();
    chain.pay(0..20_000);
    close(chain.start_scorer(chain.app("scorer"), StreamsBuilder::exact()).await).await;
    assert!(!chain.read("scores").is_sorted());
    let reader = chain.start_reader("scorer").await;
    until_waiting_for(&reader, "scorer").await;
    assert_eq!(chain.read("ranks"), [0; 0]);
    let _scorer = chain.start_scorer(chain.app("scorer"), StreamsBuilder::exact()).await;
    chain.assert_sorted(20_000).await;
    delete_topic(&chain.cluster, "scorer-millstream-progress");
    chain.pay(20_000..20_100);
    chain.assert_sorted(20_100).await;
    assert_eq!(reader.metrics().records_out_of_order, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_waits_for_an_application_that_is_misspelt_or_not_exact() {
    for (named, builder) in [
        ("scorrer", StreamsBuilder::exact as fn() -> _),
        ("scorer", StreamsBuilder::like_kafka_streams),
    ] {
        let chain = Chain::new();
        chain.pay(0..100);
        let reader = chain.start_reader(named).await;
        let _scorer = chain.start_scorer(chain.app("scorer"), builder()).await;
        until_waiting_for(&reader, named).await;
        assert_eq!(chain.read("ranks"), [0; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_follows_a_promotion() {
    let chain = Chain::new();
    let first = chain.app("v1").journal(days(35));
    let first = chain.start_scorer(first, StreamsBuilder::exact()).await;
    let reader = chain.start_reader("v1").await;
    chain.pay(0..500);
    chain.assert_sorted(500).await;
    let second = chain.app("v2").journal(days(35)).follow("v1");
    let _second = chain.start_scorer(second, StreamsBuilder::exact()).await;
    let cluster = chain.cluster.clone();
    let promoted = tokio::task::spawn_blocking(move || Promotion::of("v2").timeout(TIMEOUT).run(&cluster));
    promoted.await.unwrap().unwrap();
    chain.pay(500..1_000);
    chain.assert_sorted(1_000).await;
    close(first).await;
    close(reader).await;
    delete_topic(&chain.cluster, "v1-millstream-progress");
    chain.pay(1_000..1_500);
    let _reader = chain.start_reader("v1").await;
    chain.assert_sorted(1_500).await;
}

#[test]
fn options_that_contradict_it_are_rejected() {
    let error = |builder: StreamsBuilder, change: fn(Consumed<String, i64>) -> Consumed<String, i64>| {
        builder
            .stream(change(Consumed::from("scores").written_by("scorer")))
            .to("ranks");
        builder.build().unwrap_err().to_string()
    };
    assert!(error(StreamsBuilder::like_kafka_streams(), |source| source).contains("written_by requires"));
    assert!(error(StreamsBuilder::exact(), |source| source.sort_within(seconds(1))).contains("move sort_within"));
    assert!(error(StreamsBuilder::exact(), |source| source.event_time(|time| *time)).contains("remove the extractor"));
}

/// Starts an application that copies `payments` to `scores`, and `logs` to `archive`.
async fn start_copier(chain: &Chain) -> KafkaStreams {
    let builder = StreamsBuilder::exact();
    builder.stream::<String, i64>("payments").to("scores");
    builder.stream::<String, i64>("logs").to("archive");
    running_app(chain.app("scorer"), &chain.cluster, builder.build().unwrap()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unrelated_copy_does_not_advance_the_time_of_an_output() {
    let chain = Chain::new();
    chain.cluster.create_topics(&["logs", "archive"], 1).unwrap();
    write_timed(&chain.cluster, "logs", [("line", 0, 3_600_000)]);
    let (reader, _scorer) = (chain.start_reader("scorer").await, start_copier(&chain).await);
    chain.pay(0..100);
    chain.assert_sorted(100).await;
    tokio::time::sleep(seconds(3)).await;
    chain.pay(100..200);
    chain.assert_sorted(200).await;
    assert_eq!(reader.metrics().records_out_of_order, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_needs_every_update_waits_for_a_table_that_skips_some() {
    let chain = Chain::new();
    let start_scorer = async |skips: bool| {
        let builder = StreamsBuilder::exact();
        let latest = builder
            .stream::<String, i64>("payments")
            .group_by_key()
            .reduce(|_, n| *n);
        let updates = latest.to_stream();
        if skips { updates } else { updates.filter(|_, _| true) }.to("scores");
        caught_up_app(chain.app("scorer"), &chain.cluster, builder.build().unwrap()).await
    };
    chain.pay(0..10);
    let (reader, scorer) = (chain.start_reader("scorer").await, start_scorer(true).await);
    until_waiting_for(&reader, "scorer").await;
    tokio::time::sleep(seconds(2)).await;
    assert_eq!(chain.read("ranks"), [0; 0]);
    close(scorer).await;
    let _scorer = start_scorer(false).await;
    chain.pay(10..500);
    chain.assert_sorted(500).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_brokers_timestamps_stop_a_reader() {
    let chain = Chain::new();
    set_topic_config(&chain.cluster, "scores", "message.timestamp.type", "LogAppendTime");
    let reader = chain.start_reader("scorer").await;
    write_timed(&chain.cluster, "scores", [("card", 1, 1_000)]);
    until("the reader has stopped", || reader.error().is_some()).await;
    let error = reader.error().unwrap().to_string();
    assert!(error.contains("message.timestamp.type=CreateTime"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_awaits_the_partitions_that_its_topic_gains() {
    let chain = Chain::new();
    chain.cluster.create_topics(&["logs", "archive"], 1).unwrap();
    let start_reader = async || {
        let builder = StreamsBuilder::exact();
        let scores = builder.stream(Consumed::<String, i64>::from("scores").written_by("scorer"));
        let all = scores.select_key(|_, _| String::new());
        all.repartition_with(Repartitioned::named("all").partitions(1))
            .to("ranks");
        running_app(chain.app("reader"), &chain.cluster, builder.build().unwrap()).await
    };
    let (reader, scorer) = (start_reader().await, start_copier(&chain).await);
    chain.pay(0..100);
    chain.assert_sorted(100).await;
    close(scorer).await;
    chain.cluster.add_partitions("scores", 8).unwrap();
    chain.pay(100..200);
    let _scorer = start_copier(&chain).await;
    until("the scores are written", || chain.read("scores").len() == 200).await;
    tokio::time::sleep(seconds(2)).await;
    drop(reader.close(CloseOptions::default()).await);
    let _reader = start_reader().await;
    chain.assert_sorted(200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_stay_in_the_topic_while_their_application_reports_nothing() {
    let chain = Chain::new();
    write_timed(&chain.cluster, "scores", (0..50_000).map(|n| ("card", n, 1_000 + n)));
    let reader = chain.start_reader("scorer").await;
    until_waiting_for(&reader, "scorer").await;
    assert_holds_few(&reader);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_stay_in_the_topic_while_another_source_stalls() {
    let (chain, builder) = (Chain::new(), StreamsBuilder::exact());
    chain.cluster.create_topics(&["logs", "archive"], 4).unwrap();
    let [scores, logs] = [("scores", "scorer"), ("logs", "absent")]
        .map(|(topic, writer)| builder.stream(Consumed::<String, i64>::from(topic).written_by(writer)));
    scores.merge(&logs).to("ranks");
    let reader = running_app(chain.app("reader"), &chain.cluster, builder.build().unwrap()).await;
    // A merge needs each record in the partition of its key.
    let scorer = start_copier(&chain).await;
    chain.pay(0..10);
    until_waiting_for(&reader, "absent").await;
    write_timed(&chain.cluster, "payments", (10..30_000).map(|n| ("card", n, 1_000 + n)));
    scorer.until_caught_up(TIMEOUT).await.unwrap();
    tokio::time::sleep(seconds(3)).await;
    assert_holds_few(&reader);
}

#[track_caller]
fn assert_holds_few(reader: &KafkaStreams) {
    let tasks = reader.metrics_handle().report().tasks;
    let held: u64 = tasks
        .iter()
        .filter_map(|task| Some(task.holdup.as_ref()?.records))
        .sum();
    assert!((1_000..10_000).contains(&held), "{held} records are held");
}

#[tokio::test(flavor = "multi_thread")]
async fn skipped_updates_are_known_beyond_a_copy_and_finish_does_not_release_them() {
    let chain = Chain::new();
    chain.cluster.create_topics(&["latest"], 4).unwrap();
    let [first, second] = [(); 2].map(|()| StreamsBuilder::exact());
    let payments = first.stream::<String, i64>("payments").group_by_key();
    payments.reduce(|_, n| *n).to_stream().to("latest");
    let latest = second.stream(Consumed::<String, i64>::from("latest").written_by("first"));
    latest.to("scores");
    chain.pay(0..10);
    let _first = running_app(chain.app("first"), &chain.cluster, first.build().unwrap()).await;
    let _second = running_app(chain.app("scorer"), &chain.cluster, second.build().unwrap()).await;
    let reader = chain.start_reader("scorer").await;
    until("the copy is complete", || chain.read("scores").len() == 10).await;
    until_waiting_for(&reader, "scorer").await;
    assert!(reader.finish(seconds(3)).await.is_err());
    assert_eq!(chain.read("ranks"), [0; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn results_that_a_shorter_grace_period_releases_are_not_late() {
    let chain = Chain::new();
    let start_scorer = async |grace| {
        let builder = StreamsBuilder::exact();
        let payments = builder.stream::<String, i64>("payments").group_by_key();
        let windows = payments.windowed_by(TimeWindows::of(millis(1)).grace(grace));
        let last = windows.emit(EmitStrategy::OnWindowClose).reduce(|_, n| *n).to_stream();
        last.select_key(|window, _| window.key.clone()).to("scores");
        caught_up_app(chain.app("scorer"), &chain.cluster, builder.build().unwrap()).await
    };
    chain.pay(0..3_000);
    let (reader, scorer) = (chain.start_reader("scorer").await, start_scorer(seconds(2)).await);
    until("the first ranks", || chain.read("ranks").len() > 900).await;
    close(scorer).await;
    let _scorer = start_scorer(seconds(0)).await;
    until("the held results", || chain.read("scores").len() > 2_900).await;
    chain.pay(1_000_000..1_000_001);
    chain.assert_sorted(3_000).await;
    assert_eq!(reader.metrics().records_out_of_order, 0);
}
