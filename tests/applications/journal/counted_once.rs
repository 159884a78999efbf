//! Input that could count twice, or against its correction.
use millstream::{cluster::OffsetToCommit, versions::Correction};

use super::*;
use crate::support::{commit_offsets, drain, skip_failed, visit_records};

#[tokio::test]
async fn a_follower_whose_offsets_have_expired_or_were_reset_does_not_start() {
    for was_live in [false, true] {
        let (site, summing) = (Site::new(1), || {
            exact(|builder| sums(&builder.stream("payments")).to("decisions"))
        });
        site.write("payments", [("a", 100, ago(DAY))]);
        let (first, second) = (site.up(site.v(1), summing()).await, site.up(site.v(2), summing()).await);
        if was_live {
            site.promote("v2").await;
        }
        let (n, follower, _live) = if was_live {
            (1, first, second)
        } else {
            (2, second, first)
        };
        drain(follower).await;
        let (id, input) = (format!("v{n}"), TopicPartition::new("payments", 0));
        site.cluster.expire_offsets(&id, std::slice::from_ref(&input));
        assert_says(
            &site.rejection(site.v(n), summing()).await,
            "start a follower with a new application ID",
        );
        commit_offsets(&site.cluster, &id, &[OffsetToCommit::new(input, 1, "")]);
        assert_says(
            &site.rejection(site.v(n), summing()).await,
            "its place in the journal is unknown",
        );
    }
}

/// A correction gets no request ID, so the time is what tells one payment from an equal one.
#[tokio::test]
async fn a_dropped_request_does_not_return_through_its_retry_in_the_journal() {
    let site = Site::new(1);
    let _old = site.up(site.v(1), service(1)).await;
    site.pay("a", "1", 90_000).await;
    let paid = now_ms() + 10;
    tokio::time::sleep(millis(50)).await;
    site.pay("a", "1", 90_000).await;
    let source = Consumed::topic("payments").correct(move |_: &String, _, time| match time <= paid {
        true => Correction::Drop,
        false => Correction::Keep,
    });
    let _new = site.up(site.v(2), service_of(source, 30, 1)).await;
    site.promote("v2").await;
    assert_eq!(site.pay("a", "2", 1).await, 1);
}

/// A reset leaves nothing but offsets without metadata.
#[tokio::test]
async fn an_old_request_to_a_replaced_reply_topic_counts_only_after_a_reset() {
    let site = Site::new(1);
    site.cluster.create_request_topics(&["requests"], 1).unwrap();
    let replying_to = |replies: &str| {
        let builder = StreamsBuilder::exact();
        totals(&builder.requests("requests", replies), 30, 1).reply();
        builder.build().unwrap()
    };
    let pay = async |replies: &str, id: &str| {
        let client = site.cluster.requester::<String, i64, i64>("requests", replies).unwrap();
        client
            .request("a", 100)
            .id(id)
            .timeout(seconds(if id == "2" { 1 } else { 30 }))
            .await
    };
    let first = site.up(site.plain("first"), replying_to("verdicts")).await;
    assert_eq!(pay("verdicts", "1").await, Ok(100));
    drain(first).await;
    let offsets = [OffsetToCommit::new(TopicPartition::new("requests", 0), 0, "")];
    commit_offsets(&site.cluster, "second", &offsets);
    let second = site.up(site.plain("second"), replying_to("verdicts2")).await;
    // The rejection of this one goes to the topic that is allowed.
    pay("verdicts", "2").await.unwrap_err();
    assert_eq!(pay("verdicts2", "3").await, Ok(200));
    drain(second).await;
    let _new = site.up(site.plain("new"), replying_to("verdicts2")).await;
    assert_eq!(pay("verdicts2", "4").await, Ok(200));
}

fn with_dead_letters(app: KafkaStreamsBuilder) -> KafkaStreamsBuilder {
    app.handlers(Handlers {
        dead_letter_topic: Some("labels".into()),
        deserialization: std::sync::Arc::new(LogAndContinue),
        ..skip_failed()
    })
}

fn replay_dead_letters(site: &Site) {
    let mut writer = site
        .cluster
        .writer::<String, i64>("payments", StringSerde, I64Serde)
        .unwrap();
    visit_records(&site.cluster, "labels", Isolation::ReadCommitted, |letter| {
        let (headers, cents) = (
            Headers::new(),
            i64::from_be_bytes(letter.value.unwrap().try_into().unwrap()),
        );
        letter.headers.read_into(&headers);
        writer
            .send_with_headers("a", cents, Some(letter.timestamp), &headers)
            .unwrap();
    });
    writer.flush().unwrap();
}

fn failing_on(payments: &KStream<String, i64>, bad: &'static [i64]) -> KStream<String, i64> {
    payments.try_map_values(move |n| (!bad.contains(n)).then_some(*n).ok_or("a bug"))
}

/// Both versions fail on 100, and only the first on 10.
#[tokio::test]
async fn a_replayed_dead_letter_counts_once_in_each_version_and_role() {
    let mut totals = Vec::new();
    for (sorts, promotes_first) in [(false, false), (false, true), (true, false), (true, true)] {
        let (site, start) = (Site::new(1), ago(HOUR));
        let up = async |n, bad| {
            let source = Consumed::topic("payments");
            let source = if sorts { source.sort_within(millis(50)) } else { source };
            let summing = exact(|builder| sums(&failing_on(&builder.stream(source), bad)).to("table"));
            site.up(with_dead_letters(site.v(n)), summing).await
        };
        site.write(
            "payments",
            [(1, 3), (10, 2), (100, 1), (1_000, 4)].map(|(n, ms)| ("a", n, start + ms)),
        );
        drain(up(1, &[10, 100]).await).await;
        drain(up(2, &[100]).await).await;
        let apps = [up(1, &[]).await, up(2, &[]).await];
        if promotes_first {
            site.promote("v2").await;
        }
        replay_dead_letters(&site);
        for (app, id) in apps.iter().zip(["v1", "v2"]).rev() {
            settle(app).await;
            site.promote(id).await;
            totals.push(site.table()["a"]);
        }
        // A live version that has counted the original cannot write the results of the replay.
        let letters = site.values("labels", "a").into_iter().filter(|n| *n == 10).count();
        assert_eq!(letters, 1 + usize::from(promotes_first));
    }
    assert_eq!(totals, [1_111; 8]);
}

#[tokio::test]
async fn a_dead_letter_that_reaches_no_store_gets_its_result_after_a_promotion() {
    let site = Site::new(1);
    let up = async |n, bad| {
        let copying = exact(|builder| failing_on(&builder.stream("payments"), bad).to("decisions"));
        site.up(with_dead_letters(site.v(n)), copying).await
    };
    site.write("payments", [("a", 1, ago(HOUR)), ("a", 10, ago(HOUR))]);
    let (_old, new) = (up(1, &[10]).await, up(2, &[]).await);
    site.promote("v2").await;
    replay_dead_letters(&site);
    drain(new).await;
    assert_eq!(site.values("decisions", "a"), [1, 10]);
}

#[tokio::test]
async fn a_request_that_is_dropped_by_its_id_does_not_return_through_a_repartitioned_retry() {
    let (site, source) = (Site::new(2), || Consumed::topic("payments").repartition());
    let _old = site.up(site.v(1), service_of(source(), 30, 1)).await;
    for id in ["1", "2", "1"] {
        site.pay("a", id, 900).await;
    }
    let corrected = source().correct_by_id(|_, _, id| match id {
        Some(b"1") => Correction::Drop,
        _ => Correction::Keep,
    });
    let _new = site.up(site.v(2), service_of(corrected, 30, 1)).await;
    site.promote("v2").await;
    assert_eq!(site.pay("a", "3", 1).await, 901);
}

/// The follower has more failures than it can commit one by one. Only the live version has failed on 1,000.
async fn replay_after_many_failures(payments: Vec<i64>) -> (Site, impl Fn(&'static [i64]) -> Topology) {
    let (site, start) = (Site::new(1), ago(HOUR));
    let summing = |bad| exact(|builder| sums(&failing_on(&builder.stream("payments"), bad)).to("table"));
    site.write("payments", payments.into_iter().map(|n| ("a", n, start)));
    drain(site.up(with_dead_letters(site.v(1)), summing(&[1, 1_000])).await).await;
    drain(site.up(with_dead_letters(site.v(2)), summing(&[1])).await).await;
    (site, summing)
}

#[tokio::test]
async fn a_follower_that_cannot_tell_whether_a_dead_letter_has_counted_stops() {
    let (site, summing) = replay_after_many_failures([vec![1, 1_000], [1, 0].repeat(100)].concat()).await;
    replay_dead_letters(&site);
    let _old = site.up(with_dead_letters(site.v(1)), summing(&[])).await;
    let error = match (with_dead_letters(site.v(2)).start_on(site.cluster.clone(), summing(&[]))).await {
        Ok(follower) => follower.until_caught_up(TIMEOUT).await.unwrap_err(),
        Err(error) => error,
    };
    assert_says(&error.to_string(), "start one with a new application ID");
    let _new = site.up(site.follower("v3", "v1"), summing(&[])).await;
    site.promote("v3").await;
    assert_eq!(site.table(), rows([("a", 1_101)]));
}

#[tokio::test]
async fn a_live_version_passes_a_dead_letter_that_may_have_counted_to_its_handler() {
    let (site, summing) = replay_after_many_failures([vec![1, 1_000], [1, 0].repeat(32)].concat()).await;
    let handlers = Handlers {
        dead_letter_topic: Some("verdicts".into()),
        deserialization: std::sync::Arc::new(LogAndContinue),
        ..Handlers::default()
    };
    let old = site.up(site.v(1), summing(&[])).await;
    let new = site.up(site.v(2).handlers(handlers), summing(&[])).await;
    site.promote("v2").await;
    drain(old).await;
    replay_dead_letters(&site);
    drain(new).await;
    assert_eq!(site.table(), rows([("a", 1_033)]));
    assert_eq!(site.values("verdicts", "a"), [1_000]);
}
