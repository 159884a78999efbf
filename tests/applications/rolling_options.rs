//! Labels, decisions, erasures and large tiles of rolling features in a running application.
use millstream::prelude::*;

use crate::support::site::{DAY, HOUR, TestEnv, ago, topology};

/// The last 100 embeddings of 1,000 bytes are within the documented limits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tiles_of_last_values_fit_the_changelog() {
    let (env, first) = (TestEnv::new(&["in", "out"], 1), ago(3 * DAY));
    env.write("in", (0..1_300).map(|n| ("shop", n, first + n * 36_000)));
    env.write("in", (0..30).map(|n| ("shop", n, first + 2 * DAY + n)));
    let mut features = Rolling::<i64>::named("shop").tiles(hours(1), days(1));
    features.last("items", 100, [days(7)], |n| format!("{n:01000}"));
    let [_, count] = features.count("views", [days(1), days(7)]);
    let version = topology(|builder| {
        let shops = builder.stream::<String, i64>("in").group_by_key();
        shops.rolling(features, move |_, recent| recent[count]).to("out");
    });
    env.run(version).await.unwrap();
    assert_eq!(env.values("out", "shop").last(), Some(&1_330));
}

/// The first version merges labels, which are negative, with the payments. The second reads them as a further stream.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nightly_batch_of_labels_counts_and_survives_the_change_to_a_further_stream() {
    let version = |is_merged: bool| {
        topology(|builder| {
            let [payments, labels] = ["in", "labels"].map(|topic| builder.stream::<String, i64>(topic));
            let mut features = Rolling::<i64>::named(if is_merged { "terminal" } else { "labels" });
            let [charged] = features.count_if("chargebacks", [days(30)], |n| *n < 0);
            let output = move |_: &i64, r: &Features| r[charged];
            if is_merged {
                return payments
                    .merge(&labels)
                    .group_by_key()
                    .rolling(features.emit_if(|n| *n > 0), output)
                    .to("out");
            }
            let results = payments.group_by_key().rolling_with(Rolling::named("terminal"), output);
            results
                .with_stream(&labels.group_by_key(), features)
                .into_stream()
                .to("out");
        })
    };
    let (env, first) = (TestEnv::new(&["in", "labels", "out"], 1), ago(5 * DAY));
    for (day, is_merged) in [(0, true), (1, true), (2, false)] {
        env.write("in", [("shop", 1, first + day * DAY)]);
        env.run(version(is_merged)).await.unwrap();
        env.write("labels", (1..=24).map(|n| ("shop", -1, first + day * DAY - n * HOUR)));
    }
    assert_eq!(env.values("out", "shop"), [0, 24, 48]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deployment_adds_horizons_a_decision_and_erasures() {
    let version = |is_new: bool| {
        let (builder, mut features) = (StreamsBuilder::exact(), Rolling::<i64>::named("card"));
        let [spent] = features.sum("spent", [days(30)], |cents| *cents);
        let grouped = |topic: &str| builder.stream::<String, i64>(topic).group_by_key();
        if is_new {
            features
                .open_start()
                .delayed(seconds(2))
                .distinct("earlier", [seconds(1)], |cents| *cents);
            features.without_current().count("others", [seconds(1)]);
            let totals = grouped("in").rolling_with(features, move |_, r| r[spent]);
            let totals = totals.count_only_if(["spent"], |total| *total <= 100);
            totals.erased_by(&grouped("erasures")).into_stream().to("out");
        } else {
            grouped("in").rolling(features, move |_, r| r[spent]).to("out");
        }
        builder.build().unwrap()
    };
    let (env, first) = (TestEnv::new(&["in", "erasures", "out"], 2), ago(DAY));
    env.write("in", [("annabel", 60, first)]);
    env.run(version(false)).await.unwrap();
    let plan = env.app().dry_run_on(env.cluster.clone(), version(true)).await.unwrap();
    for option in [
        "999 ms delayed by 2000 ms",
        "without the current record",
        "if the result allows",
    ] {
        assert!(plan.to_string().contains(option), "{plan}");
    }
    env.write("in", [("annabel", 70, first + 1), ("annabel", 30, first + 2)]);
    env.write("erasures", [("annabel", 0, first + 3)]);
    env.run(version(true)).await.unwrap();
    let totals = env
        .cluster
        .read("out", StringSerde, OptionSerde::new(I64Serde))
        .unwrap();
    assert_eq!(
        Vec::from_iter(totals.into_iter().map(|(_, total)| total)),
        [Some(60), Some(130), Some(90), None]
    );
    assert_eq!(env.count_rows_with("shop-card-changelog", "annabel"), 0);
}

#[test]
fn requests_get_their_replies_beside_labels_and_erasures() {
    let (builder, mut features, mut labels) = (
        StreamsBuilder::exact(),
        Rolling::<i64>::named("card"),
        Rolling::named("labels"),
    );
    let ([spent], [charged]) = (
        features.sum("spent", [days(30)], |cents| *cents),
        labels.count("charged", [days(30)]),
    );
    let grouped = |topic: &str| builder.stream::<String, i64>(topic).group_by_key();
    let cards = builder
        .requests(Consumed::<String, i64>::topic("in"), "replies")
        .group_by_key();
    let totals = cards
        .rolling_with(features, move |_, r| r[spent] + r[charged])
        .with_stream(&grouped("labels"), labels);
    totals.erased_by(&grouped("erasures")).into_stream().reply();
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    let pay = |id: &str| driver.request::<String, i64, i64>("in", id, "ann", 10_i64).unwrap();
    driver.pipe("labels", "ann".to_owned(), 0_i64).unwrap();
    assert_eq!([pay("1"), pay("2")], [11, 21]);
    driver.pipe("erasures", "ann".to_owned(), 0_i64).unwrap();
    assert_eq!(pay("3"), 10);
    assert_eq!(driver.produced_to("replies").len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn labels_with_another_partition_count_need_a_repartition() {
    for is_regrouped in [false, true] {
        let (env, first) = (TestEnv::new(&["in", "out"], 2), ago(DAY));
        env.cluster.create_topics(&["labels"], 3).unwrap();
        env.write("labels", (0..12).map(|n| (n.to_string(), 0, first)));
        env.write("in", (0..12).map(|n| (n.to_string(), 0, first + 1)));
        let (builder, mut features) = (StreamsBuilder::exact(), Rolling::named("labels"));
        let [charged] = features.count("chargebacks", [days(30)]);
        let [payments, labels] = ["in", "labels"].map(|topic| builder.stream::<String, i64>(topic));
        let labels = match is_regrouped {
            true => labels.group_by(|key, _| key.clone()),
            false => labels.group_by_key(),
        };
        let results = payments
            .group_by_key()
            .rolling_with(Rolling::named("terminal"), move |_, r| r[charged]);
        results.with_stream(&labels, features).into_stream().to("out");
        let result = env.run(builder.build().unwrap()).await;
        if is_regrouped {
            result.unwrap();
            assert_eq!(
                Vec::from_iter(env.read("out").into_iter().map(|(_, count)| count)),
                [1; 12]
            );
        } else {
            assert!(result.unwrap_err().to_string().contains("repartition()"));
        }
    }
}
