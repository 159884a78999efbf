//! Who may read state over HTTP. Every client connects through the loopback interface.
#![cfg(feature = "http")]

use millstream::{ErrorKind, http::HttpService, prelude::*};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{
    http::{free_port, until_listening},
    support::{TIMEOUT, assert_error, caught_up_app, close, site::TestEnv},
};

const SECRET: &str = "4111-1111-1111-1111";
const ALL_INTERFACES: &str = "0.0.0.0";
const LOOPBACK: &str = "127.0.0.1";
const LOCALHOST: &str = "Host: localhost";

async fn send(port: u16, target: &str, headers: &str) -> (u16, String) {
    let mut stream = TcpStream::connect((LOOPBACK, port)).await.unwrap();
    let request = format!("{target} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    (response.split(' ').nth(1).unwrap().parse().unwrap(), response)
}

fn cards() -> (TestEnv, Topology) {
    let (env, builder) = (TestEnv::new(&["cards"], 2), StreamsBuilder::exact());
    let cards = builder.stream::<String, String>("cards").group_by_key();
    drop(cards.reduce_with(|_, last| last.clone(), "last"));
    (env.cluster.write("cards", StringSerde, StringSerde, [("ann", SECRET)])).unwrap();
    (env, builder.build().unwrap())
}

async fn listen(app: &KafkaStreamsBuilder, host: &'static str, port: u16) {
    tokio::spawn(HttpService::new(app.handle()).serve_at((host, port)));
    until_listening(port).await;
}

async fn serve_cards(
    host: &'static str,
    configure: impl FnOnce(KafkaStreamsBuilder) -> KafkaStreamsBuilder,
) -> (u16, KafkaStreams, TestEnv) {
    let ((env, topology), port) = (cards(), free_port());
    let app = configure(env.app());
    listen(&app, host, port).await;
    (port, caught_up_app(app, &env.cluster, topology).await, env)
}

async fn serves_rows(port: u16, headers: &str) -> bool {
    send(port, "GET /tables/last", headers).await.1.contains(SECRET)
}

async fn assert_only_probes_and_metrics(port: u16, headers: &str) {
    for target in [
        "GET /tables/last",
        "GET /tables/last/ann",
        "GET /tables",
        "POST /instance/rows/last?partition=0&ask=latest",
        "POST /requests/cards/ann",
        "GET /status",
        "GET /page/overview",
        "GET /topology",
        "GET /",
    ] {
        let (status, text) = send(port, target, headers).await;
        assert_eq!(status, 403, "{target}: {text}");
        assert!(
            text.contains("http_token") && text.contains("allow_anonymous"),
            "{text}"
        );
    }
    for target in ["GET /live", "GET /ready", "GET /serving", "GET /metrics"] {
        let (status, text) = send(port, target, headers).await;
        assert!(status == 200 && !text.contains(SECRET), "{target}: {text}");
    }
}

/// A proxy or a sidecar connects from loopback too, so the listener's address decides, not the client's.
#[tokio::test(flavor = "multi_thread")]
async fn a_listener_on_all_interfaces_serves_no_rows_without_a_token() {
    let (port, app, _env) = serve_cards(ALL_INTERFACES, |app| app).await;
    assert_only_probes_and_metrics(port, LOCALHOST).await;
    close(app).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_or_allow_anonymous_opens_a_listener_on_all_interfaces() {
    let (port, app, _env) = serve_cards(ALL_INTERFACES, |app| app.allow_anonymous(true)).await;
    assert!(serves_rows(port, "Host: shop-1.example").await);
    close(app).await;
    let (port, app, _env) = serve_cards(ALL_INTERFACES, |app| app.allow_anonymous(true).http_token("t0ken")).await;
    assert!(serves_rows(port, "Host: shop-1.example\r\nAuthorization: Bearer t0ken").await);
    assert_eq!(send(port, "GET /tables/last", LOCALHOST).await.0, 401);
    close(app).await;
}

/// A browser sends a foreign name for a page whose host name has come to resolve to 127.0.0.1 (DNS rebinding).
#[tokio::test(flavor = "multi_thread")]
async fn a_loopback_listener_serves_no_rows_under_a_foreign_host_name() {
    let (port, app, _env) = serve_cards(LOOPBACK, |app| app.application_server("shop-1.example", 1)).await;
    for host in [
        "localhost",
        "LocalHost:80",
        "127.0.0.1:80",
        "[::1]:80",
        "shop-1.example:80",
    ] {
        assert!(serves_rows(port, &format!("Host: {host}")).await, "{host}");
    }
    for host in ["other.example:80", "localhost.example", "127.0.0.1.example"] {
        assert_only_probes_and_metrics(port, &format!("Host: {host}")).await;
    }
    close(app).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_that_would_refuse_the_queries_of_the_others_does_not_start() {
    for is_custom_server in [false, true] {
        let ((env, topology), port) = (cards(), free_port());
        let app = env.app().application_server(LOOPBACK, port);
        match is_custom_server {
            true => drop(HttpService::new(app.handle()).router()),
            false => listen(&app, ALL_INTERFACES, port).await,
        }
        let error = app.start_on(env.cluster.clone(), topology).await.unwrap_err();
        assert_error(&error, ErrorKind::Configuration, "application_server");
        assert!(error.to_string().contains("http_token"), "{error}");
        assert_eq!(env.cluster.topics(), ["cards"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_would_refuse_every_request_does_not_listen() {
    let (_, app, env) = serve_cards(LOOPBACK, |app| app).await;
    env.cluster.create_topics(&["replies"], 1).unwrap();
    let client = env.cluster.requester::<String, String, String>("cards", "replies");
    let service = HttpService::new(app.handle()).requests(client.unwrap());
    let served = tokio::time::timeout(seconds(5), service.serve_at((ALL_INTERFACES, free_port()))).await;
    assert_error(&served.unwrap().unwrap_err(), ErrorKind::Configuration, "requests");
    close(app).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_liveness_probe_shows_an_error_only_to_a_client_that_may_read_state() {
    let (env, builder, ports) = (cards().0, StreamsBuilder::exact(), [free_port(), free_port()]);
    (builder.stream::<String, String>("cards"))
        .try_map_values(|text| serde_json::from_value::<i64>(text.as_str().into()))
        .for_each(|_, _| {});
    let topology = builder.build().unwrap();
    for (port, has_token) in ports.into_iter().zip([true, false]) {
        let (app, trusted) = match has_token {
            true => (env.app().http_token("t0ken"), "Host: x\r\nAuthorization: Bearer t0ken"),
            false => (env.app(), LOCALHOST),
        };
        listen(&app, LOOPBACK, port).await;
        env.run_as(app, topology.clone()).await.unwrap_err();
        let (status, text) = send(port, "GET /live", "Host: other.example").await;
        assert!(status == 503 && !text.contains(SECRET), "{text}");
        assert!(text.contains("Processing") && text.contains("topic cards"), "{text}");
        assert!(send(port, "GET /live", trusted).await.1.contains(SECRET));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_and_clients_agree_on_a_token_with_an_umlaut_and_a_newline() {
    let ((env, topology), mut instances) = (cards(), Vec::new());
    for name in ["a", "b"] {
        let (port, app) = (free_port(), env.app().state_dir(env.dir.path().join(name)));
        let app = app.http_token("schl\u{fc}ssel\n").application_server(LOOPBACK, port);
        let app = app.probing_interval(seconds(1));
        listen(&app, ALL_INTERFACES, port).await;
        instances.push((port, caught_up_app(app, &env.cluster, topology.clone()).await));
    }
    let has_task = |app: &KafkaStreams| app.metrics_handle().report().tasks.iter().any(|task| task.is_running);
    env.until("both have a task", || instances.iter().all(|(_, app)| has_task(app)))
        .await;
    for (port, app) in &instances {
        let remote = app.remote(&app.store::<String, String>("last").unwrap()).unwrap();
        let row = remote.timeout(TIMEOUT).get(&"ann".to_owned()).await.unwrap();
        assert_eq!(row.as_deref(), Some(SECRET));
        // The second is `ann:schlüssel`.
        for credentials in ["Bearer schl\u{fc}ssel", "Basic YW5uOnNjaGzDvHNzZWw="] {
            let headers = format!("{LOCALHOST}\r\nAuthorization: {credentials}");
            assert!(send(*port, "GET /tables/last/ann", &headers).await.1.contains(SECRET));
        }
    }
}
