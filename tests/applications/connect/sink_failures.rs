//! A sink that fails, or whose target loses writes, while the application keeps running.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use millstream::dsl::engine;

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

#[tokio::test(flavor = "multi_thread")]
async fn lost_offset_is_reported_without_a_write_and_a_table_is_filled_again() {
    for (is_exact, keeps_last_value, rewritten) in [(true, true, 50), (true, false, 0), (false, true, 0)] {
        let builder = if is_exact {
            StreamsBuilder::exact()
        } else {
            StreamsBuilder::like_kafka_streams()
        };
        builder.stream::<String, String>("in").to("out");
        let (env, target) = (TestEnv::new(), Target::with_offsets());
        target.lock().keeps_last_value = keeps_last_value;
        env.write(0..50);
        env.run(env.app("a").sink("out", target.clone())).await;
        target.lock().values.clear();
        target.lock().offsets.as_mut().unwrap().clear();
        let app = start_app(
            env.app("a").sink("out", target.clone()),
            &env.cluster,
            builder.build().unwrap(),
        )
        .await;
        until("the loss is reported", || {
            app.metrics_handle()
                .report()
                .connectors
                .iter()
                .any(|part| part.errors > 0)
        })
        .await;
        until("the records are written", || target.numbers().len() >= rewritten).await;
        close(app).await;
        assert_eq!(target.numbers(), up_to(rewritten));
    }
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
