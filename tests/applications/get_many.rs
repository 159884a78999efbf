//! Queries of several keys: local, remote and over HTTP.
#![cfg(feature = "http")]

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
};

use axum::{extract::Request, http::StatusCode, middleware::map_request};
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use millstream::{ErrorKind, http::HttpService, prelude::*};

use crate::{
    http::{free_port, get, serve},
    support::{
        self, TIMEOUT, assert_error, caught_up_app,
        site::{ago, topology},
        until, write_timed,
    },
};

#[derive(Default)]
struct Peer {
    requests: AtomicUsize,
    /// Whether it requires the parameter `partition`, as earlier releases do.
    rejects_batches: AtomicBool,
}

async fn serve_peer(app: &KafkaStreams, port: u16) -> Arc<Peer> {
    let (peer, listener) = (
        Arc::<Peer>::default(),
        tokio::net::TcpListener::bind(("127.0.0.1", port)).await.unwrap(),
    );
    let shared = peer.clone();
    let router = HttpService::new(app.handle())
        .router()
        .layer(map_request(move |request: Request| {
            shared.requests.fetch_add(1, SeqCst);
            let is_known = !shared.rejects_batches.load(SeqCst) || request.uri().to_string().contains("partition=");
            std::future::ready(is_known.then_some(request).ok_or(StatusCode::BAD_REQUEST))
        }));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (client, service) = (TokioIo::new(client), TowerToHyperService::new(router.clone()));
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(client, service));
        }
    });
    peer
}

/// The key `kN` has the sum N. Producers have put `k1` into a partition other than its default one.
fn cluster(time: i64) -> MemoryCluster {
    let cluster = support::cluster();
    cluster.create_topics(&["in"], 6).unwrap();
    write_timed(&cluster, "in", (2..30).map(|n| (format!("k{n}"), n, time)));
    let (mut writer, other) = (
        support::RawWriter::new(&cluster, "in"),
        (millstream::partition_of(b"k1", 6) + 1) % 6,
    );
    writer.send(other, Some(b"k1"), Some(&1_i64.to_be_bytes()), Some(time));
    writer.flush();
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_are_returned_in_key_order_with_one_request_per_instance() {
    let topology = topology(|builder| {
        let numbers = builder.stream::<String, i64>("in").group_by_key();
        drop(numbers.reduce_with(|a, b| a + b, "sums"));
        drop(
            numbers
                .windowed_by(TimeWindows::of(millis(1)).grace(hours(1)))
                .reduce_with(|a, b| a + b, "windows"),
        );
    });
    let (time, dirs, ports) = (
        ago(0),
        [(); 2].map(|()| tempfile::tempdir().unwrap()),
        [free_port(), free_port()],
    );
    let (cluster, builder) = (cluster(time), |n: usize| {
        support::app(dirs[n].path())
            .application_server("127.0.0.1", ports[n])
            .allow_anonymous(true)
    });
    let numbers = || (0..40).rev().chain([7, 7]);
    let keys = Vec::from_iter(numbers().map(|n| format!("k{n}")));
    let expected = Vec::from_iter(numbers().map(|n: i64| (1..30).contains(&n).then_some(n)));

    let app = caught_up_app(builder(0), &cluster, topology.clone()).await;
    let sums = app.store::<String, i64>("sums").unwrap();
    let (local, remote) = (app.local(&sums).unwrap(), app.remote(&sums).unwrap().timeout(TIMEOUT));
    assert_eq!(*local.get_many(&keys).unwrap(), expected);
    assert!(local.get_many(&[]).unwrap().is_empty() && remote.get_many(&[]).await.unwrap().is_empty());
    let too_many = vec![String::new(); 1_001];
    for result in [local.get_many(&too_many), remote.get_many(&too_many).await] {
        assert_error(&result.unwrap_err(), ErrorKind::Processing, "the limit is 1000");
    }

    let other = caught_up_app(builder(1), &cluster, topology).await;
    let (peer, moved) = (serve_peer(&other, ports[1]).await, other.local(&sums).unwrap());
    let has_moved = |partition: &i32| moved.clone().in_partition(*partition).get(&keys[0]).is_ok();
    until("half of the tasks have moved", || (0..6).filter(has_moved).count() == 3).await;
    assert_eq!(local.get_many(&keys).unwrap_err().kind(), ErrorKind::NotHere);
    peer.rejects_batches.store(true, SeqCst);
    assert_eq!(*remote.get_many(&keys).await.unwrap(), expected);
    peer.rejects_batches.store(false, SeqCst);
    let trusting = remote.clone().assume_default_partitioner();
    for (remote, range, requests) in [(&remote, 10..38, 1), (&remote, 0..42, 2), (&trusting, 0..38, 1)] {
        peer.requests.store(0, SeqCst);
        assert_eq!(*remote.get_many(&keys[range.clone()]).await.unwrap(), expected[range]);
        assert_eq!(peer.requests.load(SeqCst), requests);
    }
    let window = Window {
        start: time,
        end: time + 1,
    };
    let windowed = Vec::from_iter(keys.into_iter().map(|key| Windowed { key, window }));
    let windows = app
        .remote(&app.handle().windows::<String, i64>("windows").unwrap())
        .unwrap();
    peer.requests.store(0, SeqCst);
    assert_eq!(*windows.get_many(&windowed).await.unwrap(), expected);
    assert_eq!(peer.requests.load(SeqCst), 2);
    serve(&app, ports[0]).await;
    check_http(ports[0], time).await;
}

async fn check_http(port: u16, time: i64) {
    let row = |n: i64| format!(r#"{{"key":"k{n}","value":{n},"timestamp":{time}}}"#);
    for (query, expected) in [
        ("key=k9&key=absent&key=k1", format!("[{},null,{}]", row(9), row(1))),
        ("key=k9&many=true", format!("[{}]", row(9))),
        ("many=true", "[]".to_owned()),
        ("key=k9", row(9)),
    ] {
        assert_eq!(get(port, &format!("/tables/sums?{query}"), "").await, (200, expected));
    }
    for (query, expected, words) in [
        (&*"key=a&".repeat(1_001), 400, "the limit is 1000"),
        ("key=a&key=b&as_of=1", 404, "keeps no history"),
    ] {
        let (status, body) = get(port, &format!("/tables/sums?{query}"), "").await;
        assert!(status == expected && body.contains(words), "{status} {body}");
    }
}
