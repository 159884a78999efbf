//! The verdict on an exact application whose instances block, close, fail and die.
use std::sync::{
    Arc, RwLock,
    atomic::{AtomicBool, Ordering::Relaxed},
    mpsc,
};

use millstream::prelude::*;
use millstream_integration_tests::kafka::KafkaServer;
use tokio::runtime::Runtime;

use super::{Browser, Instance, PARTITIONS, TOKEN, check_layout, send_payments, start_with};
use crate::support::until;

fn start(runtime: &Runtime, server: &KafkaServer, fails: &Arc<AtomicBool>) -> Instance {
    let fails = fails.clone();
    let topology = |gate: Arc<RwLock<()>>| {
        let builder = StreamsBuilder::exact();
        let payments = builder.stream::<String, i64>("payments").peek(move |_, _| {
            drop(gate.read());
            assert!(!fails.load(Relaxed), "the model is missing");
        });
        drop(payments.group_by(|_, amount| amount % 50).count_with("profiles"));
        builder.build().unwrap()
    };
    start_with(runtime, server, ProcessingGuarantee::ExactlyOnce, topology)
}

/// Waits until the page has been updated this often, and checks each verdict.
fn assert_never(browser: &mut Browser, verdicts: &[&str], updates: usize) {
    for _ in 0..updates {
        let before = browser.text("#updated");
        until("the page is updated", || browser.text("#updated") != before);
        assert!(
            !verdicts.contains(&&*browser.text("#verdict")),
            "{}",
            browser.text("#health")
        );
    }
}

#[test]
fn the_page_names_the_instance_that_is_at_fault() {
    let (runtime, server) = (Runtime::new().unwrap(), KafkaServer::start(1).unwrap());
    let cluster = server.access().connect().unwrap();
    cluster.create_topics(&["payments", "dead"], PARTITIONS).unwrap();
    let fails = [(); 4].map(|()| Arc::<AtomicBool>::default());
    let [first, closed, failed, killed] = fails.each_ref().map(|fails| start(&runtime, &server, fails));
    let mut browser = Browser::open(&format!("http://operator:{TOKEN}@{}/", first.address));
    browser.wait_for("#instances [data-label=Tasks]", "3|3|3|3");
    browser.wait_for("#health h2", "Healthy 4 of 4 instances running");
    let ((stop, stopped), input) = (mpsc::channel(), server.access().connect().unwrap());
    let payments = std::thread::spawn(move || send_payments(&input, &stopped));

    runtime.block_on(closed.app.close(CloseOptions::default())).unwrap();
    drop(closed.http);
    assert_never(&mut browser, &["Unhealthy"], 3);
    browser.wait_for("#health h2", "Healthy 3 of 3 instances running");
    browser.wait_for("#instances", "CLOSED");

    let gate = failed.gate.write().unwrap();
    browser.wait_for("#findings", &format!("2 instances are waiting for {}", failed.address));
    browser.wait_for("#findings li:first-child", &format!("{} is stalled", failed.address));
    browser.wait_for("#threads", "processing 100 %");
    check_layout(&mut browser, "waiting");
    drop(gate);
    browser.wait_for("#summary", "3 of 3 instances running");

    let malformed = (0..30).map(|n| (format!("malformed-{n}"), "?"));
    cluster.write("payments", StringSerde, StringSerde, malformed).unwrap();
    browser.wait_for(".metric:last-child", "Dead letters30since");
    let commits = failed.app.metrics().commits;
    until("the letters are committed", || {
        failed.app.metrics().commits > commits + 2
    });
    fails[2].store(true, Relaxed);
    runtime.block_on(failed.app.until_stopped()).unwrap_err();
    drop(failed.http);
    browser.wait_for("#health h2", "Unhealthy 2 of 2 instances running");
    let finding = browser.text("#findings li:first-child");
    assert!(
        finding.contains(&failed.address) && finding.contains("the model is missing"),
        "{finding}"
    );
    browser.wait_for(".metric:last-child", "Dead letters30since");

    drop(killed.http);
    runtime
        .block_on(killed.app.close(CloseOptions::default().timeout(seconds(0))))
        .unwrap_err();
    browser.wait_for("#findings", &format!("{} is gone", killed.address));
    browser.wait_for(".metric:last-child", "partial");
    check_layout(&mut browser, "departed");
    drop(stop);
    payments.join().unwrap();
    runtime.block_on(first.app.close(CloseOptions::default())).unwrap();
}
