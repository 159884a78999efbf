//! A topology of over 100 operators: its graph, the rates of its edges, and the time of its threads.
use std::{
    sync::mpsc::{self, RecvTimeoutError},
    time::Duration,
};

use millstream::{http::HttpService, prelude::*};
use millstream_test_broker::free_ports;
use serde_json::json;
use tokio::runtime::Runtime;

use super::{Browser, HTML, check_layout};
use crate::support::until;

const REGIONS: [&str; 6] = ["north", "south", "east", "west", "coast", "alps"];

fn topology() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered().max_delay(millis(200)));
    let limits = builder.table_with::<String, i64>("limits", "limits");
    let alerts = REGIONS.map(|region| {
        let valid = builder.stream::<String, i64>(region).filter(|_, n| n % 4 == 0);
        let by_card = valid.select_key(|_, n| format!("card-{}", n % 50)).repartition();
        let hourly = by_card.group_by_key().windowed_by(TimeWindows::of(hours(1)));
        drop(hourly.count_with(format!("{region}-hourly").as_str()));
        let mut sizes = by_card.map_values(|n| n % 400).split();
        sizes.branch(|_, n| *n < 100).for_each(|_, _| {});
        let large = sizes.default_branch().map_values(|n| n * 2).peek(|_, _| {});
        large.left_join(&limits, |n, limit| n - limit.unwrap_or(&0))
    });
    let all = alerts.into_iter().reduce(|all, next| all.merge(&next)).unwrap();
    all.to_dynamic(|_, _| "alerts".to_owned());
    all.filter(|_, n| *n > 600).to_dynamic(|_, _| "urgent".to_owned());
    let window = JoinWindows::of(minutes(15));
    (all.join_stream(&builder.stream::<String, i64>("confirmations"), |n, _| *n, window)).to("alerts");
    builder.build().unwrap()
}

/// Writes at most 400 records a second to `north`, until the sender of `stop` is dropped.
fn send(cluster: &MemoryCluster, stop: &mpsc::Receiver<()>) {
    for batch in 0_i64.. {
        let records = (batch * 20..(batch + 1) * 20).map(|n| (HTML.to_owned(), n));
        cluster.write("north", StringSerde, I64Serde, records).unwrap();
        if stop.recv_timeout(Duration::from_millis(50)) != Err(RecvTimeoutError::Timeout) {
            break;
        }
    }
}

fn press(browser: &mut Browser, key: &str) {
    browser.call("Input.dispatchKeyEvent", &json!({ "type": "keyDown", "key": key }));
}

fn number(browser: &mut Browser, script: &str) -> f64 {
    browser.evaluate(script).as_f64().unwrap()
}

fn check_names(browser: &mut Browser) {
    let operators =
        "fetch('page/topology').then(r => r.json()).then(t => t.subtopologies.flatMap(s => s.nodes).length)";
    assert!(number(browser, operators) >= 100.0);
    let labels = browser.text("#topology text");
    assert!(!labels.contains("KSTREAM"), "{labels}");
    assert_eq!(
        labels.matches("repartition|ordered|").count(),
        REGIONS.len(),
        "{labels}"
    );
    assert_eq!(labels.matches("chosen per record").count(), 2, "{labels}");
    assert!(labels.contains("30 min window|join, left side #"), "{labels}");
}

fn check_zoom(browser: &mut Browser) {
    let scale = "document.querySelector('#topology svg').getScreenCTM().a";
    let first = number(browser, scale);
    assert!(first * 12.0 >= 10.0, "the text has {first} of its size");
    assert!(number(browser, "topology.clientWidth / innerWidth") > 0.9);
    browser.evaluate("document.querySelector('#topology [tabindex=\"0\"]').focus()");
    press(browser, "+");
    assert!(number(browser, scale) > first);
    press(browser, "f");
    let overflow = "topology.scrollWidth - topology.clientWidth + topology.scrollHeight - topology.clientHeight";
    assert_eq!(browser.evaluate(overflow), 0);
    press(browser, "0");
    assert!((number(browser, scale) - 1.0).abs() < 0.01);
}

fn check_rates(browser: &mut Browser) {
    let north = "[...document.querySelectorAll('.box')].find(box => box.ariaLabel === 'north')";
    browser.evaluate(&format!("{north}.focus()"));
    press(browser, "ArrowDown");
    browser.wait_for("#selection", "KSTREAM-FILTER-");
    let rates = |browser: &mut Browser, selector| {
        let text = browser.text(selector).replace("/s", "");
        Vec::from_iter(text.split('|').filter_map(|rate| rate.parse::<f64>().ok()))
    };
    until("the filter passes a quarter of the records", || {
        std::thread::sleep(millis(250));
        matches!(rates(browser, ".rate.selected")[..], [into, out] if into > 20.0 && (into / out - 4.0).abs() < 0.5)
    });
    let labelled = rates(browser, ".rate");
    assert_eq!(
        browser.evaluate("document.querySelectorAll('.edge:not(.lookup)').length"),
        labelled.len()
    );
    assert!(labelled.contains(&0.0), "five regions have no input");
}

#[test]
fn a_large_topology_is_readable_and_shows_rates_and_thread_time() {
    let (runtime, cluster, state) = (
        Runtime::new().unwrap(),
        MemoryCluster::new(),
        tempfile::tempdir().unwrap(),
    );
    let topics = [&REGIONS[..], &["limits", "confirmations", "alerts", "urgent"]].concat();
    cluster.create_topics(&topics, 2).unwrap();
    let app = KafkaStreams::builder("cards").state_dir(state.path()).stream_threads(2);
    let (app, port) = (
        app.processing_guarantee(ProcessingGuarantee::ExactlyOnce),
        free_ports(1).unwrap()[0],
    );
    runtime.spawn(HttpService::new(app.handle()).serve(port));
    let app = runtime.block_on(app.start_on(cluster.clone(), topology())).unwrap();
    let (stop, stopped) = mpsc::channel();
    let input = std::thread::spawn(move || send(&cluster, &stopped));

    let mut browser = Browser::open(&format!("http://127.0.0.1:{port}/"));
    browser.emulate(1920, 1080, "light");
    browser.wait_for("title", "Healthy – cards");
    check_names(&mut browser);
    browser.screenshot("large-1920");
    check_zoom(&mut browser);
    check_rates(&mut browser);
    assert_eq!(browser.text("#threads [data-label=Thread]"), "1|2");
    let shares = "[...document.querySelectorAll('#threads svg')].map(bar => Math.round(bar.getBBox().width))";
    assert_eq!(browser.evaluate(shares), json!([100, 100]));
    app.handle().pause().unwrap();
    browser.wait_for("#threads", "other 100 %");
    check_layout(&mut browser, "large");
    drop(stop);
    input.join().unwrap();
    runtime.block_on(app.close(CloseOptions::default())).unwrap();
}
