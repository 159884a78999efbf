//! The clock does not forget what it has passed, or how long it has waited.
use millstream::{ErrorKind, cluster::TopicPartition};

use super::*;
use crate::support::{assert_error, delete_records};

/// Keeps the last event of each card. After today's payments, a second start finds 100 refunds of last week.
async fn reports_old_refunds(site: &Site, is_source_added: bool) {
    let topology = |refunds: Option<OffsetReset>| {
        exact(|b| {
            let payments = b.stream(site.source("payments").sort_within(Duration::ZERO));
            let refunds =
                refunds.map(|reset| b.stream(site.source("refunds").sort_within(Duration::ZERO).offset_reset(reset)));
            let events = refunds.map_or(payments.clone(), |refunds| payments.merge(&refunds));
            let steps_back = events.process_keyed("last", |last: &mut i64, event, out| {
                if let KeyedEvent::Record(time) = event
                    && std::mem::replace(last, *time) > *time
                {
                    out.emit(*time);
                }
            });
            steps_back.to(site.topic("out"));
        })
    };
    let records = |first: i64| (0..100).map(move |n| (card(n), first + n * SECOND, first + n * SECOND));
    site.write("payments", records(now() - HOUR));
    site.catch_up(topology((!is_source_added).then_some(OffsetReset::Earliest)))
        .await
        .close(CloseOptions::default())
        .await
        .unwrap();
    site.write("refunds", records(now() - 7 * DAY));

    let started = site
        .app("app")
        .start_on(site.cluster.clone(), topology(Some(OffsetReset::Earliest)))
        .await;
    if !is_source_added {
        let app = started.unwrap();
        assert!(within(TIMEOUT, || app.metrics().records_misordered == 100).await);
        return;
    }
    let error = started.unwrap_err().to_string();
    assert!(
        error.contains("offset_reset(OffsetReset::Latest)") && error.contains(file!()),
        "{error}"
    );
    let _app = site.catch_up(topology(Some(OffsetReset::Latest))).await;
    assert_eq!(site.output(), Vec::<i64>::new());
}

#[tokio::test]
async fn an_added_source_with_old_records_is_refused() {
    reports_old_refunds(&Site::new("added", 3), true).await;
}

#[tokio::test]
async fn the_same_records_in_a_source_that_was_empty() {
    reports_old_refunds(&Site::new("empty", 3), false).await;
}

const BOUND_MS: i64 = 15 * SECOND;

/// Ten payments arrive each second in one of six partitions, and their results follow after the bound. Then the tasks move.
async fn continues(site: &Site, stops_first: bool) {
    let sorted = site.source("payments").sort_within(millis(BOUND_MS.unsigned_abs()));
    let topology = exact(|b| site.list(&b.stream(sorted)));
    // This partition is quiet from now on, and the others are empty.
    site.write("payments", (1..4).map(|n| (card(n), now(), now())));
    let pay = || {
        site.write("payments", [(card(0), now(), now())]);
        site.output().last().copied()
    };
    let first = site.start(topology.clone()).await;
    let began = now();
    assert!(within(TIMEOUT, || pay() > Some(began + SECOND)).await);
    if stops_first {
        first.close(CloseOptions::default()).await.unwrap();
    }
    let dir = tempdir().unwrap();
    let second = site
        .app("app")
        .state_dir(dir.path())
        .start_on(site.cluster.clone(), topology);
    let second = second.await.unwrap();
    let has_tasks = || {
        second
            .metrics_handle()
            .report()
            .tasks
            .iter()
            .any(|task| task.is_running)
    };
    assert!(within(TIMEOUT, || pay().is_some() && has_tasks()).await);
    let due_soon = Some(now() - BOUND_MS + 2 * SECOND);
    assert!(within(seconds(11), || pay() > due_soon).await, "the output has stopped");
    assert_eq!(second.metrics().records_out_of_order, 0);
}

#[tokio::test]
async fn an_added_instance_does_not_wait_for_a_quiet_sorted_partition_again() {
    continues(&Site::new("quiet", 6), false).await;
}

#[tokio::test]
async fn a_restart_does_not_wait_for_it_again() {
    continues(&Site::new("restarted", 6), true).await;
}

#[tokio::test]
async fn the_first_records_of_a_partition_are_not_lost_while_they_wait_to_be_sorted() {
    for deleted in [2, 1] {
        let site = Site::new("unsorted", 1);
        let topology = exact(|b| site.list(&b.stream(site.source("payments").sort_within(hours(1)))));
        site.write("payments", (1..=2).map(|n| (card(n), now(), now())));
        let app = site.start(topology.clone()).await;
        let waits = || (app.metrics_handle().report().tasks.iter()).any(|task| task.holdup.is_some());
        assert!(within(seconds(60), waits).await);
        app.close(CloseOptions::default()).await.unwrap();
        assert_eq!(site.output(), Vec::<i64>::new());

        delete_records(
            &site.cluster,
            &[(TopicPartition::new(site.topic("payments"), 0), deleted)],
        );
        let app = site.app("app").start_on(site.cluster.clone(), topology).await.unwrap();
        assert!(
            within(seconds(20), || app.error().is_some()).await,
            "{deleted} are lost"
        );
        assert_error(
            &app.error().unwrap(),
            ErrorKind::OffsetsLost,
            "were deleted before they were processed",
        );
    }
}
