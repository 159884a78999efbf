//! Stored IDs and replies across deployments, oversized replies and dead letters.

use std::sync::atomic::{AtomicBool, Ordering};

use millstream::{
    client::RequestError,
    internal::dsl::{murmur2, partition_of_hash},
    prelude::*,
};

use super::{Amounts, build, pay, records, site, skipping, stop, sums};
use crate::support::{
    RawWriter,
    site::{TestEnv, echo, now_ms},
};

type Ending = fn(&Amounts) -> Amounts;

fn at_terminal(amounts: &Amounts) -> Amounts {
    let terminals = amounts.select_key(|_, _| "shop".to_owned());
    terminals.repartition_with(Repartitioned::named("shops").partitions(5))
}

fn version(is_exact: bool, ending: Ending) -> Topology {
    build(is_exact, |builder| {
        ending(&sums(&builder.requests("in", "out"), days(1))).reply()
    })
}

/// Sends the first payment of each of 20 cards. Each attempt must get one reply, which is 7.
async fn check_version(env: &TestEnv, topology: Topology, cents: i64) {
    let (app, earlier) = (env.start(env.app(), topology).await, records(env, "out").len());
    let client = env
        .cluster
        .requester::<String, i64, i64>("in", "out")
        .unwrap()
        .timeout(env.time_left());
    let ask = |n: i64| {
        client
            .request(format!("card {n}"), cents)
            .id(format!("payment {n}"))
            .into_future()
    };
    assert_eq!(futures::future::try_join_all((0..20).map(ask)).await, Ok(vec![7; 20]));
    stop(env, app).await;
    assert_eq!(records(env, "out").len(), earlier + 20);
}

#[tokio::test]
async fn retries_get_their_replies_after_a_call_or_a_repartition_is_added_or_removed() {
    let deployments: [(bool, [Ending; 2]); 4] = [
        (false, [Amounts::clone, echo]),
        (true, [echo, Amounts::clone]),
        (true, [Amounts::clone, at_terminal]),
        (false, [at_terminal, Amounts::clone]),
    ];
    for (is_exact, endings) in deployments {
        let env = site(4);
        for ending in endings {
            check_version(&env, version(is_exact, ending), 7).await;
        }
    }
}

/// Logs the rows as 6b86b4da does. With a repartition topic before the reply store, the hash of a token places its reply.
fn log_released_rows(env: &TestEnv, is_repartitioned: bool) {
    let partition_of = |bytes: &[u8]| partition_of_hash(murmur2(bytes), 4);
    let mut ids = RawWriter::new(&env.cluster, "shop-in-request-ids-changelog");
    let mut replies = RawWriter::new(&env.cluster, "shop-in-replies-changelog");
    for n in 0..20_i64 {
        let (card, id, now) = (format!("card {n}"), format!("payment {n}"), now_ms());
        let own = partition_of(card.as_bytes());
        let token = [id.as_bytes(), [own.into(), n, now].map(i64::to_be_bytes).as_flattened()].concat();
        let key = [&[id.len() as u8 + 1][..], id.as_bytes(), card.as_bytes()].concat();
        ids.send(own, Some(&key), Some(&token), Some(now));
        let partition = if is_repartitioned { partition_of(&token) } else { own };
        replies.send(
            partition,
            Some(&token),
            Some(&[1, 9, 0, 0, 0, 0, 0, 0, 0, 7]),
            Some(now),
        );
    }
    ids.flush();
    replies.flush();
}

#[tokio::test]
async fn ids_of_release_6b86b4da_match_any_value_and_keep_their_replies() {
    for (is_repartitioned, ending) in [(false, Amounts::clone as Ending), (true, echo)] {
        let env = site(4);
        env.run(version(false, ending)).await.unwrap();
        log_released_rows(&env, is_repartitioned);
        check_version(&env, version(false, ending), 100).await;
        check_version(&env, version(true, echo), 200).await;
    }
}

#[tokio::test]
async fn an_oversized_reply_is_an_error_and_not_a_timeout() {
    for (is_exact, source) in [(false, skipping("in")), (true, Consumed::topic("in"))] {
        let env = site(1);
        let topology = build(is_exact, |builder| {
            let lengths = builder.requests(source, "out").repartition();
            lengths.map_values(|n| "x".repeat(*n as usize)).reply();
        });
        let app = env.start(env.app(), topology).await;
        for _ in 0..2 {
            assert!(
                matches!(pay(&env, "a", "1", 2_000_000).await, Err(RequestError::NoResult(why)) if why.contains("too large"))
            );
        }
        pay(&env, "a", "2", 8).await.unwrap();
        stop(&env, app).await;
        assert_eq!(records(&env, "out").len(), 3);
    }
}

#[tokio::test]
async fn a_dead_letter_that_is_sent_again_is_neither_a_retry_nor_a_duplicate() {
    let (env, is_fixed) = (site(1), AtomicBool::new(false));
    let topology = build(true, |builder| {
        let payments = builder
            .requests(skipping("in"), "out")
            .deduplicate(|_, cents| *cents, hours(1));
        let scored =
            payments.try_map_values(move |n| is_fixed.swap(true, Ordering::Relaxed).then_some(*n).ok_or("no score"));
        sums(&scored, days(1)).reply();
    });
    let app = env.start(env.app(), topology).await;
    let first = pay(&env, "a", "1", 100).await;
    assert!(matches!(first, Err(RequestError::NoResult(_))));
    let headers = Headers::new();
    records(&env, "dead")[0]
        .headers
        .iter()
        .for_each(|(name, value)| headers.add(name, value.as_deref()));
    let mut writer = env.cluster.writer::<String, i64>("in", StringSerde, I64Serde).unwrap();
    writer.send_with_headers("a", 100_i64, None, &headers).unwrap();
    writer.flush().unwrap();
    assert_eq!(pay(&env, "a", "2", 1).await, Ok(101));
    assert_eq!(pay(&env, "a", "1", 100).await, first);
    env.close(app).await.unwrap();
}
