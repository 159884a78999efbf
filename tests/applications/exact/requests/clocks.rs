//! Wrong clocks, deadlines and reprocessing.

use std::time::SystemTime;

use millstream::{ErrorKind, client::RequestError, dsl::topology::Risk, prelude::*, replay::MemoryInput};

use super::{build, pay, records, site, stop, sums, totals};
use crate::support::{
    assert_error, set_topic_config,
    site::{DAY, HOUR, MINUTE, SECOND, TestEnv, echo, now_ms},
};

/// Sends a request as a caller whose clock shows `time`.
fn send_at(env: &TestEnv, card: &str, id: &str, cents: i64, time: i64) {
    let headers = Headers::new();
    headers.add("millstream.request-id", Some(id.as_bytes()));
    let mut writer = env.cluster.writer::<String, i64>("in", StringSerde, I64Serde).unwrap();
    writer.send_with_headers(card, cents, Some(time), &headers).unwrap();
    writer.flush().unwrap();
}

fn use_broker_time(env: &TestEnv, topic: &str) {
    set_topic_config(&env.cluster, topic, "message.timestamp.type", "LogAppendTime");
}

fn replies(env: &TestEnv) -> Vec<Option<i64>> {
    records(env, "out").iter().map(|reply| reply.value).collect()
}

/// Starts an application without state or offsets.
async fn reprocess(env: &TestEnv, topology: Topology) -> KafkaStreams {
    env.app().clean_up().unwrap();
    env.cluster.delete_group("shop").unwrap();
    env.cluster
        .topics()
        .iter()
        .filter(|topic| topic.starts_with("shop-"))
        .for_each(|topic| env.delete(topic));
    env.start(env.app(), topology).await
}

#[tokio::test]
async fn a_topic_with_the_times_of_callers_is_refused_with_the_command() {
    let env = TestEnv::new(&["in", "out"], 1);
    let command = "--alter --topic in --add-config message.timestamp.type=LogAppendTime";
    assert_error(
        &env.run(totals("in")).await.unwrap_err(),
        ErrorKind::Configuration,
        command,
    );
    use_broker_time(&env, "in");
    env.run(totals("in")).await.unwrap();
}

#[tokio::test]
async fn a_slow_caller_gets_the_rule_in_force_and_a_fast_one_delays_no_other() {
    let env = site(1);
    env.cluster
        .create_topic("limits", 1, &[("retention.ms", "-1")])
        .unwrap();
    env.write(
        "limits",
        [("card", 500, now_ms() - DAY), ("card", 0, now_ms() - 10 * MINUTE)],
    );
    let topology = build(true, |builder| {
        let limits = builder.versioned_global_table(Consumed::<String, i64>::topic("limits"), seconds(5));
        let payments = builder.requests(Consumed::<String, i64>::topic("in").max_ahead(minutes(1)), "out");
        payments
            .join_global(&limits, |_, _| "card".to_owned(), |_, limit| *limit)
            .reply();
    });
    let app = env.start(env.app(), topology).await;
    send_at(&env, "a", "1", 100, now_ms() - HOUR);
    send_at(&env, "a", "2", 100, now_ms() + 55 * SECOND);
    pay(&env, "b", "3", 100).await.unwrap();
    assert_eq!(replies(&env), [Some(0); 3]);
    env.close(app).await.unwrap();
}

#[tokio::test]
async fn a_payment_sees_the_completed_payments_of_its_terminal() {
    let env = site(4);
    let topology = build(true, |builder| {
        let payments = builder.requests::<String, i64>("in", "out");
        sums(&payments.select_key(|_, _| "shop".to_owned()), days(1)).reply();
    });
    let app = env.start(env.app().commit_when_idle(true), topology).await;
    send_at(&env, "a", "a", 1, now_ms() + 30 * SECOND);
    for (count, card) in (1..).zip(["a", "b", "c", "d", "e", "f", "g", "h"]) {
        assert_eq!(pay(&env, card, card, 1).await, Ok(count));
    }
    env.close(app).await.unwrap();
}

#[tokio::test]
async fn a_reset_admits_the_same_requests() {
    let (env, now) = (TestEnv::new(&["in", "out"], 1), now_ms());
    for (cents, minutes_ago) in [(1, 200), (1, 141), (2, 141), (1, 140)] {
        send_at(&env, "a", "reused", cents, now - minutes_ago * MINUTE);
    }
    use_broker_time(&env, "in");
    send_at(&env, "a", "fast", 900, now + 8 * SECOND);
    let topology = totals(Consumed::<String, i64>::topic("in").max_ahead(seconds(1)));
    env.run(topology.clone()).await.unwrap();
    stop(&env, reprocess(&env, topology).await).await;
    assert_eq!(replies(&env), [Some(1), Some(1), None, Some(2), Some(902)].repeat(2));
}

#[tokio::test]
async fn a_deadline_ends_a_request_in_an_outage_but_not_in_a_reset() {
    for (is_reset, total) in [(false, 1), (true, 101)] {
        let env = site(1);
        env.run(totals("in")).await.unwrap();
        let client = env.cluster.requester::<String, i64, i64>("in", "out").unwrap();
        let request = client.request("a", 100).deadline(SystemTime::now() + seconds(1));
        assert!(matches!(
            request.timeout(millis(1_100)).await,
            Err(RequestError::Unknown(_))
        ));
        let app = match is_reset {
            true => reprocess(&env, totals("in")).await,
            false => env.start(env.app(), totals("in")).await,
        };
        assert_eq!(pay(&env, "a", "next", 1).await, Ok(total));
        let overdue = |id: &str| {
            client
                .request("a", 1)
                .id(id)
                .deadline(SystemTime::UNIX_EPOCH)
                .timeout(env.time_left())
        };
        assert_eq!(overdue("next").await, Ok(total), "a retry gets its reply");
        assert!(matches!(overdue("new").await, Err(RequestError::Rejected(why)) if why.contains("deadline")));
        env.close(app).await.unwrap();
    }
}

#[tokio::test]
async fn a_retry_across_the_cut_over_counts_once() {
    for is_exact in [false, true] {
        let (env, cut_over) = (TestEnv::new(&["in", "out"], 1), now_ms() - MINUTE);
        send_at(&env, "a", "1", 100, cut_over - 2 * SECOND);
        send_at(&env, "a", "1", 100, cut_over + 3 * SECOND);
        use_broker_time(&env, "in");
        let source = Consumed::<String, i64>::topic("in").history_before(cut_over);
        let topology = build(is_exact, |builder| {
            echo(&sums(&builder.requests(source, "out"), days(30))).reply()
        });
        let file = MemoryInput::new(vec![("a".to_owned(), 100_i64, cut_over - 2 * SECOND)]);
        let app = env.start(env.app().history("in", file), topology).await;
        assert_eq!(pay(&env, "a", "2", 1).await, Ok(101));
        assert!(matches!(pay(&env, "a", "1", 100).await, Err(RequestError::NoResult(why)) if why.contains("cut-over")));
        env.close(app).await.unwrap();
    }
}

#[tokio::test]
async fn a_caller_whose_clock_is_before_the_cut_over_gets_an_error_reply() {
    let (env, cut_over) = (TestEnv::new(&["in", "out"], 1), now_ms() - MINUTE);
    let topology = build(true, |builder| {
        builder.accept(Risk::CallerClock);
        builder
            .requests(Consumed::<String, i64>::topic("in").history_before(cut_over), "out")
            .reply();
    });
    let file = MemoryInput::new(vec![("a".to_owned(), 100_i64, cut_over - SECOND)]);
    let app = env.start(env.app().history("in", file), topology).await;
    app.until_ready(env.time_left()).await.unwrap();
    send_at(&env, "a", "1", 100, cut_over - HOUR);
    stop(&env, app).await;
    assert_eq!(replies(&env), [None]);
}
