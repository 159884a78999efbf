//! Follows the migration guide under constant traffic: from Java to `like_kafka_streams()`, to `exact()`, and back.
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;

use futures::future::join_all;

use super::*;

const WINDOW_MS: i64 = 2_000;

/// The topology "shop" of `Application.java`. With `is_wrong`, it has an operator more, which shifts the generated names.
fn shop(builder: StreamsBuilder, is_wrong: bool) -> Topology {
    let orders = builder.stream::<String, String>("orders");
    let customers = builder.table::<String, String>("customers");
    let mut by_customer = orders.select_key(|_, customer| customer.clone());
    if is_wrong {
        by_customer = by_customer.filter(|_, _| true);
    }
    let regions = by_customer.join(&customers, |_, region| region.clone());
    let totals = regions.group_by(|_, region| region.clone()).count().to_stream();
    totals.map_values(|count| count.unwrap_or(0).to_string()).to("totals");
    let (payments, windows) = (
        builder.stream::<String, String>("payments"),
        JoinWindows::of(minutes(1)),
    );
    (orders.join_stream(&payments, |order, _| order.clone(), windows.grace(minutes(1)))).to("paid");
    let clicks = builder.stream::<String, String>("clicks").group_by_key();
    let counts = clicks
        .windowed_by(TimeWindows::of(seconds(2)).grace(seconds(0)))
        .count();
    let finals = counts.suppress(Suppressed::until_window_closes(BufferConfig::unbounded()));
    let row = |w: &Windowed<String>, count: &Option<i64>| {
        (format!("{}@{}", w.key, w.window.start), count.unwrap_or(0).to_string())
    };
    finals.to_stream().map(row).to("windows");
    builder.build().unwrap()
}

/// Writes batches until it is stopped, and returns the number of orders. Each is paid with the next batch.
fn produce(observer: &Observer, is_stopped: &AtomicBool) -> i64 {
    let (start, mut sent) = (Instant::now(), 0);
    let order = |n: i64| NewRecord::new(format!("o{n}"), format!("c{}", n % 5));
    let batch = |first: i64| Vec::from_iter((first.max(0)..first + 10).map(order));
    while !is_stopped.load(SeqCst) && start.elapsed() < 5 * TIMEOUT {
        observer.produce("orders", &batch(sent)).unwrap();
        observer.produce("payments", &batch(sent - 10)).unwrap();
        (observer.produce("clicks", &["a", "b", "c"].map(|key| NewRecord::new(key, "v")))).unwrap();
        sent += 10;
        thread::sleep(Duration::from_millis(20));
    }
    observer.produce("payments", &batch(sent - 10)).unwrap();
    sent
}

fn sorted_rows(observer: &Observer, topic: &str) -> Vec<(String, String)> {
    let records = observer.read_committed(topic).unwrap();
    let mut rows = Vec::from_iter((records.iter()).map(|r| (r.key_text().to_string(), r.value_text().to_string())));
    rows.sort();
    rows
}

fn migrate(server: &KafkaServer, observer: &Observer, root: &Path) -> Java {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let await_results = |who: &str| {
        let lengths = || ["totals", "paid", "windows"].map(|topic| observer.read_committed(topic).unwrap().len());
        let before = lengths();
        until(&format!("{who} writes results"), || {
            (lengths().iter().zip(before)).all(|(now, then)| *now > then + 6)
        });
    };
    let java = Java::start("shop", server.bootstrap(), "shop", &root.join("java"));
    await_results("Java");
    java.stop();
    let app = |dir: &str| exactly_once(server.access(), "shop", &root.join(dir)).group_protocol(GroupProtocol::Classic);
    let wrong = runtime
        .block_on(app("a").dry_run(shop(StreamsBuilder::like_kafka_streams(), true)))
        .unwrap();
    assert!(
        !wrong.rejections().is_empty() && wrong.to_string().contains("keep_names"),
        "{wrong}"
    );
    for builder in [StreamsBuilder::like_kafka_streams, StreamsBuilder::exact] {
        let start = |dir| app(dir).start(shop(builder(), false));
        let instances = runtime.block_on(join_all(["a", "b"].map(start)));
        await_results("Millstream");
        let close = |app: millstream::Result<KafkaStreams>| app.unwrap().close(CloseOptions::default().drain());
        for closed in runtime.block_on(join_all(instances.into_iter().map(close))) {
            closed.unwrap();
        }
    }
    let java = Java::start("shop", server.bootstrap(), "shop", &root.join("java"));
    await_results("Java again");
    java
}

#[test]
fn an_application_goes_to_exact_and_back_to_java_while_its_producers_continue() {
    let server = KafkaServer::start(1).unwrap();
    let (observer, producer) = (server.observer().unwrap(), server.observer().unwrap());
    let topics = ["orders", "customers", "payments", "clicks", "totals", "paid", "windows"];
    observer.create_topics(&topics, 2).unwrap();
    let customers = Vec::from_iter((0..5).map(|n| NewRecord::new(format!("c{n}"), format!("r{}", n % 2))));
    observer.produce("customers", &customers).unwrap();
    let (root, is_stopped) = (tempfile::tempdir().unwrap(), AtomicBool::new(false));
    let (java, sent) = thread::scope(|scope| {
        let is_stopped = &is_stopped;
        let traffic = scope.spawn(move || produce(&producer, is_stopped));
        let java = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            migrate(&server, &observer, root.path())
        }));
        is_stopped.store(true, SeqCst);
        (java.unwrap(), traffic.join().unwrap())
    });

    let mut windows = BTreeMap::<String, i64>::new();
    let clicks = observer.read_committed("clicks").unwrap();
    for click in &clicks {
        let start = click.timestamp_ms - click.timestamp_ms % WINDOW_MS;
        *windows.entry(format!("{}@{start}", click.key_text())).or_default() += 1;
    }
    let later = clicks.iter().map(|click| click.timestamp_ms).max().unwrap() + 2 * WINDOW_MS;
    (observer.produce(
        "clicks",
        &["a", "b", "c"].map(|key| NewRecord::new(key, "v").at_ms(later)),
    ))
    .unwrap();
    for (topic, length) in [("paid", sent as usize), ("windows", windows.len())] {
        observer.read_until(topic, TIMEOUT, |all| all.len() >= length).unwrap();
    }
    let mut paid = Vec::from_iter((0..sent).map(|n| (format!("o{n}"), format!("c{}", n % 5))));
    paid.sort();
    assert_eq!(sorted_rows(&observer, "paid"), paid);
    let windows = Vec::from_iter(windows.into_iter().map(|(key, count)| (key, count.to_string())));
    assert_eq!(sorted_rows(&observer, "windows"), windows);
    let totals = || {
        let records = observer.read_committed("totals").unwrap();
        BTreeMap::from_iter((records.iter()).map(|r| (r.key_text().to_string(), r.value_text().to_string())))
    };
    let expected = [("r0", sent / 5 * 3), ("r1", sent / 5 * 2)].map(|(region, n)| (region.to_owned(), n.to_string()));
    until("the totals have all orders", || {
        totals() == BTreeMap::from(expected.clone())
    });
    java.stop();
    assert_eq!(totals(), BTreeMap::from(expected));
}
