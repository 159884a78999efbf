//! Requests as `POST`s to the HTTP service.
use millstream::{http::HttpService, prelude::*};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{REPLIES, REQUESTS, application, cluster};

const JSON: &str = "Authorization: Bearer s3cret\r\nContent-Type: application/json; charset=utf-8\r\n";

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Payment {
    cents: i64,
}
millstream::json_serde!(Payment);

/// Sends an HTTP request, and returns the status and the JSON body. `target` is the method and the path.
async fn call(port: u16, target: &str, headers: &str, body: &str) -> (u16, Value) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let head = format!("{target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}");
    let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, serde_json::from_str(body).expect(&response))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_post_returns_the_reply_or_an_error_as_json() {
    let (cluster, dir, builder) = (
        cluster(),
        tempfile::tempdir().unwrap(),
        StreamsBuilder::like_kafka_streams(),
    );
    let payments = builder.requests::<String, Payment>(REQUESTS, REPLIES);
    let payments = payments.filter(|_, payment| payment.cents != 0).repartition();
    let cards = payments.filter(|_, payment| payment.cents > 0).group_by_key();
    let sums = cards.reduce(|a, b| Payment {
        cents: a.cents + b.cents,
    });
    sums.to_stream().reply();
    let starting = application(&dir).http_token("s3cret");
    let client = cluster
        .requester::<String, Payment, Payment>(REQUESTS, REPLIES)
        .unwrap();
    let service = HttpService::new(starting.handle()).requests(client.max_pending(1).timeout(seconds(30)));
    let port = millstream_test_broker::free_ports(1).unwrap()[0];
    tokio::spawn(service.max_request_bytes(100).serve(port));
    let app = starting
        .start_on(cluster.clone(), builder.build().unwrap())
        .await
        .unwrap();

    let (card, five) = ("POST /requests/payments/card%201", r#"{"cents":5}"#);
    let with_id = format!("{JSON}Idempotency-Key: a\r\n");
    for (headers, cents) in [(&*with_id, 5), (JSON, 10), (&with_id, 5)] {
        assert_eq!(call(port, card, headers, five).await, (200, json!({ "cents": cents })));
    }
    let without_token = call(port, card, "Content-Type: application/json\r\n", five).await;
    assert_eq!(without_token.0, 401);
    for (target, headers, body, status) in [
        (card, JSON, r#"{"cents":"secret"}"#, 400),
        (card, JSON, &" ".repeat(101), 413),
        (card, "Authorization: Bearer s3cret\r\n", five, 415),
        (
            card,
            &format!("{JSON}Idempotency-Key: {}\r\n", "a".repeat(300)),
            five,
            400,
        ),
        ("POST /requests/other/card", JSON, five, 404),
        ("POST /requests/payments/", JSON, five, 400),
        ("POST /requests/payments/%FF", JSON, five, 400),
        ("POST /requests/payments/card?timeout_ms=soon", JSON, five, 400),
        ("POST /requests/payments/card?timeout_ms=30001", JSON, five, 400),
        ("POST /requests/payments/card?deadline_ms=-1", JSON, five, 400),
        ("GET /requests/payments/card", JSON, "", 405),
    ] {
        let (found, error) = call(port, target, headers, body).await;
        assert_eq!((found, &error["outcome"]), (status, &json!("rejected")), "{error}");
        assert!(!error["error"].as_str().unwrap().contains("secret"), "{error}");
    }
    let (status, error) = call(port, card, JSON, r#"{"cents":0}"#).await;
    assert_eq!((status, &error["outcome"]), (422, &json!("no_result")), "{error}");
    // The topology drops these two requests after its repartition, so they get no reply. The first request waits for
    // its timeout. The second exceeds `max_pending(1)`.
    let dropped = || {
        call(
            port,
            "POST /requests/payments/a?timeout_ms=500",
            JSON,
            r#"{"cents":-1}"#,
        )
    };
    let mut both: [_; 2] = tokio::join!(dropped(), dropped()).into();
    both.sort_by_key(|(status, _)| *status);
    let outcomes = both.map(|(status, error)| (status, error["outcome"].clone()));
    assert_eq!(outcomes, [(429, json!("overloaded")), (504, json!("unknown"))]);
    assert_eq!(call(port, card, JSON, five).await, (200, json!({ "cents": 15 })));
    assert_passes_deadline_and_trace(port, &cluster, card, five).await;
    app.close(CloseOptions::default()).await.unwrap();
}

async fn assert_passes_deadline_and_trace(port: u16, cluster: &MemoryCluster, card: &str, body: &str) {
    let traced = format!("{JSON}traceparent: 00-trace\r\n");
    assert_eq!(
        call(port, &format!("{card}?deadline_ms=60000"), &traced, body).await.0,
        200
    );
    for (topic, header) in [(REQUESTS, "millstream.deadline"), (REPLIES, "traceparent")] {
        let (bytes, mut count) = (|| OptionSerde::new(BytesSerde), 0);
        let mut reader = cluster
            .reader::<Option<Vec<u8>>, Option<Vec<u8>>>(
                topic,
                bytes(),
                bytes(),
                millstream::cluster::StartOffset::Earliest,
            )
            .unwrap();
        reader
            .read_to_end(|record| count += record.headers.iter().filter(|(name, _)| name == header).count())
            .unwrap();
        assert_eq!(count, 1, "{header}");
    }
}
