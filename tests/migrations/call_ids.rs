//! The ID of an async call contains the offset of its record. IDs must stay unique when the source topic is recreated
//! or truncated, although its offsets then repeat.
use std::sync::{Arc, Mutex};

use millstream::prelude::*;

use crate::site::*;

fn write(site: &Site, amounts: std::ops::RangeInclusive<i64>) {
    site.write("in", amounts.map(|amount| ("ann", amount, ago(HOUR))));
}

fn recreate(site: &Site) {
    site.delete("in");
    site.cluster.create_topics(&["in"], 1).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_a_recreated_topic_get_new_call_ids() {
    for guarantee in [ProcessingGuarantee::ExactlyOnce, ProcessingGuarantee::AtLeastOnce] {
        let (site, ledger) = (Site::new(&["in"], 1), Ledger::default());
        let builder = || site.app().processing_guarantee(guarantee);
        write(&site, 1..=5);
        let app = site.start(builder(), ledger.topology()).await;
        app.until_caught_up(site.left()).await.unwrap();
        recreate(&site);
        write(&site, 6..=7);
        site.until("the last record is booked", || ledger.booked().contains(&7))
            .await;
        app.until_caught_up(site.left()).await.unwrap();
        site.close(app).await.unwrap();
        // After a restart, the application must not reuse the call IDs of the deleted topic.
        write(&site, 8..=9);
        site.run_as(builder(), ledger.topology()).await.unwrap();
        assert_eq!(ledger.booked(), Vec::from_iter(1..=9));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_after_a_truncation_get_new_call_ids() {
    let (site, ledger) = (Site::new(&["in"], 1), Ledger::default());
    write(&site, 1..=5);
    let app = site.start(site.app(), ledger.topology()).await;
    app.until_caught_up(site.left()).await.unwrap();
    site.cluster.truncate("in", 0, 3).unwrap();
    write(&site, 6..=8);
    site.until("the last record is booked", || ledger.booked().contains(&8))
        .await;
    app.until_caught_up(site.left()).await.unwrap();
    assert_eq!(ledger.booked(), Vec::from_iter(1..=8));
}

/// The topic is recreated while the application is stopped and its store still has a record whose call never completed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_record_keeps_its_call_id() {
    let (site, calls) = (Site::new(&["in"], 1), Arc::new(Mutex::new(Vec::new())));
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
    write(&site, 1..=1);
    let app = site.start(site.app(), version(true)).await;
    site.until("the record is called", || !calls.lock().unwrap().is_empty())
        .await;
    site.close(app).await.unwrap();
    recreate(&site);
    write(&site, 2..=2);
    site.run(version(false)).await.unwrap();
    let mut calls = calls.lock().unwrap().clone();
    calls.sort();
    let first = (1, "shop/book/in/0/0/0".to_owned());
    assert_eq!(calls[..2], [first.clone(), first.clone()]);
    assert!(calls[2].0 == 2 && calls[2].1 != first.1, "{calls:?}");
}
