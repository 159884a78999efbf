//! Tests what an application writes during a warm start, and when it becomes ready. The *cut-over* is the event time at
//! which the source topic takes over from the loaded history.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use millstream::{cluster::Isolation, testing::TopologyTestDriver};

use super::{support::until, *};

#[tokio::test(flavor = "multi_thread")]
async fn topic_continues_the_history_without_gap_or_overlap() {
    for guarantee in [ProcessingGuarantee::ExactlyOnce, ProcessingGuarantee::AtLeastOnce] {
        for protocol in [GroupProtocol::Streams, GroupProtocol::Classic] {
            let env = TestEnv::new();
            let app = || {
                let app = env.app("a").processing_guarantee(guarantee);
                app.read_committed(true).group_protocol(protocol)
            };
            // The history and the topic both have records on each side of the cut-over, and the topic is out of order.
            for numbers in [-50..-20, 0..30, -20..0, 30..60] {
                env.write("payments", env.payments(numbers));
            }
            let first = app().history("payments", rows(env.payments(-500..40)));
            let first = env.run(first, counting(Some(env.cut_over))).await;
            assert!(first.handle().is_ready());
            assert_eq!((first.lag().await.unwrap(), first.metrics().records_dropped), (0, 0));
            close(first).await;

            env.write("payments", env.payments(60..70));
            let second = app().history("payments", input_failing_after(Vec::new()));
            let second = env.run(second, counting(Some(env.cut_over))).await;
            env.assert_counted(-500..70);
            assert_eq!(env.values("alerts"), Vec::from_iter(0..70));
            close(second).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn quiet_application_becomes_ready_and_purges_its_history() {
    let env = TestEnv::new();
    let app = env.app("a").history("payments", rows(env.payments(-2..0)));
    let app = env.run(app, counting(Some(env.cut_over))).await;
    assert!(app.handle().is_ready() && app.handle().is_serving());
    env.assert_counted(-2..0);
    until("the history is purged", || {
        let bounds = support::bounds(&env.cluster, HISTORY, Isolation::ReadUncommitted);
        bounds.iter().all(|(first, end)| first == end)
    })
    .await;

    // The first of these records precedes the cut-over but is not in the history.
    env.write("payments", env.payments(-3..-2));
    env.write("payments", env.payments(0..1));
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!((env.values("alerts"), app.metrics().records_dropped), (vec![0], 1));
    close(app).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_instance_is_ready_and_history_cannot_be_removed_until_it_is_processed() {
    let env = TestEnv::new();
    let (is_open, has_arrived) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let (open, arrived) = (is_open.clone(), has_arrived.clone());
    let topology = counting_with(Some(env.cut_over), move |n| {
        if n > -900 && !open.load(SeqCst) {
            arrived.store(true, SeqCst);
            std::thread::sleep(millis(20));
        }
    });
    let app = env.app("a").history("payments", rows(env.payments(-1_000..0)));
    let app = start_app(app, &env.cluster, topology).await;
    until("history is being processed", || has_arrived.load(SeqCst)).await;
    until("some history is committed", || !env.values("counts").is_empty()).await;
    app.until_running(TIMEOUT).await.unwrap();
    assert!(app.handle().is_live() && !app.handle().is_ready() && !app.handle().is_serving());
    assert!(app.lag().await.unwrap() > 100);
    let early = app.until_caught_up(millis(50)).await.unwrap_err();
    assert_eq!(early.kind(), ErrorKind::Timeout);
    let early = app.until_ready(millis(50)).await.unwrap_err();
    assert_error(&early, ErrorKind::Timeout, "the history is not processed");

    let text = "the warm start is not complete";
    env.assert_fails(env.app("b"), counting(None), ErrorKind::TopologyChanged, text)
        .await;
    is_open.store(true, SeqCst);
    app.until_ready(TIMEOUT).await.unwrap();
    assert!(app.handle().is_ready());
    env.assert_counted(-1_000..0);
    close(app).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_becomes_ready_although_live_input_keeps_its_lag_above_zero() {
    let env = TestEnv::new();
    env.write("payments", env.payments(0..1));
    for _start in 0..2 {
        // Each live payment causes another, so the topic always has an uncommitted one.
        let (cluster, cut_over) = (env.cluster.clone(), env.cut_over);
        let topology = counting_with(Some(cut_over), move |n| {
            if n >= 0 {
                std::thread::sleep(millis(5));
                write_timed(&cluster, "payments", [("live", n + 1, cut_over + n + 1)]);
            }
        });
        let app = env.app("a").history("payments", rows(env.payments(-500..0)));
        let app = start_app(app, &env.cluster, topology).await;
        app.until_ready(TIMEOUT).await.unwrap();
        let counts = env.read("counts");
        let of_history = counts.iter().filter(|(card, _)| *card != "live");
        assert_eq!(of_history.map(|(_, counts)| counts.len()).sum::<usize>(), 501);
        let error = app.until_caught_up(millis(300)).await.unwrap_err();
        assert_error(&error, ErrorKind::Timeout, "until_ready");
        close(app).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn until_ready_returns_the_error_that_stops_a_warm_start() {
    let env = TestEnv::new();
    let topology = counting_with(Some(env.cut_over), |n| assert_ne!(n, -5, "a bad payment"));
    let app = env.app("a").history("payments", rows(env.payments(-10..0)));
    let app = start_app(app, &env.cluster, topology).await;
    let error = app.until_ready(TIMEOUT).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Processing, "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_windows_that_close_at_or_after_the_cut_over_are_written() {
    let env = TestEnv::new();
    let builder = ordered_builder();
    let payments = builder.stream(source("payments", Some(env.cut_over)));
    let windows = payments.group_by(|_, _| "all".to_owned());
    let windows = windows.windowed_by(TimeWindows::of(millis(100)).grace(millis(150)));
    let sums = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
    let cut_over = env.cut_over;
    sums.map(move |window, count| ((window.window.start - cut_over).to_string(), count.unwrap_or(0)))
        .to("alerts");
    let app = env.app("a").history("payments", rows(env.payments(-500..0)));
    let app = env.run(app, builder.build().unwrap()).await;
    assert_eq!(env.read("alerts"), BTreeMap::new());

    // No record has arrived from the topic. The two windows that are still open contain only history.
    app.finish(TIMEOUT).await.unwrap();
    let expected = ["-200", "-100"].map(|start| (start.to_owned(), vec![100]));
    assert_eq!(env.read("alerts"), BTreeMap::from(expected));
    close(app).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_sees_a_table_as_it_was_and_the_table_survives_a_lost_disk() {
    let env = TestEnv::new();
    env.cluster.create_topics(&["limits"], PARTITIONS).unwrap();

    let topology = |cut_over| {
        let builder = optimized_builder();
        builder.event_time(EventTime::ordered().max_delay(millis(50)));
        let limits = builder.table_with(source("limits", cut_over), "limits");
        // The value is the event time, and all Kafka timestamps are after the cut-over.
        let payments = builder.stream(source("payments", cut_over).event_time(|time| *time));
        let joined = payments.join(&limits, |_, limit| *limit);
        joined.to(Produced::topic("counts").with_history());
        limits.to_stream().to("alerts");
        builder.build().unwrap()
    };
    let at = |ms: i64| env.cut_over + ms;
    let payments = |times: &[i64]| Vec::from_iter(times.iter().map(|ms| ("ann".to_owned(), at(*ms), at(900))));
    let limits = |all: &[(i64, i64)]| Vec::from_iter(all.iter().map(|(ms, n)| ("ann".to_owned(), *n, at(*ms))));
    env.write("payments", payments(&[-10, 5, 20]));
    env.write("limits", limits(&[(-20, 2), (10, 3)]));
    env.write("limits", vec![("bob".to_owned(), 8, at(-1))]);
    let mut old_limits = limits(&[(-40, 1), (-20, 2)]);
    old_limits.push(("bob".to_owned(), 8, at(-1)));
    old_limits.insert(0, ("eve".to_owned(), 9, at(-50)));
    let app = env.app("a").history("limits", rows(old_limits));
    let app = app.history("payments", rows(payments(&[-30, -10, 5])));
    close(env.run(app, topology(Some(env.cut_over))).await).await;
    assert_eq!(env.read("counts")["ann"], [1, 2, 2, 3]);
    assert_eq!(env.values("alerts"), [3]);

    env.write("payments", vec![("eve".to_owned(), at(30), at(900))]);
    close(env.run(env.app("b"), topology(Some(env.cut_over))).await).await;
    assert_eq!(env.read("counts")["eve"], [9]);

    // Without history_before, the optimization would restore the table from its topic.
    env.assert_fails(
        env.app("b"),
        topology(None),
        ErrorKind::TopologyChanged,
        "loses its changelog",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_and_for_each_skip_history_unless_they_opt_in() {
    let env = TestEnv::new();
    let [skipping, taking, visited] = [(); 3].map(|()| Arc::new(Mutex::new(BTreeMap::new())));
    let builder = ordered_builder();
    let payments = builder.stream(source("payments", Some(env.cut_over)));
    let options = [Async::named("skips"), Async::named("takes").with_history()];
    for (calls, options) in [skipping.clone(), taking.clone()].into_iter().zip(options) {
        let call = move |call: Call<String, i64>| {
            calls.lock().unwrap().insert(call.id.to_string(), call.value);
            async move { Ok::<_, BoxError>(call.value) }
        };
        payments.map_values_async(call, options).to("alerts");
    }
    let seen = visited.clone();
    payments.for_each(move |_, n| _ = seen.lock().unwrap().insert(n.to_string(), *n));
    env.write("payments", env.payments(0..20));
    let app = env.app("a").history("payments", rows(env.payments(-20..0)));
    close(env.run(app, builder.build().unwrap()).await).await;

    // The maps are keyed by call ID, so a collision between IDs from the history and from the topic would lose a value.
    for (calls, expected) in [(skipping, 0..20), (taking, -20..20), (visited, 0..20)] {
        let mut values: Vec<i64> = calls.lock().unwrap().values().copied().collect();
        values.sort_unstable();
        assert_eq!(values, Vec::from_iter(expected));
    }
    assert_eq!(env.values("alerts"), Vec::from_iter((0..20).flat_map(|n| [n, n])));
}

#[test]
fn names_and_the_test_driver_do_not_depend_on_the_cut_over() {
    let (with, without) = (counting(Some(5_000)), counting(None));
    assert_eq!(with.describe(), without.describe());
    assert_eq!(with.fingerprint(), without.fingerprint());
    assert!(with.manifest().contains("history") && !without.manifest().contains("history"));
    let driver = TopologyTestDriver::new(&with).unwrap();
    driver.pipe_at("payments", "ann".to_owned(), 7i64, 1_000).unwrap();
    assert_eq!(driver.read::<String, i64>("alerts").unwrap(), [("ann".to_owned(), 7)]);
}

#[test]
fn contradicting_options_are_build_errors() {
    type Define = fn(&StreamsBuilder);
    let cases: [(Define, &str); 6] = [
        (|b| b.event_time(EventTime::default()), "requires builder.event_time"),
        (
            |b| drop(b.stream(source("other", Some(6)))),
            "the same value for all sources",
        ),
        (|b| drop(b.stream(source("in", None))), "a different history_before"),
        (|b| drop(b.global_table(source("other", Some(5)))), "global stores"),
        (
            |b| drop(b.stream(source("other", Some(5)).offset_reset(OffsetReset::Latest))),
            "remove offset_reset",
        ),
        (
            |b| drop(b.stream(source("other", Some(5)).timestamps(TimestampExtractor::WallClock))),
            "needs event time",
        ),
    ];
    for (define, text) in cases {
        let builder = ordered_builder();
        builder.stream(source("in", Some(5))).to("out");
        define(&builder);
        let error = builder.build().unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
}

#[test]
fn store_downstream_of_a_call_that_skips_history_causes_a_warning() {
    let warnings = |options: Async<String, i64, i64>| {
        let builder = ordered_builder();
        let call = |call: Call<String, i64>| async move { Ok::<_, BoxError>(call.value) };
        let scored = builder.stream(source("in", Some(5))).map_values_async(call, options);
        drop(scored.group_by_key().count_with("counts"));
        builder.build().unwrap().warnings().concat()
    };
    assert!(warnings(Async::named("score")).contains("starts without it"));
    assert_eq!(warnings(Async::named("score").with_history()), "");
}
