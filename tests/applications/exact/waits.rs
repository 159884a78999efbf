//! The log and the web UI say what results wait for.
#![cfg(feature = "http")]

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use futures::future::join_all;
use millstream::{KafkaStreamsBuilder, prelude::*};
use serde_json::Value;
use tempfile::TempDir;

use crate::{
    http::{free_port, get, serve},
    support::{RawWriter, TIMEOUT, close, cluster_with_heartbeat, init_logging, log, running_app, until, write_timed},
};

const INPUT: &str = "later input";
const COMMIT: &str = "a commit";
const PARTITION: &str = "another partition";

struct Run {
    id: String,
    cluster: MemoryCluster,
    app: KafkaStreams,
    port: u16,
    _dir: TempDir,
}

impl Run {
    async fn start(
        name: &str,
        builder: StreamsBuilder,
        configure: fn(KafkaStreamsBuilder) -> KafkaStreamsBuilder,
    ) -> Self {
        init_logging();
        let cluster = cluster_with_heartbeat(50, &["in", "other", "out"], 2);
        let (port, dir) = (free_port(), tempfile::tempdir().unwrap());
        let id = format!("waits-{port}-{name}");
        let app = configure(KafkaStreams::builder(id.as_str()).state_dir(dir.path()));
        let app = running_app(app, &cluster, builder.build().unwrap()).await;
        serve(&app, port).await;
        Self {
            id,
            cluster,
            app,
            port,
            _dir: dir,
        }
    }

    /// Writes to both partitions of a topic.
    fn write(&self, topic: &str, timestamp: i64) {
        write_timed(
            &self.cluster,
            topic,
            (0..12).map(|n| (format!("secret {n}"), 1, timestamp)),
        );
    }

    fn open_transaction(&self, topic: &str) -> RawWriter {
        let mut writer = RawWriter::in_transaction(&self.cluster, topic, minutes(5));
        writer.send(1, Some(b"secret"), Some(&1_i64.to_be_bytes()), None);
        writer.flush();
        writer
    }

    /// Returns the waits of this instance. The names of its threads contain its ID.
    fn logged(&self) -> Vec<String> {
        log::captured()
            .lines()
            .filter(|line| line.contains(&self.id) && line.contains("results wait"))
            .map(str::to_owned)
            .collect()
    }

    async fn until_shown(&self, done: impl Fn(&[Value]) -> bool) {
        let start = Instant::now();
        loop {
            let overview: Value = serde_json::from_str(&get(self.port, "/page/overview", "").await.1).unwrap();
            let waits = overview["local"]["waits"].as_array().unwrap();
            if done(waits) {
                return;
            }
            assert!(start.elapsed() < TIMEOUT, "{}: {waits:?}", self.id);
            tokio::time::sleep(millis(100)).await;
        }
    }

    /// Waits until the page shows only this wait, and checks that one line of the log has it.
    async fn expect(&self, waits_for: &str, parts: &[&str]) {
        let has_parts = |text: &str| parts.iter().all(|part| text.contains(part)) && !text.contains("secret");
        let is_expected = |wait: &Value| wait["for"] == waits_for && has_parts(wait["text"].as_str().unwrap());
        self.until_shown(|waits| matches!(waits, [wait] if is_expected(wait)))
            .await;
        let start = format!("results wait for {waits_for}: ");
        let is_logged = |line: &&String| line.contains(" INFO ") && line.contains(&start) && has_parts(line);
        until(&self.id, || self.logged().iter().filter(is_logged).count() == 1).await;
    }
}

fn both_modes() -> [StreamsBuilder; 2] {
    [StreamsBuilder::like_kafka_streams(), StreamsBuilder::exact()]
}

fn final_counts(builder: &StreamsBuilder) {
    let keys = builder.stream::<String, i64>("in").group_by_key();
    let windows = keys.windowed_by(TimeWindows::of(minutes(1)).grace(seconds(0)));
    windows.emit(EmitStrategy::OnWindowClose).count().to_stream().to("out");
}

fn suppressed(builder: &StreamsBuilder) {
    let counts = builder.stream::<String, i64>("in").group_by_key().count();
    let limit = Suppressed::until_time_limit(minutes(1), BufferConfig::unbounded());
    counts.suppress(limit).to_stream().to("out");
}

fn left_join(builder: &StreamsBuilder) {
    let [left, right] = ["in", "other"].map(|topic| builder.stream::<String, i64>(topic));
    let windows = JoinWindows::of(minutes(1)).grace(seconds(0));
    left.left_join_stream(&right, |n, _| *n, windows).to("out");
}

fn grace_join(builder: &StreamsBuilder) {
    let rows = builder.table_with("other", Materialized::<String, i64>::named("rows").versioned(hours(1)));
    let input = builder.stream::<String, i64>("in");
    input
        .join_with(&rows, |_, n, row| n * row, Joined::new().grace(minutes(1)))
        .to("out");
}

fn timer(builder: &StreamsBuilder) {
    let input = builder.stream::<String, i64>("in");
    let overdue = input.process_keyed("overdue", |_: &mut i64, event, out| match event {
        KeyedEvent::Record(_) => {
            out.timer_in("timeout", minutes(1));
        }
        KeyedEvent::Timer(_) => out.emit(1_i64),
    });
    overdue.to("out");
}

fn now_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_millis()
        .try_into()
        .unwrap()
}

#[tokio::test]
async fn operators_wait_for_later_input() {
    let operators: [(fn(&StreamsBuilder), _); 5] = [
        (final_counts, "open windows of KSTREAM-AGGREGATE"),
        (suppressed, "suppressed updates of KTABLE-SUPPRESS"),
        (left_join, "unmatched join records of KSTREAM-"),
        (grace_join, "join grace period of KSTREAM-"),
        (timer, "timers of "),
    ];
    let cases = operators
        .into_iter()
        .flat_map(|operator| both_modes().map(|builder| (operator, builder)));
    join_all(cases.map(|((define, text), builder)| async move {
        define(&builder);
        let run = Run::start("time", builder, |app| app.commit_interval(millis(100))).await;
        run.write("in", 1_000);
        run.expect(INPUT, &[text, "unless you set EventTime::close_when_idle"])
            .await;
        run.until_shown(|waits| waits.iter().any(|wait| wait.to_string().contains("tasks 0_0, 0_1")))
            .await;
        close(run.app).await;
    }))
    .await;
}

#[tokio::test]
async fn held_results_wait_for_the_idle_delay() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::default().close_when_idle(seconds(1)));
    timer(&builder);
    let run = Run::start("idle", builder, |app| app.commit_interval(millis(100))).await;
    run.write("in", now_ms());
    run.expect(INPUT, &["wall clock minus EventTime::close_when_idle (1s)"])
        .await;
    close(run.app).await;
}

#[tokio::test]
async fn matched_records_and_emitted_windows_do_not_wait() {
    // The timers show that the sample was taken after the other operators could have been reported.
    join_all(
        [left_join, final_counts, suppressed]
            .into_iter()
            .enumerate()
            .map(|(n, define)| async move {
                let builder = StreamsBuilder::like_kafka_streams();
                define(&builder);
                timer(&builder);
                let run = Run::start("emitted", builder, |app| app.commit_interval(millis(100))).await;
                run.write("in", 1_000);
                run.app.until_caught_up(TIMEOUT).await.unwrap();
                match n {
                    0 => run.write("other", 1_000),
                    _ => run.app.finish(TIMEOUT).await.unwrap(),
                }
                run.expect(INPUT, &["timers of "]).await;
                close(run.app).await;
            }),
    )
    .await;
}

#[tokio::test]
async fn cached_updates_wait_for_a_commit() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<String, i64>("in")
        .group_by_key()
        .count()
        .to_stream()
        .to("out");
    let run = Run::start("cache", builder, |app| {
        app.processing_guarantee(ProcessingGuarantee::AtLeastOnce)
    })
    .await;
    run.write("in", 1_000);
    run.expect(COMMIT, &["record cache of KSTREAM-AGGREGATE", "commit_interval (30s)"])
        .await;
    run.app.until_caught_up(TIMEOUT).await.unwrap();
    run.until_shown(<[Value]>::is_empty).await;
    assert_eq!(run.logged().len(), 1);
    close(run.app).await;
}

#[tokio::test]
async fn output_waits_for_its_transaction() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, i64>("in").to("out");
    let run = Run::start("transaction", builder, |app| {
        let app = app.processing_guarantee(ProcessingGuarantee::ExactlyOnce);
        app.commit_interval(seconds(30)).transaction_timeout(minutes(5))
    })
    .await;
    run.write("in", 1_000);
    run.expect(COMMIT, &["output for in-", "open transaction", "commit_interval (30s)"])
        .await;
    close(run.app).await;
}

#[tokio::test]
async fn ordered_records_wait_for_an_idle_partition() {
    let builder = StreamsBuilder::exact();
    builder.event_time(EventTime::ordered().max_delay(seconds(25)));
    builder
        .stream::<String, i64>("in")
        .group_by(|_, n| *n)
        .count()
        .to_stream()
        .to("out");
    let run = Run::start("order", builder, |app| app).await;
    let mut writer = RawWriter::new(&run.cluster, "in");
    writer.send(0, Some(b"secret"), Some(&1_i64.to_be_bytes()), Some(1_000));
    writer.flush();
    run.expect(PARTITION, &["input of task 0_1", "EventTime::max_delay (25s)"])
        .await;
    close(run.app).await;
}

#[tokio::test]
async fn records_wait_for_max_task_idle() {
    let builder = StreamsBuilder::like_kafka_streams();
    left_join(&builder);
    let run = Run::start("empty", builder, |app| app.max_task_idle(minutes(1))).await;
    run.write("in", 1_000);
    run.expect(PARTITION, &["no new record in other-", "max_task_idle (60s)"])
        .await;
    close(run.app).await;
}

#[tokio::test]
async fn records_wait_for_an_upstream_transaction() {
    join_all(both_modes().map(|builder| async move {
        builder.stream::<String, i64>("in").to("out");
        let run = Run::start("upstream", builder, |app| app.read_committed(true)).await;
        let writer = run.open_transaction("in");
        run.expect(
            PARTITION,
            &["hides records in in-1 (task 0_1)", "transaction.timeout.ms"],
        )
        .await;
        writer.abort();
        run.until_shown(<[Value]>::is_empty).await;
        close(run.app).await;
    }))
    .await;
}

#[tokio::test]
async fn records_wait_for_a_versioned_global_table() {
    join_all([true, false].map(|is_ahead| async move {
        let builder = StreamsBuilder::like_kafka_streams();
        let limits = builder.versioned_global_table(Consumed::<String, i64>::topic("other"), seconds(2));
        let input = builder.stream::<String, i64>("in");
        input
            .join_global(&limits, |key, _| key.clone(), |n, limit| n + limit)
            .to("out");
        let run = Run::start("versions", builder, |app| app.read_committed(true)).await;
        if is_ahead {
            run.write("in", now_ms() + 50_000);
            run.expect(PARTITION, &["a record in in-", "Consumed::max_ahead"]).await;
        } else {
            let writer = run.open_transaction("other");
            run.expect(PARTITION, &["is incomplete for in-", "lead time"]).await;
            writer.abort();
        }
        close(run.app).await;
    }))
    .await;
}

#[tokio::test]
async fn busy_application_is_quiet_until_its_input_stops() {
    let builder = StreamsBuilder::like_kafka_streams();
    final_counts(&builder);
    let run = Run::start("busy", builder, |app| app).await;
    for time in 1..=40 {
        run.write("in", time);
        tokio::time::sleep(millis(100)).await;
        run.until_shown(<[Value]>::is_empty).await;
    }
    assert_eq!(run.logged(), Vec::<String>::new());
    run.expect(INPUT, &["open windows"]).await;
    close(run.app).await;
}
