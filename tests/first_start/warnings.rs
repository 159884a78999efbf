//! A likely mistake gets a warning, and gets it once.
use millstream::{
    connect::{ConnectError, Sink, SinkPartition, SinkRecord, SinkWriter},
    prelude::*,
    replay::{MemoryInput, MemoryOutput, Replay},
};

use super::{log, rerun_in_child_process, support};

fn lines_with(text: &str) -> Vec<String> {
    let log = log::captured();
    log.lines()
        .filter(|line| line.contains(text))
        .map(str::to_owned)
        .collect()
}

#[test]
fn an_output_key_that_several_keys_share_gets_a_warning() {
    if rerun_in_child_process("warnings::an_output_key_that_several_keys_share_gets_a_warning", 1) {
        return;
    }
    log::start_capture();
    let formats: [fn(&Windowed<i64>) -> i64; 3] = [|w| w.key + w.window.start, |w| w.key, |w| w.window.start];
    for (warnings, format) in formats.into_iter().enumerate() {
        let builder = StreamsBuilder::exact();
        let keys = builder.stream::<i64, i64>("in").group_by_key();
        let counts = keys.windowed_by(TimeWindows::of(minutes(1)).grace(seconds(0))).count();
        counts.to_stream().to_keyed_by("out", format);
        let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
        for (key, time) in [(1i64, 0), (1, 0), (2, 0), (2, 60_000)] {
            driver.pipe_at("in", key, 0i64, time).unwrap();
        }
        driver.close().unwrap();
        assert_eq!(lines_with("to_keyed_by").len(), warnings);
    }
}

#[test]
fn replay_logs_a_warning_of_many_tasks_once() {
    if rerun_in_child_process("warnings::replay_logs_a_warning_of_many_tasks_once", 1) {
        return;
    }
    log::start_capture();
    let builder = StreamsBuilder::like_kafka_streams();
    let keys = builder.stream::<i64, i64>("in").group_by_key();
    let counts = keys.windowed_by(TimeWindows::of(minutes(1))).count();
    counts.to_stream().map(|_, count| (0i64, count.unwrap())).to("out");
    // Each partition has a gap of ten days.
    let times = [1_700_000_000_000, 1_700_864_000_000];
    let rows = times.map(|time| (0..100i64).map(move |key| (key, 1i64, time)));
    let replay = Replay::new(&builder.build().unwrap()).partitions(6).threads(2);
    let replay = replay.input("in", MemoryInput::new(rows.into_iter().flatten()));
    replay.output("out", MemoryOutput::<i64, i64>::new()).run().unwrap();
    let warnings = lines_with("stream time jumped");
    assert!(warnings.len() == 1 && warnings[0].contains("count=6"), "{warnings:#?}");
}

struct OfflineTarget {
    keeps_last_value: bool,
}

#[async_trait]
impl Sink for OfflineTarget {
    fn describe(&self) -> String {
        "a target".into()
    }

    fn keeps_last_value(&self) -> bool {
        self.keeps_last_value
    }

    async fn check(&self) -> Result<(), ConnectError> {
        Ok(())
    }

    async fn open(&self, _: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        Err(ConnectError::unavailable("offline"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sink_that_keeps_the_last_value_of_a_changed_key_gets_a_warning() {
    let test = "warnings::sink_that_keeps_the_last_value_of_a_changed_key_gets_a_warning";
    if rerun_in_child_process(test, 1) {
        return;
    }
    log::start_capture();
    let (cluster, builder) = (MemoryCluster::new(), StreamsBuilder::like_kafka_streams());
    let topics = ["in", "same-key", "new-key", "queue", "repartitioned"];
    cluster.create_topics(&topics, 2).unwrap();
    builder.event_time(EventTime::ordered());
    let input = builder.stream::<i64, i64>("in");
    input.to("same-key");
    let rekeyed = input.select_key(|_, value| *value);
    rekeyed.to("new-key");
    rekeyed.to("queue");
    rekeyed.repartition().to("repartitioned");
    let dir = tempfile::tempdir().unwrap();
    let mut app = KafkaStreams::builder("sinks").state_dir(dir.path());
    for topic in &topics[1..] {
        let keeps_last_value = *topic != "queue";
        app = app.sink(*topic, OfflineTarget { keeps_last_value });
    }
    let app = app.start_on(cluster, builder.build().unwrap()).await.unwrap();
    app.close(CloseOptions::default()).await.unwrap();
    let warnings = lines_with("outdated value");
    assert!(warnings.len() == 1 && warnings[0].contains("new-key"), "{warnings:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_start_is_reported_once_with_one_remedy() {
    if rerun_in_child_process("warnings::failed_start_is_reported_once_with_one_remedy", 1) {
        return;
    }
    log::start_capture();
    let (dir, port) = (tempfile::tempdir().unwrap(), support::old_broker::start(false));
    let app = support::app(dir.path()).bootstrap_servers(format!("127.0.0.1:{port}"));
    let app = app.group_protocol(GroupProtocol::Streams).stream_threads(2);
    let error = format!("{:?}", app.start(support::word_count()).await.unwrap_err());
    let remedies = error.matches("GroupProtocol::Classic").count();
    assert_eq!((remedies, lines_with("ERROR millstream")), (1, Vec::new()), "{error}");
}

#[tokio::test]
async fn a_short_retention_beside_a_sorted_source_gets_a_warning() {
    if rerun_in_child_process("warnings::a_short_retention_beside_a_sorted_source_gets_a_warning", 1) {
        return;
    }
    log::start_capture();
    let (env, builder) = (
        support::site::TestEnv::new(&["in", "rows", "out"], 1),
        StreamsBuilder::exact(),
    );
    support::set_topic_config(&env.cluster, "in", "retention.ms", "60000");
    let rows = builder.table(Consumed::<i64, i64>::from("rows").sort_within(hours(1)));
    builder.stream::<i64, i64>("in").join(&rows, |_, row| *row).to("out");
    env.run(builder.build().unwrap()).await.unwrap();
    assert_eq!(lines_with("in: with retention.ms=60000").len(), 1);
}

#[derive(Clone)]
struct NamedTarget(&'static str);

#[async_trait]
impl Sink for NamedTarget {
    fn describe(&self) -> String {
        self.0.into()
    }

    fn keeps_last_value(&self) -> bool {
        true
    }

    async fn check(&self) -> Result<(), ConnectError> {
        Ok(())
    }

    async fn open(&self, _: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl SinkWriter for NamedTarget {
    async fn write(&mut self, _: &[SinkRecord]) -> Result<(), ConnectError> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sink_with_another_target_gets_a_warning() {
    if rerun_in_child_process("warnings::sink_with_another_target_gets_a_warning", 1) {
        return;
    }
    log::start_capture();
    let (cluster, dir) = (
        support::cluster_with_heartbeat(50, &["in"], 2),
        tempfile::tempdir().unwrap(),
    );
    for (target, warnings) in [("old table", 0), ("old table", 0), ("new table", 1)] {
        let records = (0..9).map(|n| (n.to_string(), n.to_string()));
        cluster.write("in", StringSerde, StringSerde, records).unwrap();
        let builder = StreamsBuilder::like_kafka_streams();
        builder.stream::<String, String>("in").for_each(|_, _| {});
        let app = support::app(dir.path())
            .commit_interval(millis(20))
            .sink("in", NamedTarget(target));
        support::run_app(app, &cluster, builder.build().unwrap()).await;
        assert_eq!(lines_with("the target has changed").len(), warnings);
    }
}

#[test]
fn lookup_that_misses_a_row_only_for_its_lead_time_gets_a_warning() {
    if rerun_in_child_process(
        "warnings::lookup_that_misses_a_row_only_for_its_lead_time_gets_a_warning",
        1,
    ) {
        return;
    }
    log::start_capture();
    let builder = StreamsBuilder::exact();
    let customers = builder.versioned_global_table::<String, i64>("customers", seconds(5));
    let orders = builder.stream::<String, i64>("orders");
    orders
        .join_global(&customers, |key, _| key.clone(), |order, _| *order)
        .to("out");
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    driver.pipe_at("customers", "ann".to_owned(), 1_i64, 10_000).unwrap();
    for (customer, time, warnings) in [("ann", 9_000, 0), ("bob", 11_000, 0), ("ann", 11_000, 1)] {
        driver.pipe_at("orders", customer.to_owned(), 1_i64, time).unwrap();
        assert_eq!(
            lines_with("still in its lead time").len(),
            warnings,
            "{customer} at {time}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn disorder_in_many_partitions_gets_one_warning_and_another_only_if_it_grows() {
    if rerun_in_child_process(
        "warnings::disorder_in_many_partitions_gets_one_warning_and_another_only_if_it_grows",
        1,
    ) {
        return;
    }
    log::start_capture();
    let (mut env, now) = (support::site::TestEnv::new(&["in", "out"], 6), support::site::now_ms());
    env.deadline += minutes(1);
    let write = |behind_ms: i64| env.write("in", (0..60).map(|key| (key.to_string(), 1, now - behind_ms)));
    [0, 3_457, 400].into_iter().for_each(write);
    let builder = StreamsBuilder::exact();
    support::site::unconfirmed_payments(&builder.stream::<String, i64>("in")).to("out");
    let app = env.start(env.app().stream_threads(2), builder.build().unwrap()).await;
    env.until("it warns", || !lines_with("sort_within").is_empty()).await;
    for behind_ms in [3_490, 12_000] {
        write(behind_ms);
        app.until_caught_up(env.time_left()).await.unwrap();
    }
    assert_eq!(lines_with("sort_within").len(), 1);
    env.close(app).await.unwrap();
    let lines = lines_with("sort_within");
    assert!(
        lines.len() == 2 && lines[0].contains(" WARN ") && lines[0].contains("millis(5300)"),
        "{lines:#?}"
    );
    assert!(
        lines[1].contains("seconds(18)") && lines[1].ends_with("count=180"),
        "{lines:#?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_says_once_why_broker_timestamps_do_not_shorten_the_wait() {
    if rerun_in_child_process(
        "warnings::the_log_says_once_why_broker_timestamps_do_not_shorten_the_wait",
        1,
    ) {
        return;
    }
    log::start_capture();
    let env = support::site::TestEnv::new(&["in", "out"], 2);
    for (name, value) in [
        ("message.timestamp.type", "LogAppendTime"),
        ("compression.type", "gzip"),
    ] {
        support::set_topic_config(&env.cluster, "in", name, value);
    }
    let builder = StreamsBuilder::exact();
    builder
        .stream::<String, i64>("in")
        .select_key(|_, n| n.to_string())
        .to("out");
    let app = env.start(env.app(), builder.build().unwrap()).await;
    for n in 1..=2 {
        env.write("in", [("ann", 1, 0)]);
        env.until("the result arrives", || env.read("out").len() == n).await;
    }
    env.close(app).await.unwrap();
    let lines = lines_with("max_delay is");
    assert!(
        lines.len() == 1 && lines[0].contains("1s") && lines[0].contains("compression.type=producer"),
        "{lines:#?}"
    );
}
