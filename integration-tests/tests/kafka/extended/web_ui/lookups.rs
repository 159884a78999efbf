//! The lookup form, and the page while its instance starts or cannot be reached.
use std::net::TcpStream;

use millstream::{http::HttpService, prelude::*};
use millstream_test_broker::free_ports;
use serde_json::json;
use tokio::runtime::Runtime;

use super::{Browser, HTML, check_layout};
use crate::support::{TIMEOUT, until};

/// 2023-11-14 22:00 UTC.
const START_MS: i64 = 1_699_999_200_000;
const HOUR_MS: i64 = 3_600_000;
const KEYS: [&str; 6] = [".", "..", "", "two\nlines", "100%", HTML];
/// Makes the requests for the names of the stores fail.
const LOSE_TABLES: &str = "const realFetch = fetch; \
    window.fetch = (url, options) => url.pathname === '/tables' ? Promise.reject(new TypeError()) : realFetch(url, options)";

fn topology() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let words = Materialized::named("words").in_memory();
    let words = builder.table_with::<String, i64>("words", words);
    let clicks = builder.stream::<String, i64>("clicks");
    let clicks = clicks.left_join(&words, |n, _| *n).group_by_key();
    drop(
        (clicks.windowed_by(TimeWindows::of(hours(1)).grace(days(1))))
            .count_with(Materialized::named("hourly").in_memory()),
    );
    builder.build().unwrap()
}

fn cluster() -> MemoryCluster {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["words", "clicks"], 1).unwrap();
    let keys = KEYS
        .map(String::from)
        .into_iter()
        .chain((0..150).map(|n| format!("word-{n}")));
    let rows = keys.zip(0..).map(|(key, n)| (key, i64::MAX - n));
    cluster.write("words", StringSerde, I64Serde, rows).unwrap();
    let mut clicks = cluster.writer("clicks", StringSerde, I64Serde).unwrap();
    for hour in 0..3 {
        clicks.send_at("ann".to_owned(), 1, START_MS + hour * HOUR_MS).unwrap();
    }
    clicks.flush().unwrap();
    cluster
}

fn submit(browser: &mut Browser, button: &str, fields: &serde_json::Value) {
    browser.evaluate(&format!(
        "for (const [id, value] of Object.entries({fields})) document.getElementById(id).value = value;
         store.dispatchEvent(new Event('change')); document.getElementById({button:?}).click()"
    ));
}

fn check_lookups(browser: &mut Browser) {
    for (key, n) in KEYS.into_iter().zip(0..) {
        submit(browser, "lookup", &json!({ "store": "words", "key": key }));
        browser.wait_for("#answer [data-label=Value]", &(i64::MAX - n).to_string());
    }
    assert_eq!(browser.evaluate("document.images.length"), 0);
    browser.evaluate("location.hash = 'words/100%'");
    browser.wait_for("#answer [data-label=Key]", "\"100%\"");

    submit(browser, "list", &json!({}));
    browser.wait_for("#scope", "100 rows. There are more");
    submit(browser, "list", &json!({ "limit": 200 }));
    browser.wait_for("#scope", "156 rows.");

    let window = json!({ "store": "hourly", "key": "ann", "from": "2023-11-14 23:00", "to": START_MS + HOUR_MS });
    submit(browser, "lookup", &window);
    browser.wait_for("#answer [data-label^=End]", "2023-11-15 00:00:00");
    assert_eq!(browser.text("#answer [data-label^=Start]"), "2023-11-14 23:00:00");
    submit(browser, "lookup", &json!({ "from": "yesterday" }));
    browser.wait_for("#answer", "\"yesterday\" is no time");
}

#[test]
fn the_page_waits_for_its_instance_and_looks_up_any_key() {
    let (runtime, cluster, state) = (Runtime::new().unwrap(), cluster(), tempfile::tempdir().unwrap());
    let app = KafkaStreams::builder("shop").state_dir(state.path());
    let (service, port) = (HttpService::new(app.handle()), free_ports(1).unwrap()[0]);
    let listen = || {
        let http = Runtime::new().unwrap();
        http.spawn(service.clone().serve(port));
        until("the port is open", || TcpStream::connect(("127.0.0.1", port)).is_ok());
        http
    };
    let (http, mut browser) = (listen(), Browser::open(&format!("http://127.0.0.1:{port}/")));
    browser.wait_for("h1", "Starting");
    browser.call("Page.enable", &json!({}));
    browser.call(
        "Page.addScriptToEvaluateOnNewDocument",
        &json!({ "source": LOSE_TABLES }),
    );
    let app = runtime.block_on(app.start_on(cluster.clone(), topology())).unwrap();
    runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap();
    browser.wait_for("#scope", "cannot be reached");
    browser.evaluate("void (window.fetch = realFetch)");
    browser.wait_for("#store", "words");
    assert_eq!(browser.evaluate("estimates.hidden"), true, "no store is in RocksDB");
    let limits = "import('./page/format.js').then(f => [f.duration(0.0009998), f.bytes(1023.8)])";
    assert_eq!(browser.evaluate(limits), json!(["1 ms", "1 KiB"]));
    check_lookups(&mut browser);

    submit(&mut browser, "lookup", &json!({ "store": "words", "key": "word-0" }));
    browser.wait_for("#answer", "word-0");
    check_layout(&mut browser, "lookup");
    drop(http);
    browser.wait_for("title", "Disconnected – shop");
    cluster
        .write("words", StringSerde, I64Serde, [("word-0", -42)])
        .unwrap();
    runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap();
    let _http = listen();
    browser.wait_for("#answer [data-label=Value]", "-42");
    runtime.block_on(app.close(CloseOptions::default())).unwrap();
}
