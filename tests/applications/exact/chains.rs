//! `Consumed::written_by`: the reader of another application's output sees it in time order, or waits.

use std::ops::Range;

use millstream::{prelude::*, versions::Promotion};
use tempfile::{TempDir, tempdir};

use crate::support::{TIMEOUT, caught_up_app, close, cluster_with, delete_topic, running_app, until, write_timed};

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
        ("scorer", StreamsBuilder::new),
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
    assert!(error(StreamsBuilder::new(), |source| source).contains("written_by requires"));
    assert!(error(StreamsBuilder::exact(), |source| source.sort_within(seconds(1))).contains("move sort_within"));
    assert!(error(StreamsBuilder::exact(), |source| source.event_time(|time| *time)).contains("remove the extractor"));
}
