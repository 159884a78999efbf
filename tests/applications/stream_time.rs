//! Tests how stream time changes without new records: by `close_when_idle`, by `finish`, and by `rewind_stream_time`.

use std::time::Instant;

use millstream::{ErrorKind, prelude::*};
use tempfile::tempdir;

use crate::{
    final_results::{
        FINALS, Finals, Input, by_window, cluster, remove_committed_clocks, suppressed, topology, values, write,
    },
    shop::app,
    support::{
        RawWriter, TIMEOUT, caught_up_app, close, run_app,
        site::{MINUTE, now_ms},
        start_app,
    },
};

async fn until_sum(cluster: &MemoryCluster, sum: i64) {
    let start = Instant::now();
    while values(cluster, "").iter().sum::<i64>() != sum {
        assert!(
            start.elapsed() < TIMEOUT,
            "{:?} do not add up to {sum}",
            values(cluster, "")
        );
        tokio::time::sleep(millis(30)).await;
    }
}

fn idle(finals: Finals) -> Topology {
    topology(|builder, input| {
        builder.event_time(EventTime::default().close_when_idle(minutes(10)));
        finals(builder, input).to("out");
    })
}

#[tokio::test]
async fn idle_input_closes_the_windows_that_are_older_than_the_delay() {
    for finals in FINALS {
        let (cluster, dir) = (cluster(4), tempdir().unwrap());
        write(&cluster, "in", (0..400).map(|n| (format!("key {n}"), n * 1_000)));
        let app = start_app(app(&dir).buffered_records_per_partition(10), &cluster, idle(finals)).await;
        until_sum(&cluster, 400).await;
        write(&cluster, "in", [("recent", now_ms() - 5 * MINUTE)]);
        app.until_caught_up(TIMEOUT).await.unwrap();
        assert_eq!((values(&cluster, "").len(), app.metrics().records_dropped), (400, 0));
        app.finish(TIMEOUT).await.unwrap();
        assert_eq!(values(&cluster, "recent"), [1]);
    }
}

#[tokio::test]
async fn idle_time_waits_for_an_open_transaction_and_is_kept_across_a_restart() {
    let (cluster, dir) = (cluster(1), tempdir().unwrap());
    write(&cluster, "in", [("ann", 1_000)]);
    let mut slow = RawWriter::in_transaction(&cluster, "in", minutes(5));
    slow.send(0, Some(b"ann"), Some(&1i64.to_be_bytes()), Some(2_000));
    slow.flush();

    let running = caught_up_app(app(&dir), &cluster, idle(suppressed)).await;
    tokio::time::sleep(millis(500)).await;
    slow.commit();
    until_sum(&cluster, 2).await;
    close(running).await;

    write(&cluster, "in", [("ann", 3_000), ("ben", now_ms())]);
    run_app(app(&dir), &cluster, idle(suppressed)).await;
    assert_eq!(values(&cluster, "ann"), [2]);
}

/// Computes final counts per key and minute, repartitions them, and adds them up per hour.
fn two_stages(builder: &StreamsBuilder, input: Input) {
    let hourly = suppressed(builder, input)
        .group_by(|_, _| "all".to_owned())
        .windowed_by(TimeWindows::of(hours(1)));
    hourly.late("too-late").to("late");
    by_window(&hourly.emit(EmitStrategy::OnWindowClose).reduce(|sum, n| sum + n)).to("out");
}

#[tokio::test]
async fn finish_closes_stage_after_stage_on_all_instances_and_a_later_run_continues() {
    let (cluster, dirs) = (cluster(4), [tempdir().unwrap(), tempdir().unwrap()]);
    let records = |hour: i64| (0..500).map(move |n| (format!("key {}", n % 50), hour * 60 * MINUTE + n * 7_200));
    write(&cluster, "in", records(0));
    let start = |n: usize| app(&dirs[n]).start_on(cluster.clone(), topology(two_stages));
    let (one, two) = (start(0).await.unwrap(), start(1).await.unwrap());
    futures::future::try_join(one.finish(TIMEOUT), two.finish(TIMEOUT))
        .await
        .unwrap();
    assert_eq!(values(&cluster, ""), [500]);
    close(one).await;
    close(two).await;

    let restarted = start(0).await.unwrap();
    restarted.finish(TIMEOUT).await.unwrap();
    write(&cluster, "in", records(1));
    restarted.finish(TIMEOUT).await.unwrap();
    assert_eq!(values(&cluster, ""), [500, 500]);
}

#[tokio::test]
async fn finish_closes_the_windows_of_an_earlier_version() {
    for finals in FINALS {
        let (cluster, dir) = (cluster(1), tempdir().unwrap());
        let topology = topology(|b, input| finals(b, input).to("out"));
        write(&cluster, "in", [("ann", 100_000)]);
        run_app(app(&dir), &cluster, topology.clone()).await;
        remove_committed_clocks(&cluster);
        let starting = KafkaStreams::builder("shop")
            .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
            .state_dir(dir.path());
        let app = start_app(starting, &cluster, topology).await;
        app.finish(TIMEOUT).await.unwrap();
        assert_eq!(values(&cluster, ""), [1]);
    }
}

#[tokio::test]
async fn a_rewind_recovers_from_a_future_timestamp_and_survives_a_restore() {
    let past = (now_ms() / MINUTE - 30) * MINUTE;
    for (n, finals) in FINALS.into_iter().enumerate() {
        let (cluster, dirs) = (cluster(1), [tempdir().unwrap(), tempdir().unwrap()]);
        let topology = topology(|b, input| finals(b, input).to("out"));
        write(
            &cluster,
            "in",
            [("before", past - 5 * MINUTE), ("fast clock", past + 80 * MINUTE)],
        );
        run_app(app(&dirs[0]), &cluster, topology.clone()).await;
        write(&cluster, "in", [("ann", past + 1_000), ("ben", past + 1_000)]);
        run_app(app(&dirs[0]).rewind_stream_time(past), &cluster, topology.clone()).await;

        let second = if n == 4 { "other" } else { "in" };
        write(&cluster, second, [("ann", past + 1_000)]);
        run_app(app(&dirs[0]).rewind_stream_time(past), &cluster, topology.clone()).await;
        write(&cluster, second, [("ben", past + 1_000)]);
        write(&cluster, "in", [("end", past + 5 * MINUTE)]);
        run_app(app(&dirs[1]), &cluster, topology.clone()).await;
        assert_eq!(values(&cluster, ""), [1, 2, 2], "operator {n}");
    }
}

#[tokio::test]
async fn a_rewind_repairs_deduplication() {
    let (cluster, dir, now) = (cluster(1), tempdir().unwrap(), now_ms());
    let topology = topology(|_, input| input.deduplicate(|key, _| key.clone(), minutes(10)).to("out"));
    write(&cluster, "in", [("fast clock", now + 50 * MINUTE)]);
    run_app(app(&dir), &cluster, topology.clone()).await;
    write(&cluster, "in", [("ann", now); 3]);
    run_app(app(&dir).rewind_stream_time(now - MINUTE), &cluster, topology.clone()).await;
    assert_eq!(values(&cluster, "ann"), [1]);
}

#[tokio::test]
async fn a_rewind_leaves_healthy_tasks_alone_and_rejects_a_future_time() {
    let (cluster, dir) = (cluster(1), tempdir().unwrap());
    let topology = topology(|b, input| suppressed(b, input).to("out"));
    for _ in 0..2 {
        write(&cluster, "in", [("ann", 1_000), ("ben", 70_000)]);
        let to = i64::try_from(values(&cluster, "").len()).unwrap();
        run_app(app(&dir).rewind_stream_time(to), &cluster, topology.clone()).await;
    }
    assert_eq!(values(&cluster, "ann"), [1]);
    let error = match app(&dir)
        .rewind_stream_time(now_ms() * 1_000)
        .start_on(cluster, topology)
        .await
    {
        Ok(app) => app.until_stopped().await.unwrap_err(),
        Err(error) => error,
    };
    assert_eq!(error.kind(), ErrorKind::Configuration);
}
