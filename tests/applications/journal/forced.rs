//! What a forced promotion can repeat, and what it cannot.
use millstream::versions::InDoubt;

use super::*;
use crate::support::{drain, error_of, visit_records};

#[tokio::test]
async fn calls_that_cannot_be_repeated_need_consent_and_are_named() {
    let failing_on = |bad: i64| {
        let score = move |call: Call<String, i64>| async move {
            if call.value == bad {
                tokio::time::sleep(seconds(1)).await;
                return Err(BoxError::from("a bug"));
            }
            Ok(call.value)
        };
        exact(|builder| {
            let payments = builder.stream::<String, i64>("payments");
            payments.map_values_async(score, Async::named("score")).to("decisions");
        })
    };
    let (site, start) = (Site::new(1), ago(HOUR));
    let old = site.up(site.v(1), failing_on(2)).await;
    site.write("payments", (1..=4).map(|n| ("a", n, start + n)));
    error_of(&old).await;
    drop(old);
    let _new = site.start(site.v(2), failing_on(0)).await;
    let rejection = site.try_promote(Promotion::of("v2").force(InDoubt::Repeat)).await;
    assert_says(&rejection.unwrap_err(), "v2 does not repeat the calls of score");
    let promoted = site
        .try_promote(Promotion::of("v2").force(InDoubt::Omit))
        .await
        .unwrap();
    assert_says(&promoted.caveats[0], "v2 does not repeat the calls of score");
    assert!(promoted.in_doubt.unwrap().contains(&(start + 2)));
}

/// The retry is still unread when the first version stops.
#[tokio::test]
async fn a_retry_in_doubt_gets_its_first_reply() {
    let (site, start) = (Site::new(1), now_ms());
    let send = |id: &str, time: i64| {
        let (writer, headers) = (
            site.cluster.writer::<String, i64>("payments", StringSerde, I64Serde),
            Headers::new(),
        );
        headers.add("kafka_correlationId", Some(id.as_bytes()));
        let mut writer = writer.unwrap();
        writer.send_with_headers("a", 5, Some(time), &headers).unwrap();
        writer.flush().unwrap();
    };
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
