//! An instance's status page in a browser, with a large topology, 75 tasks, and keys that contain HTML.

use std::{path::Path, process::Command};

use millstream::{http::HttpService, prelude::*};
use millstream_integration_tests::kafka::free_ports;

use crate::support::TIMEOUT;

const PARTITIONS: i32 = 25;
const HTML: &str = "<img src=x onerror=document.title='broken'>";

/// Builds a topology of at least thirty operators in three sub-topologies.
fn topology() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let orders = builder.stream::<String, String>("orders");
    let customers = builder.table::<String, String>("customers");
    let checked = (0..8).fold(orders.clone(), |stream, n| {
        let longer = move |order: &String| order.len() > n;
        stream.filter(move |_, order| longer(order)).map_values(String::clone)
    });
    let joined = checked.left_join(&customers, |order, _| order.clone());
    let _ = joined.group_by_key().count_with("orders-of-a-customer");
    let by_order = joined.group_by(|_, order| order.clone());
    by_order.count_with("customers-of-an-order").to_stream().to("popular");
    let rare = by_order.windowed_by(TimeWindows::of(minutes(5))).count_with("rare");
    rare.to_stream()
        .filter(|_, count| count.is_some_and(|n| n < 2))
        .for_each(|_, _| {});
    joined.merge(&orders).to("archive");
    builder.build().unwrap()
}

/// Returns the rendered page. Also saves a screenshot if `MILLSTREAM_TEST_PICTURES` is set.
fn render(address: &str, width: u32) -> String {
    let names = ["chromium", "chromium-browser", "google-chrome"];
    let found = |name: &&&str| {
        Command::new(name)
            .arg("--version")
            .output()
            .is_ok_and(|o| o.status.success())
    };
    let browser = names.iter().find(found).expect("a Chromium on the PATH");
    let profile = tempfile::tempdir().unwrap();
    let run = |what: &str| {
        let mut command = Command::new(browser);
        command.args([
            "--headless",
            "--disable-gpu",
            "--disable-quic",
            "--disable-sync",
            "--disable-background-networking",
            "--disable-component-update",
            "--no-first-run",
            "--hide-scrollbars",
            "--virtual-time-budget=6000",
        ]);
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        command.arg(format!("--window-size={width},1800"));
        if is_root() {
            // Chromium does not start as root otherwise.
            command.arg("--no-sandbox");
        }
        let out = command.args([what, address]).output().unwrap();
        assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
        String::from_utf8(out.stdout).unwrap()
    };
    if let Some(folder) = std::env::var_os("MILLSTREAM_TEST_PICTURES") {
        let picture = Path::new(&folder).join(format!("page-{width}.png"));
        run(&format!("--screenshot={}", picture.display()));
    }
    run("--dump-dom")
}

fn is_root() -> bool {
    let id = Command::new("id").arg("-u").output();
    id.is_ok_and(|id| id.stdout.trim_ascii() == b"0")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_shows_operators_tasks_and_lookup_results() {
    let cluster = MemoryCluster::new();
    cluster
        .create_topics(&["orders", "customers", "popular", "archive"], PARTITIONS)
        .unwrap();
    let rows = (0..200).map(|n| (format!("customer {n}"), "a long order".to_owned()));
    let rows = rows.chain([(HTML.to_owned(), "a long order".to_owned())]);
    cluster.write("orders", StringSerde, StringSerde, rows).unwrap();
    let port = free_ports(1).unwrap()[0];
    let folder = tempfile::tempdir().unwrap();
    let builder = KafkaStreams::builder("shop")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .application_server("127.0.0.1", port)
        .state_dir(folder.path());
    let app = builder.start_on(cluster, topology()).await.unwrap();
    tokio::spawn(HttpService::new(app.handle()).serve(port));
    app.until_caught_up(TIMEOUT).await.unwrap();

    for width in [1280, 420] {
        let key = "%3Cimg%20src%3Dx%20onerror%3Ddocument.title%3D%27broken%27%3E";
        let address = format!("http://127.0.0.1:{port}/#orders-of-a-customer/{key}");
        let page = tokio::task::spawn_blocking(move || render(&address, width))
            .await
            .unwrap();
        let count = |part: &str| page.matches(part).count();
        assert_eq!(count("class=\"tile run\" title="), 3 * PARTITIONS as usize, "{page}");
        let operators = count("<text x=");
        assert!(operators >= 30, "{operators}");
        assert!(page.contains("RUNNING") && page.contains("(this one)"), "{page}");
        assert!(page.contains("data-label=\"Value\"><code>1</code>"), "{page}");
        assert!(page.contains("<code>\"&lt;img src=x"), "{page}");
        assert!(page.contains(" – shop</title>") && !page.contains("<img"), "{page}");
    }
    app.close(CloseOptions::default()).await.unwrap();
}
