//! Rolling features, top N and collections in a running application: backlogs, queries, metrics and standby replicas.

use millstream::{ErrorKind, prelude::*};

use crate::support::{
    TIMEOUT, caught_up_app, close, cluster_with, cluster_with_heartbeat, exactly_once_app, start_app, until,
};

const START_MS: i64 = 1_700_000_000_000;
const CARDS: [&str; 4] = ["a", "ab", "b", "c"];

struct LastTwo;

impl FixedKeyProcessor<String, i64, i64> for LastTwo {
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, String, i64>,
        record: FixedKeyRecord<'_, String, i64>,
    ) -> Result<(), BoxError> {
        let list = ctx.store::<ListStore<String, i64>>("last")?;
        list.push(record.key(), record.value())?;
        list.keep_last(record.key(), 2)?;
        Ok(ctx.forward(record)?)
    }
}

/// Returns a cluster with a backlog of payments, a topology, and its payment count feature. Payment `n` is made at
/// second `n` with card `n % 4`. The input is keyed by payment, so the topology must repartition it by card.
fn backlog(payments: i64) -> (MemoryCluster, Topology, Feature<i64>) {
    let builder = StreamsBuilder::like_kafka_streams();
    let mut f = Rolling::<i64>::named("card").grace(minutes(2));
    let [count] = f.count("payments", [minutes(10)]);
    let input = builder.stream(Consumed::<String, i64>::topic("in").event_time(|n: &i64| START_MS + n * 1_000));
    let last = Processing::new().with_store(Store::<String, Vec<i64>>::list("last"));
    let counts = input
        .group_by(|_, n| CARDS[*n as usize % 4].to_owned())
        .rolling(f, move |_, r| r[count]);
    let counts = counts.process_values_with(|| LastTwo, last).to_table();
    let _ = counts.top_n("busiest", 3, |_, _| "all".to_owned(), |count| *count);
    let cluster = cluster_with_heartbeat(50, &["in"], 4);
    cluster
        .write("in", StringSerde, I64Serde, (0..payments).map(|n| (n.to_string(), n)))
        .unwrap();
    (cluster, builder.build().unwrap(), count)
}

fn app(dir: &tempfile::TempDir) -> millstream::KafkaStreamsBuilder {
    exactly_once_app("cards", dir.path(), millis(30))
}

fn keys<V>(scan: impl Iterator<Item = Result<(String, V), millstream::Error>>) -> Vec<String> {
    let mut keys: Vec<_> = scan.map(|row| row.unwrap().0).collect();
    keys.sort();
    keys
}

#[tokio::test]
async fn a_repartitioned_backlog_is_complete_and_can_be_queried() {
    let ((cluster, topology, count), dir) = (backlog(2_000), tempfile::tempdir().unwrap());
    let app = caught_up_app(app(&dir), &cluster, topology.clone()).await;
    let features = app
        .local(&topology.queryable::<String, Features>("card").unwrap())
        .unwrap();
    let (a, ab, b) = ("a".to_owned(), "ab".to_owned(), "b".to_owned());
    assert!(features.all().all(|row| row.unwrap().1[count] == 151));
    assert_eq!(
        features
            .get_as_of(&a, START_MS + 2_400_000)
            .unwrap()
            .value
            .unwrap()
            .value[count],
        50
    );
    assert_eq!(
        features.get_as_of(&a, START_MS).err().unwrap().kind(),
        ErrorKind::Topology
    );
    assert!(features.get(&"none".to_owned()).unwrap().is_none());
    assert_eq!(keys(features.reverse_all()), CARDS);
    assert_eq!(keys(features.prefix(b"a")), ["a", "ab"]);
    let last = app
        .local(&topology.queryable::<String, Vec<i64>>("last").unwrap())
        .unwrap();
    assert_eq!(last.get(&a).unwrap().value.unwrap(), [151, 151]);
    assert_eq!(keys(last.range(Some(&ab), Some(&b)).unwrap()), ["ab", "b"]);
    let busiest = app
        .local(&topology.queryable::<String, Vec<(String, i64)>>("busiest").unwrap())
        .unwrap();
    assert_eq!(
        busiest.get(&"all".to_owned()).unwrap().value.unwrap(),
        [(a, 151), (ab, 151), (b, 151)]
    );
    for name in ["card", "last", "busiest", "busiest-ranks", "busiest-lists"] {
        until(name, || {
            app.metrics_handle()
                .report()
                .stores
                .iter()
                .any(|store| *store.store == *name && store.rows.is_some())
        })
        .await;
    }
    close(app).await;
}

#[tokio::test]
async fn preview_equals_the_later_result_with_a_custom_partitioner() {
    let (builder, mut f) = (StreamsBuilder::like_kafka_streams(), Rolling::<i64>::named("card"));
    f.sum("sum", [days(1)], |n| *n);
    f.distinct("values", [days(1)], |n| *n);
    f.last("last", 2, [days(1)], |n| *n);
    let query = f.queryable::<String>();
    let payments = builder.stream(Consumed::<String, i64>::topic("in").event_time(|n: &i64| START_MS + n));
    // Partition by key length, so that the keys are not in their default partitions, which a query tries first.
    let by_length = Repartitioned::named("by-length")
        .partitioner(|_: &str, key: &String, _: &i64, _: i32| Some(vec![key.len() as i32]));
    let cards = payments.repartition_with(by_length).group_by_key();
    cards.rolling(f, |_, r| r.columns()).to("out");
    let (cluster, dir) = (cluster_with(&["in", "out"], 4), tempfile::tempdir().unwrap());
    let app = start_app(app(&dir), &cluster, builder.build().unwrap()).await;
    let (local, mut previews) = (app.local(&query).unwrap(), Vec::new());
    for n in [5i64, 9, 7] {
        app.until_caught_up(TIMEOUT).await.unwrap();
        for card in CARDS.map(str::to_owned) {
            let preview = local.preview(&card, &n, START_MS + n).unwrap();
            previews.push((card, preview.columns()));
        }
        cluster
            .write("in", StringSerde, I64Serde, CARDS.map(|card| (card, n)))
            .unwrap();
    }
    app.until_caught_up(TIMEOUT).await.unwrap();
    let mut results: Vec<(String, FeatureColumns)> = cluster.read("out", StringSerde, json()).unwrap();
    results.sort_by(|a, b| a.0.cmp(&b.0));
    previews.sort_by(|a, b| a.0.cmp(&b.0));
    assert_eq!(previews, results);
    assert_eq!(results[2].1.get("card_sum_1d"), Some(12.0));
    close(app).await;
}

#[cfg(feature = "http")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standby_replicas_and_other_instances_serve_queries() {
    use crate::http::{free_port, get};
    let (cluster, topology, count) = backlog(100);
    let mut instances = Vec::new();
    for _ in 0..2 {
        let (port, dir) = (free_port(), tempfile::tempdir().unwrap());
        let starting = app(&dir).standby_replicas(1).application_server("127.0.0.1", port);
        tokio::spawn(millstream::http::HttpService::new(starting.handle()).serve(port));
        instances.push((
            starting.start_on(cluster.clone(), topology.clone()).await.unwrap(),
            port,
            dir,
        ));
    }
    instances[0].0.until_caught_up(TIMEOUT).await.unwrap();
    let query = topology.queryable::<String, Features>("card").unwrap();
    for (app, port, _) in &instances {
        let (local, remote) = (app.local(&query).unwrap().with_standbys(), app.remote(&query).unwrap());
        for card in CARDS.map(str::to_owned) {
            until("a replica", || {
                local.get(&card).is_ok_and(|r| r.value.is_some_and(|r| r[count] == 25))
            })
            .await;
            assert_eq!(
                remote
                    .get_as_of(&card, START_MS + 660_000)
                    .await
                    .unwrap()
                    .value
                    .unwrap()
                    .value[count],
                10
            );
        }
        for (card, expected) in [("a", 11), ("ab", 11), ("b", 11), ("c", 11), ("new", 1), ("other", 1)] {
            let (card, time) = (card.to_owned(), START_MS + 660_000);
            assert_eq!(remote.preview(&card, &0i64, time).await.unwrap()[count], expected);
            until("all replicas", || {
                local.preview(&card, &0i64, time).is_ok_and(|r| r[count] == expected)
            })
            .await;
            let late = remote.preview(&card, &0i64, -1).await.unwrap_err();
            assert_eq!(
                (late.kind(), late.to_string().contains("late")),
                (ErrorKind::Topology, true)
            );
        }
        let (_, body) = get(*port, &format!("/tables/card/a?as_of={}", START_MS + 660_000), "").await;
        assert!(
            body.contains(r#""horizon_ms":600000"#) && body.contains(r#""value":10"#),
            "{body}"
        );
        for (path, value) in [
            ("/tables/last/a", r#""value":["#),
            ("/tables/busiest/all", r#""value":[[""#),
        ] {
            let (_, body) = get(*port, path, "").await;
            assert!(body.contains(value), "{body}");
        }
    }
    for (app, _, _dir) in instances {
        close(app).await;
    }
}
