//! Input that could count twice, or against its correction.
use millstream::{cluster::OffsetToCommit, versions::Correction};

use super::*;
use crate::support::{commit_offsets, drain};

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

/// A new application ID starts like one that has been reset.
#[tokio::test]
async fn an_old_request_counts_although_its_reply_topic_has_been_replaced() {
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
    let _second = site.up(site.plain("second"), replying_to("verdicts2")).await;
    // The rejection of this one goes to the topic that is allowed.
    pay("verdicts", "2").await.unwrap_err();
    assert_eq!(pay("verdicts2", "3").await, Ok(200));
}
