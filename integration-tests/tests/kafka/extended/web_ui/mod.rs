//! The web UI in Chromium, while one of three instances on real Kafka stalls and another becomes unreachable.
mod access;
mod browser;
mod disorder;
mod large;
mod lookups;
mod restoration;
mod verdicts;

use std::{
    net::SocketAddr,
    sync::{Arc, RwLock, mpsc},
    time::Duration,
};

use millstream::{http::HttpService, prelude::*};
use millstream_integration_tests::kafka::{KafkaServer, ServerConfig};
use millstream_test_broker::free_ports;
use serde_json::json;
use tokio::runtime::Runtime;

use self::browser::Browser;
use crate::support::TIMEOUT;

const TOKEN: &str = "s3cret";
const HTML: &str = "<img src=x onerror=alert(1)>";
const PARTITIONS: i32 = 6;

/// Processing blocks while `gate` is locked for writing.
fn topology(gate: Arc<RwLock<()>>) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let payments = builder
        .stream::<String, i64>("payments")
        .peek(move |_, _| drop(gate.read()));
    let confirmations = builder.stream::<String, i64>("confirmations");
    let limits = builder.table_with::<String, i64>("limits", "card-limits");
    let window = JoinWindows::of(minutes(15));
    payments
        .left_join_stream(&confirmations, |amount, _| *amount, window)
        .to("settlements");
    let by_card = payments
        .select_key(|_, amount| format!("card-{}", amount % 500))
        .repartition();
    let _ = by_card.group_by_key().count_with("profiles");
    let _ = by_card
        .group_by_key()
        .windowed_by(TimeWindows::of(hours(1)).grace(hours(1)))
        .count_with("velocity");
    by_card
        .join(&limits, |amount, limit| amount - limit)
        .filter(|_, excess| *excess > 0)
        .to("alerts");
    builder.build().unwrap()
}

struct Instance {
    app: KafkaStreams,
    address: String,
    gate: Arc<RwLock<()>>,
    /// Dropping this closes the port and its connections.
    http: Option<Runtime>,
    _state: tempfile::TempDir,
}

fn start(runtime: &Runtime, server: &KafkaServer) -> Instance {
    start_with(runtime, server, ProcessingGuarantee::AtLeastOnce, topology)
}

fn start_with(
    runtime: &Runtime,
    server: &KafkaServer,
    guarantee: ProcessingGuarantee,
    topology: impl FnOnce(Arc<RwLock<()>>) -> Topology,
) -> Instance {
    let address = SocketAddr::from(([127, 0, 0, 1], free_ports(1).unwrap()[0]));
    let (state, gate, http) = (tempfile::tempdir().unwrap(), Arc::default(), Runtime::new().unwrap());
    let builder = server
        .access()
        .application("card-fraud")
        .processing_guarantee(guarantee)
        .application_server("127.0.0.1", address.port())
        .http_token(TOKEN)
        .commit_interval(seconds(1))
        .state_dir(state.path())
        .handlers(Handlers {
            deserialization: Arc::new(LogAndContinue),
            dead_letter_topic: Some("dead".into()),
            ..Handlers::default()
        });
    http.spawn(HttpService::new(builder.handle()).serve(address.port()));
    Instance {
        app: runtime.block_on(builder.start(topology(Arc::clone(&gate)))).unwrap(),
        address: address.to_string(),
        gate,
        http: Some(http),
        _state: state,
    }
}

/// Writes about 100 payments per second until the sender of the `stop` channel is dropped.
fn send_payments(cluster: &KafkaCluster, stop: &mpsc::Receiver<()>) {
    let mut writer = cluster.writer("payments", StringSerde, I64Serde).unwrap();
    for batch in 0..5_000_i64 {
        for n in batch * 20..(batch + 1) * 20 {
            writer.send(format!("payment-{n}"), n).unwrap();
        }
        writer.flush().unwrap();
        if stop.recv_timeout(Duration::from_millis(200)) != Err(mpsc::RecvTimeoutError::Timeout) {
            break;
        }
    }
}

fn check_layout(browser: &mut Browser, name: &str) {
    for (width, height, scheme) in [(390, 844, "dark"), (1440, 900, "light")] {
        browser.emulate(width, height, scheme);
        browser.screenshot(&format!("{name}-{width}"));
        assert_eq!(
            browser.evaluate(include_str!("layout.js")),
            json!([]),
            "{name}, {width} px"
        );
    }
}

fn check_names_and_queries(browser: &mut Browser) {
    let labels = browser.text("#topology text");
    for label in [
        "left join|30 min window",
        "aggregate|profiles",
        "1 h window|velocity",
        "table|card-limits",
    ] {
        assert!(labels.contains(label), "{label}: {labels}");
    }
    let names = (labels + &browser.text("#stores td")).to_lowercase();
    assert!(!names.contains("kstream") && !names.contains("outerother"), "{names}");
    browser.evaluate(&format!(
        "store.value = 'card-limits'; key.value = {HTML:?}; lookup.click()"
    ));
    browser.wait_for("#answer", &i64::MAX.to_string());
    // The error repeats the name of the store.
    browser.evaluate(&format!("location.hash = encodeURIComponent({HTML:?}) + '/key'"));
    browser.wait_for("#answer", HTML);
    assert_eq!(browser.evaluate("document.images.length"), 0);
    browser.evaluate("location.hash = 'profiles'");
    browser.wait_for("#scope", "Missing partitions");
    browser.evaluate("location.hash = 'profiles/card-7'");
}

/// Waits until the page shows the exact lag. A stalled instance cannot report it, so it must come from the brokers.
fn check_lag(browser: &mut Browser, runtime: &Runtime, app: &KafkaStreams) {
    crate::support::until("the exact lag", || {
        std::thread::sleep(seconds(1));
        let lag = runtime.block_on(app.lag()).unwrap();
        lag > 0 && browser.text(".metric:first-child .value").replace(',', "") == lag.to_string()
    });
}

fn check_broker_outage(browser: &mut Browser, server: &mut KafkaServer) {
    server.pause_broker(0).unwrap();
    browser.wait_for("#findings", "Offsets are unavailable from the brokers");
    browser.wait_for(".metric:first-child", "partial");
    server.resume_broker(0).unwrap();
    browser.wait_for("#summary", "running, 12 tasks");
}

#[test]
fn overview_reports_stalled_and_unreachable_instances() {
    let config = ServerConfig::new(1)
        .property("group.streams.min.heartbeat.interval.ms", 500)
        .property("group.streams.heartbeat.interval.ms", 500);
    let (runtime, mut server) = (Runtime::new().unwrap(), KafkaServer::start_with(&config).unwrap());
    let cluster = server.access().connect().unwrap();
    let topics = ["payments", "confirmations", "limits", "settlements", "alerts", "dead"];
    cluster.create_topics(&topics, PARTITIONS).unwrap();
    cluster
        .write("limits", StringSerde, I64Serde, [(HTML, i64::MAX)])
        .unwrap();
    let mut instances = [(); 3].map(|()| start(&runtime, &server));
    let ((stop, stopped), input) = (mpsc::channel(), server.access().connect().unwrap());
    let payments = std::thread::spawn(move || send_payments(&input, &stopped));
    instances
        .iter()
        .for_each(|instance| runtime.block_on(instance.app.until_running(TIMEOUT)).unwrap());

    let mut browser = Browser::open(&format!("http://operator:{TOKEN}@{}/", instances[0].address));
    browser.wait_for("#instances [data-label=Tasks]", "4|4|4");
    browser.wait_for("#health h2", "Healthy 3 of 3 instances running, 12 tasks");
    check_names_and_queries(&mut browser);
    check_layout(&mut browser, "healthy");

    let malformed = (0..7).map(|n| (format!("malformed-{n}"), "?"));
    cluster.write("payments", StringSerde, StringSerde, malformed).unwrap();
    browser.wait_for("#findings", "7 records dropped in the last minute: deserialization");
    browser.wait_for(".metric:last-child", "Dead letters7since");

    // The assignor need not give every instance a task that reads payments.
    let has_payments = |instance: &Instance| {
        let tasks = instance.app.metrics_handle().report().tasks;
        tasks.iter().any(|task| task.task.starts_with("0_"))
    };
    instances[1..].sort_by_key(|instance| !has_payments(instance));
    let [first, stalled, unreachable] = &mut instances;
    let gate = stalled.gate.write().unwrap();
    browser.wait_for("#findings", &format!("{} is stalled", stalled.address));
    browser.wait_for("#findings", "waiting for a function of the topology to return");
    assert_eq!(browser.text("#verdict"), "Unhealthy");
    assert_eq!(browser.text(".tile.fail small"), ["stalled"; 4].join("|"));
    check_layout(&mut browser, "stalled");
    drop(stop);
    payments.join().unwrap();
    check_lag(&mut browser, &runtime, &first.app);

    unreachable.http = None;
    browser.wait_for("#findings", &format!("{} is unreachable", unreachable.address));
    check_lag(&mut browser, &runtime, &first.app);
    assert_eq!(
        browser.text(".metric .badge"),
        ["partial"; 5].join("|"),
        "all but the lag"
    );
    assert!(browser.text("#stores").contains('≥'));
    check_layout(&mut browser, "unreachable");

    drop(gate);
    browser.wait_for("#summary", "2 of 3 instances running");
    check_broker_outage(&mut browser, &mut server);
    first.http = None;
    browser.wait_for("#verdict", "Disconnected");
    for instance in instances {
        runtime.block_on(instance.app.close(CloseOptions::default())).unwrap();
    }
}
