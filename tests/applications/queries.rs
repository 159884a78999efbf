//! Interactive queries return committed rows from every kind of store, on any thread.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use millstream::{ErrorKind, GroupProtocol, KafkaStreams, KafkaStreamsBuilder, prelude::*, queries::Freshness};

use crate::{
    shop::counting,
    support::{TIMEOUT, caught_up_app, close, cluster_with_heartbeat, exactly_once_app, start_app, until, write_timed},
};

fn cluster(topics: &[&str], partitions: i32) -> MemoryCluster {
    cluster_with_heartbeat(100, topics, partitions)
}

fn app(name: &str, dir: &std::path::Path) -> KafkaStreamsBuilder {
    exactly_once_app(name, dir, millis(30))
}

async fn start_and_catch_up(dir: &std::path::Path, cluster: MemoryCluster, builder: &StreamsBuilder) -> KafkaStreams {
    caught_up_app(app("kinds", dir), &cluster, builder.build().unwrap()).await
}

#[tokio::test]
async fn tables_serve_key_and_range_queries() {
    let builder = StreamsBuilder::like_kafka_streams();
    let input = builder.stream::<String, i64>("in");
    let sums = input.group_by_key().reduce(|sum, n| sum + n).queryable();
    let rates = builder.global_table::<String, i64>("rates").queryable();
    let cluster = cluster(&["in", "rates"], 2);
    write_timed(
        &cluster,
        "in",
        [("ann", 1, 1_000), ("ann", 5, 70_000), ("ben", 7, 70_000)],
    );
    cluster.write("rates", StringSerde, I64Serde, [("usd", 7)]).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let app = start_and_catch_up(dir.path(), cluster, &builder).await;

    let ann = "ann".to_owned();
    let sums = app.local(&sums).unwrap();
    let sum = sums.get(&ann).unwrap();
    assert_eq!((sum.value, sum.freshness), (Some(6), Freshness::Current));
    assert_eq!(*sums.get(&"eve".into()).unwrap(), None);
    assert_eq!(sums.get_with_timestamp(&ann).unwrap().unwrap().timestamp, 70_000);
    let all: BTreeMap<String, i64> = sums.all().collect::<Result<_, _>>().unwrap();
    assert_eq!(all, BTreeMap::from([(ann.clone(), 6), ("ben".into(), 7)]));
    let from_b = sums.range(Some(&"b".into()), None).unwrap();
    assert_eq!(from_b.map(|row| row.unwrap().0).collect::<Vec<_>>(), ["ben"]);
    assert_eq!(sums.prefix(b"an").count(), 1);
    assert_eq!(*app.local(&rates).unwrap().get(&"usd".into()).unwrap(), Some(7));

    let handle = app.handle();
    close(app).await;
    let gone = sums.get(&ann).unwrap_err();
    assert!(matches!(gone.kind(), ErrorKind::NotHere | ErrorKind::Retry), "{gone}");
    assert!(!handle.is_live());
}

#[tokio::test]
async fn window_session_and_versioned_stores_serve_time_queries() {
    let builder = StreamsBuilder::like_kafka_streams();
    let input = builder.stream::<String, i64>("in");
    let minutes = TimeWindows::of(minutes(1));
    let kept = Materialized::named("a-minute").retention(hours(1));
    let windows = input.group_by_key().windowed_by(minutes).count_with(kept).queryable();
    let visits = SessionWindows::of(seconds(10));
    let kept = Materialized::named("visits").retention(hours(1));
    let sessions = input.group_by_key().windowed_by(visits).count_with(kept).queryable();
    let prices = builder
        .table_with::<String, i64>("prices", Materialized::named("prices").versioned(hours(1)))
        .queryable();
    let cluster = cluster(&["in", "prices"], 2);
    let visits = [
        ("ann", 1, 1_000),
        ("ann", 2, 5_000),
        ("ann", 3, 70_000),
        ("ben", 7, 70_000),
    ];
    write_timed(&cluster, "in", visits);
    write_timed(&cluster, "prices", [("tea", 3, 1_000), ("tea", 5, 2_000)]);
    let dir = tempfile::tempdir().unwrap();
    let app = start_and_catch_up(dir.path(), cluster, &builder).await;

    let (ann, tea) = ("ann".to_owned(), "tea".to_owned());
    let windows = app.local(&windows).unwrap();
    let counts = windows.fetch(&ann, 0, i64::MAX).unwrap();
    let rows: Vec<_> = counts.iter().map(|(w, n)| (w.start, w.end, *n)).collect();
    assert_eq!(rows, [(0, 60_000, 2), (60_000, 120_000, 1)]);
    let first = Windowed {
        key: ann.clone(),
        window: Window { start: 0, end: 60_000 },
    };
    assert_eq!(*windows.get(&first).unwrap(), Some(2));
    assert_eq!(windows.all().map(|row| row.unwrap().1).sum::<i64>(), 4);
    assert_eq!(windows.get_as_of(&first, 0).unwrap_err().kind(), ErrorKind::Topology);

    let sessions = app.local(&sessions).unwrap();
    let visits = sessions.fetch(&ann, 0, i64::MAX).unwrap();
    let rows: Vec<_> = visits.iter().map(|(w, n)| (w.start, w.end, *n)).collect();
    assert_eq!(rows, [(1_000, 5_000, 2), (70_000, 70_000, 1)]);

    let prices = app.local(&prices).unwrap();
    assert_eq!(prices.get(&tea).unwrap().unwrap(), 5);
    assert_eq!(prices.get_as_of(&tea, 1_500).unwrap().unwrap().value, 3);
    assert_eq!(prices.history(&tea, 0, 9_000).unwrap().len(), 2);

    let by_name = app.store::<String, i64>("prices").unwrap();
    assert_eq!(*app.local(&by_name).unwrap().get(&tea).unwrap(), Some(5));
    let unknown = app.store::<String, i64>("price").unwrap_err();
    assert_eq!(unknown.kind(), ErrorKind::Topology);
}

/// A reader thread queries one sum while the input is processed. The sum must never decrease.
#[tokio::test]
async fn concurrent_readers_see_only_committed_state() {
    let builder = StreamsBuilder::like_kafka_streams();
    let twice = |_: &Option<String>, n: &i64| [("a".to_owned(), *n), ("b".to_owned(), *n)];
    let sums = builder
        .stream::<Option<String>, i64>("in")
        .flat_map(twice)
        .repartition()
        .group_by_key()
        .reduce(|sum, n| sum + n)
        .queryable();
    let cluster = cluster(&["in"], 1);
    let dir = tempfile::tempdir().unwrap();
    let app = start_app(app("both", dir.path()), &cluster, builder.build().unwrap()).await;
    let (done, local) = (Arc::new(AtomicBool::new(false)), app.local(&sums).unwrap());
    let reader = std::thread::spawn({
        let done = done.clone();
        move || {
            let (mut last, mut reads) = (0, 0_u64);
            while !done.load(SeqCst) {
                let Ok(sum) = local.get(&"a".into()) else { continue };
                let sum = sum.unwrap_or(0);
                assert!(sum >= last, "{sum} after {last}");
                (last, reads) = (sum, reads + 1);
            }
            reads
        }
    });
    for _ in 0..50 {
        cluster
            .write(
                "in",
                OptionSerde::new(StringSerde),
                I64Serde,
                std::iter::repeat_n((None::<String>, 1_i64), 100),
            )
            .unwrap();
    }
    app.until_caught_up(TIMEOUT).await.unwrap();
    done.store(true, SeqCst);
    assert!(reader.join().unwrap() > 100);
    let local = app.local(&sums).unwrap();
    assert_eq!(
        (*local.get(&"a".into()).unwrap(), *local.get(&"b".into()).unwrap()),
        (Some(5_000), Some(5_000))
    );
    close(app).await;
}

async fn standbys_serve_queries(protocol: GroupProtocol) {
    let (topology, counts) = counting();
    let cluster = cluster(&["in"], 4);
    let keys: Vec<String> = (0..40).map(|n| format!("key-{n}")).collect();
    let records = keys.iter().map(|key| (key.as_str(), 1_i64));
    cluster.write("in", StringSerde, I64Serde, records).unwrap();
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut apps = Vec::new();
    for dir in &dirs {
        let app = app("copies", dir.path()).group_protocol(protocol).standby_replicas(1);
        apps.push(app.start_on(cluster.clone(), topology.clone()).await.unwrap());
    }
    let locals = || apps.iter().map(|app| app.local(&counts).unwrap());
    let serving_instances = |key: &String| {
        locals()
            .filter(|local| local.get(key).is_ok_and(|n| *n == Some(1)))
            .count()
    };
    until("each key is on one instance", || {
        keys.iter().all(|key| serving_instances(key) == 1)
    })
    .await;
    let not_here = locals().find_map(|local| local.get(&keys[0]).err()).unwrap();
    assert_eq!(not_here.kind(), ErrorKind::NotHere, "{not_here}");
    let with_standbys = |key: &String| {
        let results = locals().filter_map(|local| local.with_standbys().get(key).ok());
        results
            .filter(|n| n.value == Some(1))
            .map(|n| n.freshness)
            .collect::<Vec<_>>()
    };
    let is_known = |freshness: &Freshness| matches!(freshness, Freshness::Copy(Some(behind)) if *behind < TIMEOUT);
    until("the standby replica serves queries", || {
        let seen = with_standbys(&keys[0]);
        seen.len() == 2 && seen.contains(&Freshness::Current) && seen.iter().any(is_known)
    })
    .await;
    for app in apps {
        close(app).await;
    }
}

#[tokio::test]
async fn standbys_serve_stale_reads_on_request_and_report_staleness() {
    standbys_serve_queries(GroupProtocol::Streams).await;
}

#[tokio::test]
async fn standbys_serve_queries_in_classic_groups() {
    standbys_serve_queries(GroupProtocol::Classic).await;
}

#[tokio::test]
async fn paused_application_keeps_its_tasks_and_resumes() {
    let builder = StreamsBuilder::like_kafka_streams();
    let counts = builder.stream::<String, i64>("in").group_by_key().count().queryable();
    let cluster = cluster(&["in"], 1);
    let dir = tempfile::tempdir().unwrap();
    let starting = app("paused", dir.path());
    let handle = starting.handle();
    assert_eq!(handle.local(&counts).unwrap_err().kind(), ErrorKind::Retry);
    let app = start_app(starting, &cluster, builder.build().unwrap()).await;
    handle.caught_up(TIMEOUT).await.unwrap();
    handle.pause().unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    cluster.write("in", StringSerde, I64Serde, [("a", 1)]).unwrap();
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(handle.is_paused() && handle.is_live());
    assert_eq!(handle.lag().await.unwrap(), 1);
    handle.resume().unwrap();
    handle.caught_up(TIMEOUT).await.unwrap();
    assert_eq!(*app.local(&counts).unwrap().get(&"a".into()).unwrap(), Some(1));
    close(app).await;
}
