//! Tests rolling features after a repartition, when one upstream task is slower than the other.

use millstream::{partition_of, prelude::*};

use crate::shop::{HOUR, Shop, ago, topology};

/// Runs on two stream threads. Returns the number of incorrect feature values, and the warnings of the topology.
async fn count_incorrect_features(event_time: EventTime) -> (usize, Vec<String>) {
    let topology = topology(|builder| {
        builder.event_time(event_time);
        let mut features = Rolling::<i64>::named("recent");
        let [hour] = features.count("count", [hours(1)]);
        let grouped = builder.stream::<String, i64>("in").group_by(|_, n| {
            std::thread::sleep(millis(20 * (*n as u64 % 2)));
            "all".to_owned()
        });
        grouped
            .rolling(features, move |n, features| features[hour] - (n + 1))
            .to("out");
    });
    let key = |partition| {
        (0..)
            .map(|n| format!("k{n}"))
            .find(|k| partition_of(k.as_bytes(), 2) == partition)
    };
    let (shop, t, warnings) = (Shop::new(&["in", "out"], 2), ago(HOUR), topology.warnings().to_vec());
    shop.write("in", (0..100).map(|n| (key(n as i32 % 2).unwrap(), n, t + n * 10_000)));
    let app = shop.app().processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    shop.run_as(app.stream_threads(2), topology).await.unwrap();
    let errors = shop.output();
    (100 - errors.iter().filter(|(_, error)| *error == 0).count(), warnings)
}

#[tokio::test]
async fn two_threads_give_correct_features_or_a_warning() {
    let (incorrect_count, warnings) = count_incorrect_features(EventTime::default()).await;
    assert!(
        incorrect_count == 0 || warnings.iter().any(|warning| warning.contains("recent")),
        "{incorrect_count}"
    );
}

#[tokio::test]
async fn two_threads_give_correct_features_with_ordering() {
    assert_eq!(count_incorrect_features(EventTime::ordered()).await, (0, Vec::new()));
}
