//! The ID of an async call contains the offset of its record. IDs must stay unique when the source topic is recreated
//! or truncated, although its offsets then repeat.
use std::sync::{Arc, Mutex};

use millstream::prelude::*;

use super::site::*;

fn write(env: &TestEnv, amounts: std::ops::RangeInclusive<i64>) {
    env.write("in", amounts.map(|amount| ("ann", amount, ago(HOUR))));
}

fn recreate_input_topic(env: &TestEnv) {
    env.delete("in");
    env.cluster.create_topics(&["in"], 1).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_a_recreated_topic_get_new_call_ids() {
    for guarantee in [ProcessingGuarantee::ExactlyOnce, ProcessingGuarantee::AtLeastOnce] {
        let (env, ledger) = (TestEnv::new(&["in"], 1), Ledger::default());
        let builder = || env.app().processing_guarantee(guarantee);
        write(&env, 1..=5);
        let app = env.start(builder(), ledger.topology()).await;
        app.until_caught_up(env.time_left()).await.unwrap();
        recreate_input_topic(&env);
        write(&env, 6..=7);
        env.until("the last record is booked", || ledger.booked_amounts().contains(&7))
            .await;
        app.until_caught_up(env.time_left()).await.unwrap();
        env.close(app).await.unwrap();
        // After a restart, the application must not reuse the call IDs of the deleted topic.
        write(&env, 8..=9);
        env.run_as(builder(), ledger.topology()).await.unwrap();
        assert_eq!(ledger.booked_amounts(), Vec::from_iter(1..=9));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_after_a_truncation_get_new_call_ids() {
    let (env, ledger) = (TestEnv::new(&["in"], 1), Ledger::default());
    write(&env, 1..=5);
    let app = env.start(env.app(), ledger.topology()).await;
    app.until_caught_up(env.time_left()).await.unwrap();
    env.cluster.truncate("in", 0, 3).unwrap();
    write(&env, 6..=8);
    env.until("the last record is booked", || ledger.booked_amounts().contains(&8))
        .await;
    app.until_caught_up(env.time_left()).await.unwrap();
    assert_eq!(ledger.booked_amounts(), Vec::from_iter(1..=8));
}

/// The topic is recreated while the application is stopped and its store still has a record whose call never completed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_record_keeps_its_call_id() {
    let (env, calls) = (TestEnv::new(&["in"], 1), Arc::new(Mutex::new(Vec::new())));
    let version = |hangs: bool| {
        let calls = calls.clone();
        let call = move |call: Call<String, i64>| {
            calls.lock().unwrap().push((call.value, call.id.to_string()));
            async move {
                if hangs {
                    std::future::pending::<()>().await;
                }
                Ok::<_, BoxError>(())
            }
        };
        let options = Async::named("book").timeout(hours(1));
        topology(|builder| builder.stream::<String, i64>("in").for_each_async(call, options))
    };
    write(&env, 1..=1);
    let app = env.start(env.app(), version(true)).await;
    env.until("the async call starts", || !calls.lock().unwrap().is_empty())
        .await;
    env.close(app).await.unwrap();
    recreate_input_topic(&env);
    write(&env, 2..=2);
    env.run(version(false)).await.unwrap();
    let mut calls = calls.lock().unwrap().clone();
    calls.sort();
    let first = (1, "shop/book/in/0/0/0".to_owned());
    assert_eq!(calls[..2], [first.clone(), first.clone()]);
    assert!(calls[2].0 == 2 && calls[2].1 != first.1, "{calls:?}");
}
