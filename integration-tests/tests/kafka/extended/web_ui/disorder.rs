//! The warning about records that are behind their partition, in the web UI.
use std::net::{SocketAddr, TcpStream};

use millstream::{http::HttpService, prelude::*};
use millstream_test_broker::free_ports;
use tokio::runtime::Runtime;

use super::{Browser, check_layout};
use crate::support::until;

#[test]
fn page_advises_a_bound_for_sorting() {
    let (runtime, cluster, state) = (
        Runtime::new().unwrap(),
        MemoryCluster::new(),
        tempfile::tempdir().unwrap(),
    );
    cluster.create_topics(&["steps", "paths"], 1).unwrap();
    let mut steps = cluster.writer("steps", StringSerde, StringSerde).unwrap();
    for (step, at_ms) in [("search", 1_000), ("pay", 6_000), ("cart", 2_543)] {
        (steps.send_at("ann".to_owned(), step.to_owned(), 1_700_000_000_000 + at_ms)).unwrap();
    }
    steps.flush().unwrap();
    let builder = StreamsBuilder::exact();
    let steps = builder.stream::<String, String>("steps").group_by_key();
    steps.reduce(|path, step| path + step).to_stream().to("paths");
    let app = KafkaStreams::builder("shop").state_dir(state.path());
    let app = runtime
        .block_on(app.start_on(cluster, builder.build().unwrap()))
        .unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], free_ports(1).unwrap()[0]));
    runtime.spawn(HttpService::new(app.handle()).serve(address.port()));
    until("the port is open", || TcpStream::connect(address).is_ok());

    let mut browser = Browser::open(&format!("http://{address}/"));
    browser.wait_for("#findings .warn", "1 record out of order");
    let code = browser.text("#findings code");
    assert!(
        code.contains("steps|") && code.contains("|.sort_within(millis(5300))|"),
        "{code}"
    );
    let tones = "const item = document.createElement('li'); item.className = 'run'; findings.append(item); \
        const style = getComputedStyle(item); style.getPropertyValue('--tone') === style.getPropertyValue('--faint')";
    assert_eq!(
        browser.evaluate(tones),
        true,
        "no line is green in a banner about a fault"
    );
    check_layout(&mut browser, "disorder");
    runtime.block_on(app.close(CloseOptions::default())).unwrap();
}
