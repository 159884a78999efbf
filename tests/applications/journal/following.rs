//! What a follower reads, and what it leaves undone.
use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering::SeqCst},
};

use millstream::{
    internal::versions::Withheld,
    replay::{JournalInput, MemoryInput, MemoryOutput, Replay},
    versions::Correction,
};

use super::*;
use crate::support::{drain, records_in, set_topic_config, visit_records};

fn file(rows: &[(i64, i64)]) -> impl millstream::replay::Input + use<> {
    MemoryInput::new(Vec::from_iter(
        rows.iter().map(|(cents, time)| ("a".to_owned(), *cents, *time)),
    ))
}

fn withheld(site: &Site, topic: &str) -> Vec<i64> {
    let mut values = Vec::new();
    visit_records(
        &site.cluster,
        "v2-millstream-results",
        Isolation::ReadCommitted,
        |record| {
            let result = Withheld::read(record.value.unwrap()).unwrap();
            values
                .extend((result.topic == topic).then(|| i64::from_be_bytes(result.value.unwrap().try_into().unwrap())));
        },
    );
    values
}

#[tokio::test]
async fn a_rebuild_with_a_new_id_and_new_output_topics_counts_the_requests() {
    let site = Site::new(1);
    let _live = site.up(site.first(), service(1)).await;
    for id in ["1", "2", "1", "3"] {
        site.pay("a", id, 100).await;
    }
    let rebuilt = exact(|builder| {
        let totals = totals(&builder.requests("payments", "verdicts2"), 30, 1);
        totals.to("decisions2");
        totals.reply();
    });
    let _next = site.up(site.second(), rebuilt).await;
    assert_eq!(withheld(&site, "decisions2"), [100, 200, 300]);
    assert_eq!(site.read("decisions2"), []);
}

#[tokio::test]
async fn a_second_application_does_not_reply_to_the_callers_of_the_first() {
    let site = Site::new(1);
    site.write("payments", [("a", 900, ago(2 * DAY))]);
    let _live = site.up(site.first(), service(1)).await;
    let shadow = site.up(site.second(), service_of("payments", 1, 1)).await;
    assert_eq!(site.pay("a", "1", 1).await, 901);
    drain(shadow).await;
    assert_eq!(records_in(&site.cluster, "verdicts", Isolation::ReadUncommitted), 1);
    assert_eq!(
        (site.values("decisions", "a"), withheld(&site, "verdicts")),
        (vec![900, 901], vec![1])
    );
}

#[tokio::test]
async fn side_effects_happen_only_in_the_live_version() {
    let (site, sum) = (Site::new(1), Arc::new(AtomicI64::new(0)));
    let adding = |factor: i64| {
        let sum = sum.clone();
        exact(|builder| {
            builder
                .stream::<String, i64>("payments")
                .for_each(move |_, cents| _ = sum.fetch_add(cents * factor, SeqCst))
        })
    };
    site.write("payments", [("a", 1, ago(HOUR))]);
    let (old, new) = (
        site.up(site.first(), adding(1)).await,
        site.up(site.second(), adding(100)).await,
    );
    site.promote("v2").await;
    // The switch is not by timestamp, so an older record still counts.
    site.write("payments", [("a", 2, ago(DAY))]);
    drain(new).await;
    drain(old).await;
    assert_eq!(sum.load(SeqCst), 201);
}

#[tokio::test]
async fn a_source_that_is_added_later_can_have_history() {
    let site = Site::new(1);
    site.write("payments", [("a", 900, ago(2 * DAY))]);
    let _live = site.up(site.first(), service(1)).await;
    site.expire("payments");
    let with_labels = exact(|builder| {
        let labels = builder.stream(Consumed::<String, i64>::topic("labels").history_before(ago(HOUR)));
        let chargebacks = labels.group_by_key().count_with("chargebacks");
        let totals = totals(&builder.requests("payments", "verdicts"), 30, 1);
        totals
            .left_join(&chargebacks, |total, count| total * 10 + count.copied().unwrap_or(0))
            .reply();
    });
    let app = site
        .second()
        .history("labels", file(&[(1, ago(20 * DAY)), (1, ago(10 * DAY))]));
    let _next = site.up(app, with_labels).await;
    site.promote("v2").await;
    let decision = site.pay("a", "1", 1).await;
    assert_eq!((decision / 10, decision % 10), (901, 2));
}

#[tokio::test]
async fn files_extend_a_journal_backwards_and_the_next_version_needs_none() {
    let (site, cut_over) = (Site::new(2), ago(5 * DAY));
    let rows = [(900, ago(20 * DAY)), (50, ago(6 * DAY)), (7, ago(DAY))];
    site.write("payments", rows[1..].iter().map(|(cents, time)| ("a", *cents, *time)));
    let _first = site.up(site.first(), service(1)).await;
    site.expire("payments");
    let extended = service_of(Consumed::topic("payments").history_before(cut_over), 30, 1);
    let _second = site.up(site.second().history("payments", file(&rows)), extended).await;
    site.promote("v2").await;
    assert_eq!(site.pay("a", "1", 1).await, 958);
    let _third = site.up(site.follower("v3", "v2"), service(10)).await;
    site.promote("v3").await;
    assert_eq!((site.pay("a", "1", 1).await, site.pay("a", "2", 1).await), (958, 9_590));
}

#[tokio::test]
async fn a_journal_that_is_switched_on_later_starts_with_what_the_source_retains() {
    let site = Site::new(2);
    site.write("payments", CARDS.map(|card| (card, 900, ago(2 * DAY))));
    drain(site.up(site.plain("v1"), service(1)).await).await;
    site.write("payments", [("a", 50, ago(DAY))]);
    let _live = site.up(site.first(), service(1)).await;
    let _next = site.up(site.second(), service(10)).await;
    site.promote("v2").await;
    for card in CARDS {
        assert_eq!(site.pay(card, "1", 1).await, if card == "a" { 9_510 } else { 9_010 });
    }
}

#[tokio::test]
async fn a_later_journal_is_incomplete_only_after_a_warm_start() {
    for has_history in [false, true] {
        let (site, cut_over) = (Site::new(2), ago(HOUR));
        let first = if has_history {
            let app = site
                .plain("v1")
                .history("payments", file(&[(900, ago(DAY)), (0, cut_over)]));
            site.up(
                app,
                service_of(Consumed::topic("payments").history_before(cut_over), 30, 1),
            )
            .await
        } else {
            site.up(site.plain("v1"), service(1)).await
        };
        site.pay("a", "1", 5).await;
        drain(first).await;
        let _both = (
            site.up(site.first(), service(1)).await,
            site.up(site.second(), service(10)).await,
        );
        if has_history {
            assert_says(
                &site.try_promote(Promotion::of("v2")).await.unwrap_err(),
                "the journal lacks",
            );
        } else {
            site.promote("v2").await;
            assert_eq!(site.pay("a", "2", 1).await, 60);
        }
    }
}

#[tokio::test]
async fn a_later_journal_lacks_a_history_that_is_no_longer_declared() {
    for (still_declared, has_manifest) in [(vec!["labels"], true), (vec![], true), (vec![], false)] {
        let (site, oldest, cut_over) = (Site::new(1), ago(32 * DAY), ago(HOUR));
        let up = async |mut app: KafkaStreamsBuilder, with_history: Vec<&'static str>| {
            let [payments, labels] = ["payments", "labels"].map(|topic| match with_history.contains(&topic) {
                true => Consumed::<String, i64>::topic(topic).history_before(cut_over),
                false => Consumed::<String, i64>::topic(topic),
            });
            for topic in with_history {
                app = app.history(topic, file(&[(7, oldest), (900, cut_over - DAY), (0, cut_over)]));
            }
            let marking = exact(|builder| {
                let _ = builder.stream(labels).group_by_key().count_with("chargebacks");
                let mut features = Rolling::<i64>::named("card");
                let [sum] = features.sum("cents", [days(30)], |cents| *cents);
                let cards = builder.requests::<String, i64>(payments, "verdicts").group_by_key();
                cards
                    .rolling(features, move |_, r| if r.is_complete(sum) { r[sum] } else { -r[sum] })
                    .reply();
            });
            site.up(app, marking).await
        };
        // The topic reaches back as far as the history, but has only a part of it.
        site.write("payments", [("a", 7, oldest)]);
        let first = up(site.plain("v1"), vec!["payments", "labels"]).await;
        assert_eq!(site.pay("a", "1", 5).await, 905);
        drain(first).await;
        if !has_manifest {
            crate::support::delete_topic(&site.cluster, "v1-millstream-manifest");
        }
        let _live = up(site.first(), still_declared).await;
        let _next = up(site.second(), vec![]).await;
        site.try_promote(Promotion::of("v2").accept_incomplete()).await.unwrap();
        assert_eq!(site.pay("a", "2", 1).await, -6);
    }
}

#[tokio::test]
async fn a_backdated_record_keeps_its_live_place_in_followers_and_a_replay() {
    // Each digit of a result is one record, in the order of processing.
    let digits = || {
        exact(|builder| {
            let [payments, labels] = ["payments", "labels"].map(|topic| builder.stream::<String, i64>(topic));
            let merged = payments.merge(&labels.repartition()).group_by_key();
            merged
                .reduce_with(
                    |digits, digit| digits * 10 + digit,
                    Materialized::named("digits").caching(false),
                )
                .to_stream()
                .to("decisions");
        })
    };
    let (site, start) = (Site::new(3), ago(HOUR));
    let process = async |app: &KafkaStreams, topic, digit, time| {
        site.write(topic, [("a", digit, time)]);
        app.until_caught_up(TIMEOUT).await.unwrap();
    };
    let live = site.up(site.first(), digits()).await;
    process(&live, "payments", 1, start).await;
    process(&live, "labels", 2, start - DAY).await;
    process(&live, "payments", 3, start + 1_000).await;
    drain(live).await;
    site.write("labels", [("a", 4, start - 2 * DAY)]);
    let live = site.up(site.first(), digits()).await;
    assert_eq!(live.metrics().records_out_of_order, 1);
    let expected = [1, 12, 123, 1_234];
    assert_eq!(site.values("decisions", "a"), expected);

    let replayed = MemoryOutput::<String, i64>::new();
    let mut replay = Replay::new(&digits())
        .partitions(3)
        .output("decisions", replayed.clone());
    for topic in ["payments", "labels"] {
        replay = replay.input(topic, JournalInput::open(&site.cluster, "v1", topic).unwrap());
    }
    replay.run().unwrap();
    assert_eq!(
        Vec::from_iter(replayed.take().into_iter().filter_map(|row| row.value)),
        expected
    );

    let second = site.up(site.second(), digits()).await;
    assert_eq!(withheld(&site, "decisions"), expected);
    site.promote("v2").await;
    process(&second, "labels", 5, start - DAY).await;
    let third = site.up(site.follower("v3", "v2"), digits()).await;
    site.promote("v3").await;
    process(&third, "payments", 6, start + 2_000).await;
    assert_eq!(site.values("decisions", "a")[4..], [12_345, 123_456]);
}

#[tokio::test]
async fn a_follower_that_waits_long_enough_repairs_the_order() {
    // Each digit of a result is one record, in the order of processing.
    let digits = |max_delay, bound| {
        exact(|builder| {
            let labels = Consumed::topic("labels").max_delay(max_delay).sort_within(bound);
            let merged = builder.stream::<String, i64>("payments").merge(&builder.stream(labels));
            let store = Materialized::named("digits").caching(false);
            let digits = merged
                .group_by_key()
                .reduce_with(|digits, digit| digits * 10 + digit, store);
            digits.to_stream().to("decisions");
        })
    };
    let (short, long, none) = (millis(100), seconds(8), seconds(0));
    let run = async |(max_delay, bound), expected: [i64; 2]| {
        let site = Site::new(1);
        let live = site.up(site.first(), digits(short, none)).await;
        let time = now_ms();
        site.write("payments", [("a", 2, time)]);
        settle(&live).await;
        site.write("labels", [("a", 1, time - 500)]);
        settle(&live).await;
        assert_eq!(site.values("decisions", "a"), [2, 21]);
        let _follower = site.up(site.second(), digits(max_delay, bound)).await;
        assert_eq!(withheld(&site, "decisions"), expected);
    };
    tokio::join!(
        run((short, none), [2, 21]),
        run((long, none), [1, 12]),
        run((short, long), [1, 12])
    );
}

#[tokio::test]
async fn a_request_that_the_live_version_has_rejected_does_not_count() {
    let site = Site::new(1);
    let strict = exact(|builder| {
        totals(
            &builder.requests("payments", Replies::to("verdicts").max_request_bytes(300)),
            30,
            1,
        )
        .reply()
    });
    let _live = site.up(site.first(), strict).await;
    let client = site
        .cluster
        .requester::<String, i64, i64>("payments", "verdicts")
        .unwrap();
    let rejected = client.request("a", 900).id("x".repeat(250)).timeout(TIMEOUT).await;
    assert_says(&rejected.unwrap_err().to_string(), "the limit is 300");
    let _next = site.up(site.second(), service(1)).await;
    site.promote("v2").await;
    assert_eq!(site.pay("a", "1", 1).await, 1);
}

#[tokio::test]
async fn corrections_reach_the_state_the_journal_and_an_output_table_until_a_rollback() {
    let site = Site::new(2);
    set_topic_config(&site.cluster, "decisions", "cleanup.policy", "compact");
    site.write("payments", [("b", 5, ago(DAY))]);
    let _live = site.up(site.first(), service(1)).await;
    site.pay("erased", "1", 7).await;
    site.pay("a", "1", 90_000).await;
    let source = Consumed::topic("payments").correct(|card: &String, cents, _| match (card.as_str(), cents) {
        ("erased", _) => Correction::Drop,
        (_, Some(90_000)) => Correction::Replace(900),
        _ => Correction::Keep,
    });
    let _next = site.up(site.second(), service_of(source, 30, 1)).await;
    site.promote("v2").await;
    assert_eq!(
        site.pay("a", "1", 90_000).await,
        90_000,
        "a retry has the original value"
    );
    assert_eq!(site.pay("a", "2", 1).await, 901);
    for topic in site.cluster.topics().iter().filter(|topic| topic.starts_with("v2-")) {
        visit_records(&site.cluster, topic, Isolation::ReadUncommitted, |record| {
            let bytes = [record.key, record.value].map(Option::unwrap_or_default).concat();
            assert!(!String::from_utf8_lossy(&bytes).contains("erased"), "{topic}");
        });
    }
    site.promote("v1").await;
    let rows = site
        .cluster
        .read("decisions", StringSerde, OptionSerde::new(I64Serde))
        .unwrap();
    let values = |card: &str| Vec::from_iter(rows.iter().filter(|row| row.0 == card).map(|row| row.1));
    assert_eq!(values("a"), [90_000, 900, 901, 90_001].map(Some));
    assert_eq!(values("b"), [Some(5)]);
    assert_eq!(values("erased"), [Some(7), None, Some(7)]);
}

#[tokio::test]
async fn an_old_row_of_a_table_outlives_its_earlier_updates_and_is_published() {
    let (site, journal) = (Site::new(1), "v1-millstream-journal-labels");
    set_topic_config(&site.cluster, "decisions", "cleanup.policy", "compact");
    let scaled = |factor: i64| {
        exact(|builder| {
            builder
                .table::<String, i64>("labels")
                .map_values(move |n| n * factor)
                .to_stream()
                .to("decisions")
        })
    };
    site.write("labels", [("a", 1, ago(90 * DAY))]);
    let live = site.up(site.first(), scaled(1)).await;
    site.expire(journal);
    site.write("labels", [("a", 2, ago(80 * DAY))]);
    live.until_caught_up(TIMEOUT).await.unwrap();
    site.expire("labels");
    let _next = site.up(site.second(), scaled(10)).await;
    site.promote("v2").await;
    assert_eq!(site.values("decisions", "a"), [1, 2, 20]);
}

#[tokio::test]
async fn the_copies_in_a_journal_expire_with_their_originals() {
    let (site, journal) = (Site::new(1), "v1-millstream-journal-payments");
    let (copying, ages) = (
        || exact(|b| b.stream::<String, i64>("payments").to("decisions")),
        [60, 40, 30, 1],
    );
    site.write("payments", ages.map(|age| ("a", age, ago(age * DAY))));
    drain(site.up(site.first(), copying()).await).await;
    // Give the journal the times of a service that has run for 60 days.
    let entries: Vec<(Vec<u8>, Vec<u8>)> = site.cluster.read(journal, BytesSerde, BytesSerde).unwrap();
    site.delete(journal);
    site.cluster
        .create_topic(journal, 1, &[("retention.ms", "-1")])
        .unwrap();
    let mut writer = site
        .cluster
        .writer::<Vec<u8>, Vec<u8>>(journal, BytesSerde, BytesSerde)
        .unwrap();
    for ((key, value), age) in entries.into_iter().filter(|(key, _)| key == b"a").zip(ages) {
        writer.send_at(key, value, ago(age * DAY)).unwrap();
    }
    writer.flush().unwrap();
    // It checks when it starts, and then only every ten minutes.
    drain(site.up(site.second(), copying()).await).await;
    let _follower = site.up(site.second(), copying()).await;
    let kept = || {
        let mut ages = Vec::new();
        visit_records(
            &site.cluster,
            "v2-millstream-journal-payments",
            Isolation::ReadCommitted,
            |entry| {
                ages.extend((entry.key == Some(b"a")).then(|| (now_ms() - entry.timestamp) / DAY));
            },
        );
        ages
    };
    site.until("the expired entries are deleted", || kept() == [30, 1])
        .await;
}
