//! What an application does with messages that it cannot copy.

use std::time::UNIX_EPOCH;

use amqprs::BasicProperties;
use millstream::connect::SourceOptions;
use millstream_connectors::RabbitMq;
use millstream_test_broker::RabbitServer;

use super::client::Client;
use crate::support::SECRET;
use crate::support::application::{Application, DEAD, MAX_BYTES, TOPIC};

#[tokio::test(flavor = "multi_thread")]
async fn invalid_messages_stop_the_application_or_become_dead_letters() {
    let server = RabbitServer::start_with("default_user = app\ndefault_pass = s3cret").unwrap();
    let client = Client::connect(server.port(), "app", SECRET).await;
    let url = format!("amqp://app:s3cret@127.0.0.1:{}", server.port());
    client.declare("q", "quorum").await;
    source(&client, &url).await;
    sink(&client, &url).await;
}

async fn source(client: &Client, url: &str) {
    let app = Application::new();
    let strict = |url: &str, queue| app.builder().source(TOPIC, RabbitMq::queue(url, queue));
    app.fails_to_start(strict(&url.replace(SECRET, "s3cret2"), "q"), "ACCESS_REFUSED")
        .await;
    app.fails_to_start(strict(url, "missing"), "no queue 'missing'").await;

    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let valid = |id| {
        BasicProperties::default()
            .with_message_id(id)
            .with_timestamp(now)
            .finish()
    };
    let cases = [
        (BasicProperties::default().with_timestamp(now).finish(), 1, "no ID"),
        (
            BasicProperties::default().with_message_id("1").finish(),
            1,
            "no timestamp",
        ),
        (valid("2").with_timestamp(1).finish(), 1, "retention.ms"),
        (valid("3"), MAX_BYTES, "MESSAGE_TOO_LARGE"),
    ];
    for (done, (properties, size, reason)) in cases.iter().enumerate() {
        let invalid = (properties.clone(), SECRET.repeat(*size));
        client.publish("q", [invalid, (valid(reason), "good".into())]).await;
        app.stops(strict(url, "q"), reason).await;
        assert_eq!(app.values().len(), done);
        let source = SourceOptions::new(RabbitMq::queue(url, "q")).dead_letter_topic(DEAD);
        app.run(app.builder().source(TOPIC, source)).await;
    }
    assert_eq!(app.values(), ["good"; 4]);
    app.assert_dead_letters(&cases.map(|(.., reason)| reason));
    assert!(client.take("q").await.is_empty());
}

async fn sink(client: &Client, url: &str) {
    let (app, sink) = (Application::new(), || RabbitMq::exchange(url, "q"));
    app.write(&[("a", "1"), (SECRET, SECRET), ("b", "3")]);
    for _ in 0..2 {
        app.run(app.lenient().sink(TOPIC, sink())).await;
    }
    let bodies = client.take("q").await.into_iter().map(|(.., body)| body);
    assert_eq!(Vec::from_iter(bodies), ["1", "3"]);
    app.assert_dead_letters(&["to no queue"]);
    app.write(&[(SECRET, SECRET)]);
    app.stops(app.builder().sink(TOPIC, sink()), "to no queue").await;
}
