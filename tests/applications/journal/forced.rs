//! What a forced promotion can repeat, and what it cannot.
use std::sync::{Arc, Mutex};

use millstream::versions::InDoubt;

use super::*;
use crate::support::{drain, error_of, visit_records};

/// Multiplies each value in an async call. The call for `stuck` never ends.
fn scored(values: &KStream<String, i64>, stuck: i64, factor: i64) -> KStream<String, i64> {
    let score = move |call: Call<String, i64>| async move {
        if call.value == stuck {
            std::future::pending::<()>().await;
        }
        Ok::<_, BoxError>(call.value * factor)
    };
    values.map_values_async(score, Async::named("score").timeout(hours(1)))
}

impl Site {
    async fn repeat(&self) -> Result<Promoted, String> {
        self.try_promote(Promotion::of("v2").force(InDoubt::Repeat)).await
    }

    fn send_request(&self, (card, cents): (&str, i64), (id, attempt): (&str, &str), time: i64) {
        let mut writer = self
            .cluster
            .writer::<String, i64>("payments", StringSerde, I64Serde)
            .unwrap();
        let headers = Headers::new();
        headers.add("millstream.request-id", Some(id.as_bytes()));
        headers.add("kafka_correlationId", Some(attempt.as_bytes()));
        writer.send_with_headers(card, cents, Some(time), &headers).unwrap();
        writer.flush().unwrap();
    }

    /// Returns the distinct replies, each with its attempt. An error is -1.
    fn replies(&self) -> Vec<(char, i64)> {
        let (mut replies, headers) = (std::collections::BTreeSet::new(), Headers::new());
        visit_records(&self.cluster, "verdicts", Isolation::ReadCommitted, |record| {
            record.headers.read_into(&headers);
            let attempt = headers.last("kafka_correlationId").unwrap().value.unwrap()[0];
            let value = record
                .value
                .map_or(-1, |bytes| i64::from_be_bytes(bytes.try_into().unwrap()));
            replies.insert((attempt.into(), value));
        });
        replies.into_iter().collect()
    }
}

#[tokio::test]
async fn held_and_unread_async_calls_are_repeated_or_else_named() {
    for (in_doubt, expected) in [(InDoubt::Repeat, &[1, 2, 3, 4, 5, 6][..]), (InDoubt::Omit, &[1, 6])] {
        let scoring = |stuck| exact(|builder| scored(&builder.stream("payments"), stuck, 1).to("decisions"));
        let (site, start) = (Site::new(1), ago(HOUR));
        site.write("payments", (1..=4).map(|n| ("a", n, start + n)));
        let _old = site.start(site.v(1), scoring(2)).await;
        site.until("the first result", || site.values("decisions", "a") == [1])
            .await;
        let _new = site.up(site.v(2), scoring(0)).await;
        site.write("payments", [("a", 5, start + 4)]);
        let promoted = site.try_promote(Promotion::of("v2").force(in_doubt)).await.unwrap();
        assert!(promoted.in_doubt.unwrap().contains(&(start + 2)));
        match in_doubt {
            InDoubt::Repeat => assert_eq!(promoted.caveats, [""; 0]),
            _ => assert_says(&promoted.caveats[0], "v2 does not repeat the calls of score"),
        }
        site.write("payments", [("a", 6, start + 6)]);
        site.until("the last result", || site.values("decisions", "a").contains(&6))
            .await;
        assert_eq!(site.values("decisions", "a"), expected);
    }
}

/// The stuck call keeps the reply to the other card from reaching its store, which is after a repartition topic.
#[tokio::test]
async fn a_repeated_call_replies_only_to_a_request_without_a_reply() {
    let scoring = |stuck, factor| {
        exact(|builder| scored(&builder.requests("payments", "verdicts").repartition(), stuck, factor).reply())
    };
    let (site, start) = (Site::new(2), now_ms());
    site.send_request(("a", 2), ("x", "1"), start);
    site.send_request(("a", 2), ("x", "2"), start + 1);
    site.send_request(("d", 3), ("y", "3"), start + 2);
    site.send_request(("d", 3), ("y", "4"), start + 3);
    let _old = site.start(site.v(1), scoring(2, 1)).await;
    site.until("a reply", || site.replies().contains(&('3', 3))).await;
    let new = site.up(site.v(2), scoring(0, 100)).await;
    site.repeat().await.unwrap();
    assert_eq!([site.pay("a", "x", 2).await, site.pay("d", "y", 3).await], [200, 3]);
    drain(new).await;
    let mut replies = site.replies();
    assert!(replies.iter().all(|(_, value)| [200, 3].contains(value)), "{replies:?}");
    let expected = [('1', 200), ('2', 200), ('3', 3), ('4', 3)];
    replies.retain(|reply| expected.contains(reply));
    assert_eq!(replies, expected);
}

/// Has no serde.
struct Alert(i64);

#[tokio::test]
async fn for_each_is_repeated_if_its_input_has_a_serde_and_failures_are_reported() {
    for has_serde in [true, false] {
        let (site, start, seen) = (Site::new(1), ago(HOUR), Arc::new(Mutex::new(Vec::new())));
        let alerting = |bad: i64| {
            let seen = seen.clone();
            let alert = move |n: i64| (n != bad).then(|| seen.lock().unwrap().push(n)).ok_or("a bug");
            exact(|builder| {
                let payments = builder.stream::<String, i64>("payments").repartition();
                match has_serde {
                    true => payments.try_for_each_with(move |_, n| alert(*n), "alert"),
                    false => payments
                        .map_values(|n| Alert(*n))
                        .try_for_each_with(move |_, n| alert(n.0), "alert"),
                }
            })
        };
        site.write("payments", [("a", 1, start)]);
        let old = site.up(site.v(1), alerting(2)).await;
        site.write("payments", (2..=5).map(|n| ("a", n, start + 2)));
        error_of(&old).await;
        drop(old);
        let _new = site.start(site.v(2), alerting(4)).await;
        if has_serde {
            assert_says(&site.repeat().await.unwrap().caveats[0], "1 calls of alert");
            assert_eq!(*seen.lock().unwrap(), [1, 2, 3, 5]);
        } else {
            assert_says(&site.repeat().await.unwrap_err(), "has no serde");
        }
    }
}

/// The retry is still unread when the first version stops.
#[tokio::test]
async fn a_retry_in_doubt_gets_its_first_reply() {
    let (site, start) = (Site::new(1), now_ms());
    let send = |id: &str, time: i64| site.send_request(("a", 5), (id, id), time);
    send("1", start);
    send("2", start + 1);
    drain(site.up(site.v(1), service(1)).await).await;
    send("1", start + 1);
    let new = site.start(site.v(2), service(100)).await;
    let promoted = site.try_promote(Promotion::of("v2").force(InDoubt::Repeat)).await;
    assert!(promoted.unwrap().in_doubt.is_some());
    drain(new).await;
    let mut replies = Vec::new();
    visit_records(&site.cluster, "verdicts", Isolation::ReadCommitted, |record| {
        let (headers, value) = (
            Headers::new(),
            i64::from_be_bytes(record.value.unwrap().try_into().unwrap()),
        );
        record.headers.read_into(&headers);
        headers.for_each(|name, id| replies.push((name.to_owned(), id.unwrap()[0], value)));
    });
    let reply = |id, value| ("kafka_correlationId".to_owned(), id, value);
    // The second request has the same time as the retry, so its reply is in doubt too.
    assert_eq!(
        replies,
        [reply(b'1', 5), reply(b'2', 10), reply(b'2', 10), reply(b'1', 5)]
    );
}
