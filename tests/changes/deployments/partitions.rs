//! Repartition topics that are added or removed.
use std::collections::BTreeMap;

use millstream::prelude::*;

use super::{PROTOCOLS, site::*};

fn by_value(_: &str, _: &String, value: &i64, count: i32) -> Option<Vec<i32>> {
    Some(vec![(*value % i64::from(count)) as i32])
}

/// Writes one record for each of 40 keys to `in`, with the default partitioner or else with `by_value`.
async fn produce(env: &TestEnv, is_default: bool, time: i64) {
    let records = (0..40).map(|n| (format!("user {n}"), n, time));
    if is_default {
        return env.write("in", records);
    }
    env.write("raw", records);
    let sink = Produced::topic("in").partitioner(by_value);
    let copy = topology(|builder| builder.stream::<String, i64>("raw").to(sink));
    let app = KafkaStreams::builder("producer").state_dir(env.dir.path());
    env.run_as(app, copy).await.unwrap();
}

/// Operators that each write the number of a key's records to `out`.
const COUNTERS: [fn(&KStream<String, i64>); 5] = [
    |input| input.group_by_key().count_with("clicks").to_stream().to("out"),
    |input| {
        let windows = input.group_by_key().windowed_by(TimeWindows::of(days(10_000)));
        unwindowed(&windows.count_with("clicks")).to("out");
    },
    |input| {
        let sessions = input.group_by_key().windowed_by(SessionWindows::of(days(1)));
        unwindowed(&sessions.count_with("clicks")).to("out");
    },
    |input| recent(input, days(1), days(1)),
    |input| {
        let counts = input.process_keyed("clicks", |count: &mut i64, _, out| {
            *count += 1;
            out.timer_in("idle", days(1));
            out.emit(*count);
        });
        counts.to("out");
    },
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_follows_added_partitions_with_the_previous_count_and_partitioner() {
    for (counter, protocol) in COUNTERS.into_iter().zip(PROTOCOLS.into_iter().cycle()) {
        for is_default in [true, false] {
            let env = TestEnv::new(&["raw", "in", "out"], 2);
            let pinned = |count| Repartitioned::named("pinned").partitions(count);
            let counter_after = |topic| topology(|builder| counter(&builder.stream("in").repartition_with(topic)));
            produce(&env, is_default, ago(HOUR)).await;
            env.run_with_protocol(protocol, topology(|builder| counter(&builder.stream("in"))))
                .await;
            env.cluster.add_partitions("in", 4).unwrap();
            produce(&env, is_default, ago(HOUR)).await;
            let parts = ["would lose their state", "Repartitioned::partitioner"];
            if is_default {
                env.assert_rejected(protocol, counter_after(pinned(4)), &parts).await;
                env.run_with_protocol(protocol, counter_after(pinned(2))).await;
            } else {
                env.assert_rejected(protocol, counter_after(pinned(2)), &parts).await;
                env.run_with_protocol(protocol, counter_after(pinned(2).partitioner(by_value)))
                    .await;
            }
            let counts = env.read("out").into_iter().filter(|(_, count)| *count == 2);
            assert_eq!(BTreeMap::from_iter(counts).len(), 40);
        }
    }
}

#[tokio::test]
async fn a_repartition_topic_can_be_renamed_once_its_records_are_processed() {
    for protocol in PROTOCOLS {
        let env = TestEnv::new(&["in", "out"], 2);
        let version = |name: &str| {
            topology(|builder| {
                builder
                    .stream::<String, i64>("in")
                    .repartition_with(Repartitioned::named(name))
                    .to("out")
            })
        };
        env.write("in", [("ann", 1, ago(HOUR))]);
        env.run_with_protocol(protocol, version("old")).await;
        env.write("shop-old-repartition", [("ann", 2, ago(HOUR))]);
        let parts = ["shop-old-repartition is not used any more", "1 or more records"];
        env.assert_rejected(protocol, version("new"), &parts).await;
        env.run_with_protocol(protocol, version("old")).await;
        env.run_with_protocol(protocol, version("new")).await;
        assert_eq!(env.values("out", "ann"), [1, 2]);
    }
}

/// The input has a custom partitioner and gets more partitions. The application follows the advice of the error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_remedy_for_added_partitions_keeps_the_state_or_is_rejected() {
    let (env, t) = (TestEnv::new(&["raw", "in", "out"], 2), ago(HOUR));

    let version = |is_pinned: bool| {
        topology(|builder| {
            let mut clicks = builder.stream::<String, i64>("in");
            if is_pinned {
                clicks = clicks.repartition_with(Repartitioned::named("pinned").partitions(2));
            }
            clicks.group_by_key().count_with("clicks").to_stream().to("out");
        })
    };
    produce(&env, false, t).await;
    env.run(version(false)).await.unwrap();
    env.cluster.add_partitions("in", 4).unwrap();
    produce(&env, false, t + 1).await;
    if is_rejected(env.run(version(true)).await) {
        return;
    }
    let incorrect_keys = BTreeMap::from_iter(env.read("out"))
        .into_values()
        .filter(|count| *count != 2)
        .count();
    assert_eq!(incorrect_keys, 0, "keys have lost their count");
}

/// Writers of an ordered repartition topic report their progress in marker records. Whether some markers are still
/// unread at shutdown depends on timing, so the test disables ordering several times.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ordering_can_be_disabled_after_the_application_has_caught_up() {
    let env = TestEnv::new(&["in", "out"], 3);
    let app = || {
        env.app()
            .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
            .stream_threads(3)
    };
    let version = |event_time| {
        topology(|builder| {
            builder.event_time(event_time);
            let groups = builder
                .stream::<String, i64>("in")
                .group_by_with(|_, n| format!("group {}", n % 5), Grouped::named("groups"));
            groups.count_with("counts").to_stream().to("out");
        })
    };
    let ordered = EventTime::ordered().max_delay(millis(100));
    for round in 1..=6 {
        env.write("in", (0..30).map(|n| (format!("user {n}"), n, now_ms())));
        let old = env.start(app(), version(ordered.close_when_idle(millis(500)))).await;
        old.until_caught_up(env.time_left()).await.unwrap();
        tokio::time::sleep(millis(round * 170)).await;
        assert_eq!(old.lag().await.unwrap(), 0);
        env.close(old).await.unwrap();
        env.run_as(app(), version(EventTime::default())).await.unwrap();
        if env.time_left() < seconds(8) {
            break;
        }
    }
}
