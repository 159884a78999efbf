//! Output tables: compacted topics, and the targets of sinks that keep the last value of each key.
use std::sync::{Arc, Mutex};

use millstream::{
    connect::{ConnectError, Sink, SinkPartition, SinkRecord, SinkWriter},
    internal::versions,
    replay::MemoryInput,
    versions::Correction,
};

use super::*;
use crate::support::{close, drain, records_in, set_topic_config, visit_partition, visit_records};

#[derive(Clone, Default)]
pub(super) struct Database(Arc<Mutex<BTreeMap<String, i64>>>);

impl Database {
    pub(super) fn rows(&self) -> BTreeMap<String, i64> {
        self.0.lock().unwrap().clone()
    }
}

#[async_trait]
impl Sink for Database {
    fn describe(&self) -> String {
        "database".to_owned()
    }
    fn keeps_last_value(&self) -> bool {
        true
    }
    async fn check(&self) -> Result<(), ConnectError> {
        Ok(())
    }
    async fn open(&self, _: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl SinkWriter for Database {
    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        let mut rows = self.0.lock().unwrap();
        for record in records {
            let key = String::from_utf8(record.key.clone().unwrap()).unwrap();
            match &record.value {
                Some(bytes) => rows.insert(key, i64::from_be_bytes(bytes[..].try_into().unwrap())),
                None => rows.remove(&key),
            };
        }
        Ok(())
    }
}

/// Writes the sum of each card's payments, times `factor`.
pub(super) fn summing(source: impl Into<Consumed<String, i64>>, factor: i64, output: &str) -> Topology {
    exact(|builder| sums(&builder.stream(source.into()).map_values(move |cents| cents * factor)).to(output))
}

fn written(site: &Site, topic: &str) -> usize {
    records_in(&site.cluster, topic, Isolation::ReadCommitted)
}

#[tokio::test]
async fn promotions_of_one_program_write_nothing_although_the_topic_of_a_sink_has_expired() {
    let (site, database) = (Site::new(2), Database::default());
    let up = async |n| {
        (site.up(
            site.v(n).sink("decisions", database.clone()),
            summing("payments", 1, "decisions"),
        ))
        .await
    };
    site.write("payments", [("a", 5, ago(20 * DAY)), ("b", 6, ago(20 * DAY))]);
    let old = up(1).await;
    site.expire("decisions");
    let _new = up(2).await;
    for id in ["v2", "v1", "v2", "v1"] {
        site.promote(id).await;
    }
    assert_eq!(written(&site, "decisions"), 0);
    site.write("payments", [("a", 1, now_ms())]);
    drain(old).await;
    assert_eq!(database.rows(), rows([("a", 6), ("b", 6)]));
}

#[tokio::test]
async fn an_erased_key_leaves_a_sink_although_its_topic_has_expired_and_returns_with_a_rollback() {
    let (site, database) = (Site::new(2), Database::default());
    let app = |n| site.v(n).sink("decisions", database.clone());
    site.write("payments", [("a", 5, ago(20 * DAY)), ("erased", 6, ago(20 * DAY))]);
    let old = site.up(app(1), summing("payments", 1, "decisions")).await;
    site.expire("decisions");
    let source = Consumed::topic("payments").correct(|card: &String, _, _| match card.as_str() {
        "erased" => Correction::Drop,
        _ => Correction::Keep,
    });
    let _new = site.up(app(2), summing(source, 10, "decisions")).await;
    // This sink stores no offset.
    site.try_promote(Promotion::of("v2").accept_doubt()).await.unwrap();
    (site.until("the sink has the new rows", || database.rows() == rows([("a", 50)]))).await;
    site.expire("decisions");
    site.promote("v1").await;
    site.write("payments", [("a", 1, now_ms())]);
    drain(old).await;
    assert_eq!(database.rows(), rows([("a", 6), ("erased", 6)]));
}

#[tokio::test]
async fn a_rollback_deletes_no_row_from_before_the_journal() {
    let (site, database) = (Site::new(2), Database::default());
    let up = async |app: KafkaStreamsBuilder| {
        (site.up(
            app.sink("decisions", database.clone()),
            summing("payments", 1, "decisions"),
        ))
        .await
    };
    site.write("payments", [("a", 5, ago(20 * DAY)), ("b", 6, ago(20 * DAY))]);
    drain(up(site.plain("v1")).await).await;
    site.expire("decisions");
    let (old, _new) = (up(site.v(1)).await, up(site.v(2)).await);
    site.promote("v2").await;
    let outcome = versions::service(&site.cluster, "v1").unwrap().outcome.unwrap();
    assert_eq!(outcome.rows["decisions"].irreversible, 2);
    site.promote("v1").await;
    site.write("payments", [("a", 1, now_ms())]);
    drain(old).await;
    assert_eq!(database.rows(), rows([("a", 6), ("b", 6)]));
}

/// The third version has a wrong filter. The second has begun with a journal that had lost records, as all do in time.
#[tokio::test]
async fn a_rollback_restores_the_rows_that_a_faulty_version_has_deleted() {
    let ignoring = |card: &'static str| {
        exact(|builder| {
            let mut features = Rolling::<i64>::named("card").grace(seconds(0));
            let [sum] = features.sum("cents", [seconds(1)], |cents| *cents);
            let payments = builder
                .stream::<String, i64>("payments")
                .filter(move |key, _| key != card);
            payments
                .group_by_key()
                .rolling(features, move |_, r| r[sum])
                .to("table");
        })
    };
    let site = Site::new(1);
    site.write("payments", [("old", 1, ago(40 * DAY))]);
    let first = site.up(site.v(1), ignoring("")).await;
    site.expire("v1-millstream-journal-payments");
    site.write("payments", [("b", 6, now_ms())]);
    settle(&first).await;
    site.write("payments", [("a", 5, now_ms() + 100)]);
    settle(&first).await;
    tokio::time::sleep(millis(1_500)).await;
    let _second = site.up(site.v(2), ignoring("")).await;
    site.promote("v2").await;
    let _third = site.up(site.v(3), ignoring("a")).await;
    site.promote("v3").await;
    assert_eq!(site.table(), rows([("b", 6), ("old", 1)]));
    site.promote("v2").await;
    assert_eq!(site.table(), rows([("a", 5), ("b", 6), ("old", 1)]));
}

#[tokio::test]
async fn a_table_gets_the_new_rows_although_an_unrelated_journal_has_expired() {
    let scaling = |factor: i64| {
        exact(|builder| {
            let limits = builder.table::<String, i64>("labels");
            limits.map_values(move |n| n * factor).to_stream().to("table");
            builder.stream::<String, i64>("payments").to("decisions");
        })
    };
    let site = Site::new(2);
    site.write("labels", [("a", 5, ago(50 * DAY))]);
    site.write("payments", [("x", 1, ago(40 * DAY))]);
    let _old = site.up(site.v(1), scaling(1)).await;
    site.expire("v1-millstream-journal-payments");
    let _new = site.up(site.v(2), scaling(100)).await;
    site.promote("v2").await;
    assert_eq!(site.table(), rows([("a", 500)]));
}

#[tokio::test]
async fn a_new_table_gets_its_rows_if_incomplete_state_is_accepted() {
    let site = Site::new(1);
    site.write("payments", [("old", 1, ago(40 * DAY))]);
    let copying = exact(|builder| builder.stream::<String, i64>("payments").to("decisions"));
    let old = site.up(site.v(1), copying).await;
    site.expire("v1-millstream-journal-payments");
    site.write("payments", [("a", 1, now_ms()), ("b", 2, now_ms())]);
    settle(&old).await;
    let _new = site.up(site.v(2), summing("payments", 1, "table")).await;
    let promoted = site.try_promote(Promotion::of("v2").accept_incomplete()).await.unwrap();
    assert_says(&promoted.caveats[0], "table is incomplete");
    assert_eq!(site.table(), rows([("a", 1), ("b", 2)]));
}

#[tokio::test]
async fn a_table_that_a_follower_gains_in_place_is_incomplete() {
    let (site, database) = (Site::new(2), Database::default());
    site.write("payments", [("a", 5, ago(DAY))]);
    let _old = site.up(site.v(1), summing("payments", 1, "decisions")).await;
    drain(site.up(site.v(2), summing("payments", 10, "decisions")).await).await;
    let with_sink = site.v(2).sink("decisions", database.clone());
    let new = site.up(with_sink, summing("payments", 10, "decisions")).await;
    site.write("payments", [("b", 1, now_ms())]);
    settle(&new).await;
    let rejection = site.try_promote(Promotion::of("v2")).await.unwrap_err();
    assert_says(&rejection, "decisions is incomplete: it has become a table");
    site.try_promote(Promotion::of("v2").accept_incomplete()).await.unwrap();
    (site.until("the sink has the rows", || {
        database.rows() == rows([("a", 5), ("b", 10)])
    }))
    .await;
}

#[tokio::test]
async fn a_promotion_writes_no_history_to_an_output_that_has_not_opted_in() {
    let (site, cut_over) = (Site::new(1), ago(DAY));
    let alerts =
        |source: Consumed<String, i64>| exact(|b| b.stream(source).filter(|_, cents| *cents > 100).to("table"));
    let file = MemoryInput::new([
        ("old".to_owned(), 900_i64, cut_over - DAY),
        ("x".to_owned(), 0, cut_over),
    ]);
    site.write("payments", [("new", 500, cut_over + HOUR)]);
    let warm = alerts(Consumed::topic("payments").history_before(cut_over));
    let _old = site.up(site.v(1).history("payments", file), warm).await;
    let _new = site.up(site.v(2), alerts(Consumed::topic("payments"))).await;
    site.promote("v2").await;
    site.promote("v1").await;
    assert_eq!((site.table(), written(&site, "table")), (rows([("new", 500)]), 1));
}

#[tokio::test]
async fn a_row_is_no_older_than_the_one_that_it_replaces_or_than_its_topic_allows() {
    let (site, start) = (Site::new(1), ago(DAY));
    site.write(
        "payments",
        [("b", 1, ago(10 * DAY)), ("a", 5, start), ("a", 90_000, start + HOUR)],
    );
    let _old = site.up(site.v(1), summing("payments", 1, "table")).await;
    set_topic_config(
        &site.cluster,
        "table",
        "message.timestamp.before.max.ms",
        &(7 * DAY).to_string(),
    );
    let source = Consumed::topic("payments").correct(|_: &String, cents, _| match cents {
        Some(90_000) => Correction::Drop,
        _ => Correction::Keep,
    });
    let _new = site.up(site.v(2), summing(source, 2, "table")).await;
    site.promote("v2").await;
    let mut times = BTreeMap::new();
    visit_records(&site.cluster, "table", Isolation::ReadCommitted, |record| {
        times.insert(record.key.unwrap()[0], record.timestamp);
    });
    assert_eq!(
        (site.table(), times[&b'a']),
        (rows([("a", 10), ("b", 2)]), start + HOUR)
    );
    assert!((now_ms() - 7 * DAY..now_ms() - 6 * DAY).contains(&times[&b'b']));
}

#[tokio::test]
async fn rows_expire_with_their_output_and_are_not_published_again() {
    let (site, kept) = (Site::new(1), "v1-millstream-rows-table");
    set_topic_config(&site.cluster, "table", "cleanup.policy", "compact,delete");
    set_topic_config(&site.cluster, "table", "retention.ms", &(7 * DAY).to_string());
    site.write("payments", [("a", 5, ago(20 * DAY)), ("b", 6, ago(19 * DAY))]);
    let expiring = |version| site.v(version).accept_expired_results("table");
    let _old = site.up(expiring(1), summing("payments", 1, "table")).await;
    site.cluster.clean_logs();
    assert_eq!([written(&site, "table"), written(&site, kept)], [0, 0]);
    let _new = site.up(expiring(2), summing("payments", 1, "table")).await;
    site.promote("v2").await;
    assert_eq!(written(&site, "table"), 0);
}

#[tokio::test]
async fn a_rollback_finds_the_partitions_that_an_output_table_has_gained() {
    let site = Site::new(2);
    drain(site.up(site.v(1), summing("payments", 1, "table")).await).await;
    site.cluster.add_partitions("table", 5).unwrap();
    site.write("payments", CARDS.map(|card| (card, 5, ago(HOUR))));
    let _old = site.up(site.v(1), summing("payments", 1, "table")).await;
    let _new = site.up(site.v(2), summing("payments", 10, "table")).await;
    site.promote("v2").await;
    site.promote("v1").await;
    // A key that had been written to another partition would have its values in another order.
    for card in CARDS {
        assert_eq!(site.values("table", card), [5, 50, 5]);
    }
    let mut headers = 0;
    visit_records(&site.cluster, "table", Isolation::ReadCommitted, |record| {
        let found = Headers::new();
        record.headers.read_into(&found);
        found.for_each(|_, _| headers += 1);
    });
    assert_eq!(headers, 0);
}

/// The memory limit holds a few hundred records. Some keys are written by only one version while they are compared.
#[tokio::test]
async fn a_table_that_is_compared_on_disk_under_traffic_gets_only_the_differences() {
    let scaling = |is_new: bool| {
        exact(|builder| {
            let payments = builder
                .stream::<String, i64>("payments")
                .filter(move |_, n| *n >= 0 || !is_new);
            payments
                .map_values(move |n| n + i64::from(is_new && n % 100 == 0))
                .to("table");
        })
    };
    let (site, start) = (Site::new(2), ago(HOUR));
    site.write("payments", (0..3_000).map(|n| (n.to_string(), n, start + n)));
    let _old = site.up(site.v(1), scaling(false)).await;
    let new = site.up(site.v(2).uncommitted_bytes(64 << 10), scaling(true)).await;
    let traffic = async {
        for n in (1..3_000).filter(|n| n % 100 != 0) {
            site.write("payments", [(n.to_string(), -1, now_ms())]);
            tokio::time::sleep(millis(10)).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! { () = traffic => {}, () = site.promote("v2") => {} }
    drain(new).await;
    let expected = (0..3_000).map(|n| (n.to_string(), n + i64::from(n % 100 == 0)));
    assert_eq!(site.table(), expected.collect());
    let overwritten = site.read("table").iter().filter(|(_, value)| *value < 0).count();
    let outcome = versions::service(&site.cluster, "v1").unwrap().outcome.unwrap();
    assert!(overwritten > 0);
    assert_eq!(outcome.rows["table"].written as usize, 30 + overwritten);
    assert_eq!(written(&site, "table"), 3_030 + 2 * overwritten);
}

/// Returns the payments, without those of the card `a` if it `erases` them.
fn payments_of(builder: &StreamsBuilder, erases: bool) -> KStream<String, i64> {
    let source = Consumed::<String, i64>::topic("payments");
    builder.stream(match erases {
        true => source.correct(|card, _, _| {
            if card == "a" {
                Correction::Drop
            } else {
                Correction::Keep
            }
        }),
        false => source,
    })
}

/// Returns the partition and the value of each row, which a custom partitioner can put into several partitions.
fn placed_rows(site: &Site) -> Vec<(i32, i64)> {
    let mut rows = BTreeMap::new();
    for n in 0..3 {
        visit_partition(
            &site.cluster,
            &TopicPartition::new("table", n),
            Isolation::ReadCommitted,
            |row| {
                let value = row.value.map(|bytes| i64::from_be_bytes(bytes.try_into().unwrap()));
                rows.insert((n, row.key.map(<[u8]>::to_vec)), value);
            },
        );
    }
    Vec::from_iter(rows.into_iter().filter_map(|((n, _), value)| Some((n, value?))))
}

#[tokio::test]
async fn rows_follow_a_custom_partitioner_and_leave_every_partition() {
    let placing = |factor: i64, partitions: &'static [i32], erases| {
        exact(|builder| {
            let place = move |_: &str, _: &String, _: &i64, _: i32| Some(partitions.to_vec());
            let sums = sums(&payments_of(builder, erases).map_values(move |n| n * factor));
            sums.to(Produced::topic("table").partitioner(place));
        })
    };
    for (new, expected) in [
        (placing(10, &[1, 2], false), vec![(1, 60), (2, 60)]),
        (placing(1, &[0], false), vec![(0, 6)]),
        (placing(1, &[1, 2], true), vec![]),
    ] {
        let site = Site::new(3);
        site.write("payments", (1..4).map(|n| ("a", n, ago(HOUR) + n)));
        let _old = site.up(site.v(1), placing(1, &[1, 2], false)).await;
        let _new = site.up(site.v(2), new).await;
        site.promote("v2").await;
        assert_eq!(placed_rows(&site), expected);
        site.promote("v1").await;
        assert_eq!(placed_rows(&site), [(1, 6), (2, 6)]);
    }
}

#[tokio::test]
async fn a_table_that_a_follower_does_not_compute_is_named_and_rejects_an_erasure() {
    let calling = |erases| {
        exact(|builder| {
            let call = async |call: Call<String, i64>| Ok::<_, BoxError>(call.value);
            (payments_of(builder, erases).map_values_async(call, Async::named("score"))).to("table");
        })
    };
    let site = Site::new(2);
    site.write("payments", [("a", 3, ago(HOUR))]);
    let _old = site.up(site.v(1), calling(false)).await;
    let _erasing = site.up(site.v(2), calling(true)).await;
    let rejection = site.try_promote(Promotion::of("v2")).await.unwrap_err();
    assert_says(&rejection, "table is incomplete: a follower does not compute its rows");
    let _same = site.up(site.follower("v3", "v1"), calling(false)).await;
    let rejection = site.try_promote(Promotion::of("v3")).await.unwrap_err();
    assert_says(&rejection, "table is in doubt: a follower does not compute its rows");
    site.try_promote(Promotion::of("v3").accept_doubt()).await.unwrap();
    assert_eq!(site.table(), rows([("a", 3)]));
}

#[tokio::test]
async fn rows_that_were_computed_with_todays_global_table_need_consent() {
    let converting = || {
        exact(|builder| {
            builder.accept(Risk::UnversionedGlobalTable);
            let rates = builder.global_table::<String, i64>("labels");
            let payments = payments_of(builder, false);
            sums(&payments.join_global(
                &rates,
                |card: &String, _: &i64| card.clone(),
                |n: &i64, rate: &i64| n * rate,
            ))
            .to("table");
        })
    };
    let site = Site::new(1);
    site.write("labels", [("a", 1, ago(HOUR))]);
    site.write("payments", [("a", 6, ago(HOUR))]);
    let _old = site.up(site.v(1), converting()).await;
    site.write("labels", [("a", 100, now_ms())]);
    let _new = site.up(site.v(2), converting()).await;
    assert_says(
        &site.try_promote(Promotion::of("v2")).await.unwrap_err(),
        "later rows of a global table",
    );
    assert_eq!(site.table(), rows([("a", 6)]));
}

#[tokio::test]
async fn an_erasure_reaches_the_partition_that_a_key_had_before_the_table_grew() {
    let summing = |erases, output| exact(|builder| sums(&payments_of(builder, erases)).to(output));
    let site = Site::new(1);
    site.write("payments", [("a", 1, ago(HOUR))]);
    close(site.up(site.v(1), summing(false, "table")).await).await;
    site.cluster.add_partitions("table", 3).unwrap();
    site.write("payments", [("a", 2, ago(HOUR) + MINUTE)]);
    let _old = site.up(site.v(1), summing(false, "table")).await;
    assert_eq!(placed_rows(&site).len(), 2);
    let _new = site.up(site.v(2), summing(true, "table")).await;
    site.promote("v2").await;
    assert_eq!(placed_rows(&site), []);
    let _without = site.up(site.v(3), summing(true, "decisions")).await;
    let rejection = site.try_promote(Promotion::of("v3")).await.unwrap_err();
    assert_says(&rejection, "table is in doubt: it is no table of v3");
}
