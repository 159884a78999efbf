//! Tests how metrics, health checks and the web UI report the lag, the errors and the state of sources and sinks.

use millstream::metrics::ConnectorReport;

use super::{fakes::now_ms, *};

/// Starts an instance whose source has delivered 7 of its 10 messages, and whose sink cannot reach its target.
async fn start(env: &TestEnv) -> (KafkaStreams, Broker, Target) {
    env.cluster.create_topic("single", 1, &[]).unwrap();
    let (queue, target) = (Broker::queue(), Target::default());
    let old = |n| {
        let mut message = message(n);
        message.timestamp = Some(now_ms() - 60_000);
        message
    };
    queue.publish((0..10).map(old));
    queue.withhold("0", 3);
    target.lock().error = Some(ConnectError::unavailable("connection refused"));
    let app = env.app("a").source("single", queue.clone());
    let app = env.start(app.sink("single", target.clone())).await;
    let is_behind = |[source, sink]: [ConnectorReport; 2]| {
        source.records == 7 && sink.state == "retrying" && sink.lag_records >= Some(7)
    };
    until("both lag", || reports(&app).is_some_and(is_behind)).await;
    (app, queue, target)
}

fn reports(app: &KafkaStreams) -> Option<[ConnectorReport; 2]> {
    app.metrics_handle().report().connectors.try_into().ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_show_a_backlog_an_outage_and_the_recovery() {
    let env = TestEnv::new();
    let (app, queue, target) = start(&env).await;
    let [source, sink] = reports(&app).unwrap();
    assert!((61_000..120_000).contains(&(now_ms() - source.complete_to_ms.unwrap())));
    assert!(sink.errors > 0 && sink.last_error.unwrap().contains("connection refused"));
    let text = app.metrics_handle().report().openmetrics();
    for line in [
        r#"millstream_connector_lag_records{role="source",name="single",part="0"} 3"#,
        r#"millstream_connector_copied_records_total{role="source",name="single",part="0"} 7"#,
        r#"millstream_connector_state{role="sink",name="single",part="0",state="retrying"} 1"#,
        r#"millstream_connector_state{role="sink",name="single",part="0",state="running"} 0"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in {text}");
    }

    queue.withhold("0", 0);
    target.lock().error = None;
    app.until_caught_up(TIMEOUT).await.unwrap();
    for report in reports(&app).unwrap() {
        assert_eq!((report.state, report.records), ("running", 10));
        assert_eq!(report.lag_records, Some(0));
    }
    assert_eq!(app.stall(), None);
}

#[cfg(feature = "http")]
#[tokio::test(flavor = "multi_thread")]
async fn status_for_the_web_ui_has_each_split_and_partition() {
    use crate::http::{free_port, get, serve};

    let env = TestEnv::new();
    let (app, ..) = start(&env).await;
    let port = free_port();
    serve(&app, port).await;
    let (_, body) = get(port, "/status", "").await;
    let status: serde_json::Value = serde_json::from_str(&body).unwrap();
    let (source, sink) = (&status["connectors"][0], &status["connectors"][1]);
    assert!(source["system"] == "a test broker" && source["lag"] == 3, "{source}");
    assert!(
        sink["state"] == "retrying" && sink["error"] == "connection refused",
        "{sink}"
    );
}

mod extended {
    use super::*;
    use crate::connect::event_time::{count_windows, ordered, test_env};

    #[tokio::test(flavor = "multi_thread")]
    async fn stalled_sink_is_reported_but_health_probes_pass() {
        let env = TestEnv::new();
        let (app, _queue, target) = start(&env).await;
        tokio::time::sleep(seconds(25)).await;
        until("a stall is reported", || app.stall().is_some()).await;
        let stall = app.stall().unwrap().to_string();
        let start = "partition 0 of the sink single (a test target) has made no progress for";
        assert!(
            stall.starts_with(start) && stall.ends_with("s: connection refused"),
            "{stall}"
        );
        assert!(app.handle().is_live() && app.handle().is_ready());
        target.lock().error = None;
        until("the stall ends", || app.stall().is_none()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn every_instance_names_the_source_that_holds_back_event_time() {
        let builder = StreamsBuilder::like_kafka_streams();
        builder.event_time(ordered());
        count_windows(&builder.stream("payments"));
        let (topology, env, queue, mut apps) = (builder.build().unwrap(), test_env(), Broker::queue(), Vec::new());
        for name in ["a", "b"] {
            let app = env.app(name).source("payments", queue.clone());
            apps.push(app.start_on(env.cluster.clone(), topology.clone()).await.unwrap());
        }
        queue.lock().error = Some(ConnectError::unavailable("connection refused"));
        tokio::time::sleep(seconds(25)).await;
        let stalls = || apps.iter().filter_map(|app| Some(app.stall()?.to_string()));
        let count = |text: &str| stalls().filter(|stall| stall.contains(text)).count();
        let held = "split 0 of the source payments has held back event time";
        until("both instances report the stall", || {
            count(held) == 1 && count("connection refused") == 1
        })
        .await;
        assert!(apps.iter().all(|app| app.handle().is_live()));
        queue.lock().error = None;
        until("the stall ends", || stalls().count() == 0).await;
    }
}
