//! What a browser gets without a token. It connects only through the loopback interface.
use std::net::TcpStream;

use millstream::{http::HttpService, prelude::*};
use millstream_test_broker::free_ports;
use serde_json::json;
use tokio::runtime::Runtime;

use super::Browser;
use crate::support::{TIMEOUT, until};

const SECRET: &str = "4111-1111-1111-1111";

fn visit(browser: &mut Browser, url: &str, expected: &str) -> String {
    browser.call("Page.navigate", &json!({ "url": url }));
    browser.wait_for("body", expected);
    browser.text("body")
}

fn listen(runtime: &Runtime, app: &KafkaStreams, address: (&'static str, u16)) {
    runtime.spawn(HttpService::new(app.handle()).serve_at(address));
    until("the port is open", || {
        TcpStream::connect(("127.0.0.1", address.1)).is_ok()
    });
}

#[test]
fn a_refused_browser_sees_the_remedy_and_no_record() {
    let (runtime, cluster, builder) = (Runtime::new().unwrap(), MemoryCluster::new(), StreamsBuilder::exact());
    cluster.create_topics(&["cards", "amounts"], 1).unwrap();
    (cluster.write("cards", StringSerde, StringSerde, [("ann", SECRET)])).unwrap();
    drop(builder.table_with::<String, String>("cards", "last"));
    (builder.stream::<String, String>("amounts"))
        .try_map_values(|text| serde_json::from_value::<i64>(text.as_str().into()))
        .for_each(|_, _| {});
    let (state, ports) = (tempfile::tempdir().unwrap(), free_ports(2).unwrap());
    let app = KafkaStreams::builder("shop").state_dir(state.path());
    let app = runtime.block_on(app.start_on(cluster.clone(), builder.build().unwrap()));
    let (app, local_service) = (app.unwrap(), Runtime::new().unwrap());
    runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap();
    listen(&local_service, &app, ("127.0.0.1", ports[0]));
    listen(&runtime, &app, ("0.0.0.0", ports[1]));

    let local = format!("http://localhost:{}", ports[0]);
    let refused = [
        (format!("http://other.example:{}", ports[0]), "host name"),
        (format!("http://localhost:{}", ports[1]), "other machines"),
    ];
    let mut browser = Browser::open("about:blank");
    visit(&mut browser, &format!("{local}/tables/last/ann"), SECRET);
    for (origin, cause) in &refused {
        let page = visit(&mut browser, origin, "Access refused");
        assert!(page.contains(cause) && page.contains("http_token"), "{page}");
        let statuses = "Promise.all(['/tables/last/ann', '/metrics'].map(async path => (await fetch(path)).status))";
        assert_eq!(browser.evaluate(statuses), json!([403, 200]));
    }

    // An open page whose instance is now reachable from other machines.
    visit(&mut browser, &local, "Healthy");
    drop(local_service);
    listen(&runtime, &app, ("0.0.0.0", ports[0]));
    browser.wait_for("#verdict", "Access refused");
    browser.wait_for("#findings", "http_token");

    (cluster.write("amounts", StringSerde, StringSerde, [("ann", SECRET)])).unwrap();
    let error = runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap_err();
    assert!(error.to_string().contains(SECRET), "{error}");
    let probe = visit(&mut browser, &format!("{local}/live"), "topic amounts");
    assert!(!probe.contains(SECRET), "{probe}");
}
