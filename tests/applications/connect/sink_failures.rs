//! A sink that fails, or whose target loses writes, while the application keeps running.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use millstream::{cluster::Cluster, dsl::engine};

use super::*;

async fn until_paused(app: &KafkaStreams, text: &str) {
    until(text, || {
        app.metrics_handle().report().connectors.iter().any(|part| {
            let error = part.last_error.as_deref().unwrap_or_default();
            part.state == "retrying" && part.errors > 1 && error.contains("paused") && error.contains(text)
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_sink_pauses_only_itself_and_continues_after_a_correction() {
    for builder in [StreamsBuilder::exact(), StreamsBuilder::like_kafka_streams()] {
        let (env, failing, healthy) = (TestEnv::new(), Target::default(), Target::default());
        builder.stream::<String, String>("in").to("out");
        let sink = SinkOptions::new(failing.clone()).named("failing");
        let sink = if builder.is_exact() {
            sink
        } else {
            sink.pause_on_failure(true)
        };
        let handlers = Handlers {
            dead_letter_topic: Some("dead".into()),
            ..Handlers::default()
        };
        let app = env
            .app("a")
            .handlers(handlers)
            .sink("out", sink)
            .sink("out", SinkOptions::new(healthy.clone()).pause_on_failure(true));
        let app = start_app(app, &env.cluster, builder.build().unwrap()).await;
        failing.lock().error = Some(ConnectError::fatal("no such table"));
        env.write(0..20);
        until_paused(&app, "no such table").await;
        env.write(20..40);
        until("the other sink continues", || healthy.numbers() == up_to(40)).await;
        failing.lock().error = None;
        app.until_caught_up(TIMEOUT).await.unwrap();
        assert_eq!(failing.numbers(), up_to(40));

        env.write(["bad"]);
        until_paused(&app, "not a number").await;
        env.write([40]);
        until("the topology continues", || env.records("out").len() == 42).await;
        close(app).await;
        assert_eq!((failing.numbers(), env.records("dead").len()), (up_to(40), 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_sink_writes_again_what_its_target_has_lost() {
    let (env, target) = (TestEnv::new(), Target::with_offsets());
    let app = env.start(env.app("a").sink("out", target.clone())).await;
    env.write(0..50);
    app.until_caught_up(TIMEOUT).await.unwrap();
    let offsets = target.lock().offsets.clone();
    env.write(50..100);
    app.until_caught_up(TIMEOUT).await.unwrap();
    target.lock().values.truncate(50);
    target.lock().offsets = offsets;
    until("the records are written again", || target.numbers() == up_to(100)).await;
}

/// Publishes 50 records, and returns an empty target of the same kind at `address`.
async fn replace_target(env: &TestEnv, stores_offsets: bool, address: &'static str) -> Target {
    let target = || {
        if stores_offsets {
            Target::with_offsets()
        } else {
            Target::default()
        }
    };
    env.write(0..50);
    env.run(env.app("a").sink("out", target())).await;
    let empty = target();
    empty.lock().address = address;
    empty
}

/// Whether the target stores offsets, and the address of its replacement.
const REPLACEMENTS: [(bool, &str); 3] = [(true, " elsewhere"), (false, " elsewhere"), (true, "")];

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_table_is_filled_again_once() {
    for (stores_offsets, address) in REPLACEMENTS {
        let env = TestEnv::new();
        let target = replace_target(&env, stores_offsets, address).await;
        target.lock().keeps_last_value = true;
        for n in 50..52 {
            env.write([n]);
            env.run(env.app("a").sink("out", target.clone())).await;
            assert_eq!(target.numbers(), up_to(n + 1));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_has_not_caught_up_before_it_has_filled_a_replaced_table() {
    for (stores_offsets, address) in REPLACEMENTS {
        let env = TestEnv::new();
        let target = replace_target(&env, stores_offsets, address).await;
        target.lock().keeps_last_value = true;
        env.run(env.app("a").sink("out", target.clone())).await;
        assert_eq!(target.numbers(), up_to(50));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_pauses_at_any_other_replaced_target_until_the_gap_is_accepted() {
    for (stores_offsets, address) in REPLACEMENTS {
        let env = TestEnv::new();
        let target = replace_target(&env, stores_offsets, address).await;
        let app = || {
            env.app("a")
                .sink("out", SinkOptions::new(target.clone()).pause_on_failure(true))
        };
        env.write([50]);
        let first = env.start(app()).await;
        until_paused(&first, "lacks").await;
        close(first).await;
        let second = env.start(app()).await;
        until_paused(&second, "--to-current").await;
        assert_eq!(target.numbers(), up_to(0));
        // Kafka's tool commits offsets without metadata.
        let mut offsets = env.cluster.committed_offsets("app-sink-out");
        offsets
            .iter_mut()
            .for_each(|offset| offset.metadata = Default::default());
        support::commit_offsets(&env.cluster, "app-sink-out", &offsets);
        second.until_caught_up(TIMEOUT).await.unwrap();
        close(second).await;
        assert_eq!(target.numbers(), [50]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_table_is_not_filled_in_part_until_that_is_accepted() {
    for (stores_offsets, address) in REPLACEMENTS {
        let env = TestEnv::new();
        let target = replace_target(&env, stores_offsets, address).await;
        target.lock().keeps_last_value = true;
        let mut offsets = env.cluster.committed_offsets("app-sink-out");
        let ends = Vec::from_iter(offsets.iter().map(|offset| (offset.partition.clone(), offset.offset)));
        let mut admin = env.cluster.admin("test").unwrap();
        admin.delete_records(&ends, TIMEOUT).unwrap();
        env.write([50]);
        let sink = SinkOptions::new(target.clone()).pause_on_failure(true);
        let app = env.start(env.app("a").sink("out", sink)).await;
        until_paused(&app, "cannot be filled again").await;
        assert_eq!(target.numbers(), up_to(0));
        offsets
            .iter_mut()
            .for_each(|offset| offset.metadata = Default::default());
        support::commit_offsets(&env.cluster, "app-sink-out", &offsets);
        app.until_caught_up(TIMEOUT).await.unwrap();
        close(app).await;
        assert_eq!(target.numbers(), [50]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_table_is_filled_once_although_its_server_has_the_offset() {
    let (env, target) = (TestEnv::new(), Target::with_offsets());
    target.lock().keeps_last_value = true;
    for (n, address) in ["", " elsewhere", " elsewhere"].into_iter().enumerate() {
        target.lock().address = address;
        env.write([n]);
        env.run(env.app("a").sink("out", target.clone())).await;
    }
    assert_eq!(target.numbers(), [0, 0, 1, 2]);
}

struct CountAndFail(AtomicUsize);

impl engine::ProductionHandler for CountAndFail {
    fn on_production_error(&self, _: &engine::ErrorContext<'_>, _: &engine::ProcessError) -> engine::Response {
        self.0.fetch_add(1, Relaxed);
        engine::Response::Fail
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_sink_does_not_call_the_handler_on_every_retry() {
    let (env, calls) = (TestEnv::new(), Arc::new(CountAndFail(AtomicUsize::new(0))));
    let handlers = Handlers {
        production: calls.clone(),
        ..Handlers::default()
    };
    let sink = SinkOptions::new(Target::default()).pause_on_failure(true);
    let app = env.start(env.app("a").handlers(handlers).sink("out", sink)).await;
    env.write(["bad"]);
    until_paused(&app, "not a number").await;
    assert_eq!(calls.0.load(Relaxed), 1);
}
