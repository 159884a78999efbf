//! A deployment of a topology without names keeps each operator's state, or is rejected.

use std::collections::BTreeMap;

use millstream::{cluster::Cluster, prelude::*};

use super::{Outcome, Site, TIMEOUT, card, exact, now};
use crate::support::delete_topic;

/// The arguments of `keep_names`.
type Names = Vec<(String, String)>;

/// Returns the entries of the call that a rejection or a plan has printed.
fn printed_call(text: &str) -> Names {
    let call = text.split("builder.keep_names([").nth(1).unwrap_or_default();
    let entries = call.split("])").next().unwrap_or_default();
    let names = Vec::from_iter(entries.split('"').skip(1).step_by(2).map(str::to_owned));
    names.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect()
}

fn keep(builder: &StreamsBuilder, names: &Names) {
    builder.keep_names(names.iter().map(|(generated, stored)| (&**generated, &**stored)));
}

fn rows(site: &Site, topic: &str) -> BTreeMap<String, i64> {
    site.read(topic).into_iter().collect()
}

#[track_caller]
fn assert_says(error: &str, words: &str) {
    assert!(error.contains(words), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reordered_counts_are_rejected_until_they_keep_their_names() {
    let site = Site::new(1);
    let topology = |order: [(&str, bool); 2], names: &Names| {
        exact(|builder| {
            keep(builder, names);
            let payments = builder.stream::<String, i64>("payments");
            for (topic, is_large) in order {
                let cards = payments.filter(move |_, cents| (*cents >= 100) == is_large);
                cards.group_by_key().count().to_stream().to(topic);
            }
        })
    };
    let (before, after) = ([("out", true), ("other", false)], [("other", false), ("out", true)]);
    site.write("payments", [100, 100, 100, 1].map(|cents| (card(0), cents, now())));
    site.run(topology(before, &vec![])).await.unwrap();
    site.write("payments", [100, 1].map(|cents| (card(0), cents, now())));
    let error = site.run(topology(after, &vec![])).await.unwrap_err();
    assert_says(
        &error,
        "belonged to an operator from payments to out, and now belongs to one from payments to other",
    );
    site.run(topology(after, &printed_call(&error))).await.unwrap();
    assert_eq!(["out", "other"].map(|topic| rows(&site, topic)[&card(0)]), [4, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_may_gain_an_output_but_no_twin_without_a_name() {
    let site = Site::new(1);
    let topology = |twin: Option<Option<&str>>, outputs: &[&str]| {
        exact(|builder| {
            let cards = builder.stream::<String, i64>("payments").group_by_key();
            let mut all = vec![cards.count()];
            all.extend(twin.map(|name| name.map_or_else(|| cards.count(), |name| cards.count_with(name))));
            for (counts, topic) in all
                .iter()
                .flat_map(|counts| outputs.iter().map(move |topic| (counts, topic)))
            {
                counts.to_stream().to(*topic);
            }
        })
    };
    site.write("payments", [(card(0), 1, now())]);
    site.run(topology(None, &[])).await.unwrap();
    let error = site.run(topology(Some(None), &[])).await.unwrap_err();
    assert_says(&error, "several of its kind lead from payments");
    site.run(topology(Some(Some("twin")), &[])).await.unwrap();
    site.write("payments", [(card(0), 1, now())]);
    site.run(topology(None, &["out"])).await.unwrap();
    assert_eq!(site.output(), [2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_is_advised_if_two_operators_could_be_the_old_one() {
    let site = Site::new(1);
    let topology = |is_extended: bool| {
        exact(|builder| {
            let payments = builder.stream::<String, i64>("payments");
            let all = payments.group_by_key().count().to_stream();
            all.to("out");
            if is_extended {
                all.to("other");
                (payments
                    .filter(|_, cents| *cents > 9)
                    .group_by_key()
                    .count()
                    .to_stream())
                .to("out");
            }
        })
    };
    site.write("payments", [(card(0), 1, now())]);
    site.run(topology(false)).await.unwrap();
    let error = site.run(topology(true)).await.unwrap_err();
    assert_says(&error, "name the added operator");
    assert_eq!(printed_call(&error), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_added_store_adopts_no_rows_from_before_the_manifest() {
    let site = Site::new(1);
    let topology = |stores: &[&str]| {
        exact(|builder| {
            let cards = builder.stream::<String, i64>("payments").group_by_key();
            stores
                .iter()
                .for_each(|store| cards.count_with(*store).to_stream().to("out"));
        })
    };
    site.write("payments", [(card(0), 1, now())]);
    site.run(topology(&["kept", "stale"])).await.unwrap();
    delete_manifest(&site, "shop");
    site.run(topology(&["kept"])).await.unwrap();
    let error = site.run(topology(&["kept", "stale"])).await.unwrap_err();
    assert_says(&error, "delete the topic shop-stale-changelog");
}

#[tokio::test(flavor = "multi_thread")]
async fn records_in_a_repartition_topic_keep_their_encoding() {
    let site = Site::new(1);
    let topology = |has_floats: bool| {
        let builder = StreamsBuilder::like_kafka_streams();
        let payments = builder.stream::<String, i64>("payments");
        match has_floats {
            false => payments.repartition_with(Repartitioned::named("cents")).to("out"),
            true => (payments
                .map_values(|n| *n as f64)
                .repartition_with(Repartitioned::named("cents")))
            .map_values(|n| *n as i64)
            .to("out"),
        }
        builder.build().map_err(|error| error.to_string())
    };
    site.run(topology(false)).await.unwrap();
    site.write("shop-cents-repartition", [(card(0), 5, now())]);
    let error = site.run(topology(true)).await.unwrap_err();
    assert_says(&error, "were stored as i64 and would be read as f64");
    site.run(topology(false)).await.unwrap();
    site.run(topology(true)).await.unwrap();
    assert_eq!(site.output(), [5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_moves_across_a_repartition_topic_only_while_that_is_empty() {
    let site = Site::new(1);
    let topology = |filters_first: bool| {
        super::build(StreamsBuilder::like_kafka_streams(), |builder| {
            let (payments, topic) = (builder.stream::<String, i64>("payments"), Repartitioned::named("cents"));
            match filters_first {
                false => payments.repartition_with(topic).filter(|_, n| n % 2 == 0).to("out"),
                true => payments.filter(|_, n| n % 2 == 0).repartition_with(topic).to("out"),
            }
        })
    };
    site.run(topology(false)).await.unwrap();
    site.write("shop-cents-repartition", [5, 6].map(|n| (card(0), n, now())));
    let error = site.run(topology(true)).await.unwrap_err();
    assert_says(&error, "may have moved across the topic shop-cents-repartition");
    site.run(topology(false)).await.unwrap();
    site.run(topology(true)).await.unwrap();
    assert_eq!(site.output(), [6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_added_operator_inherits_no_rows_of_a_removed_one() {
    for (source, output) in [("customers", "out"), ("refunds", "other")] {
        let site = Site::new(1);
        let topology = |branch: Option<(&str, &str)>| {
            exact(|builder| {
                let count = |source| builder.stream::<String, i64>(source).group_by_key().count();
                drop(count("payments"));
                branch.inspect(|(source, output)| count(source).to_stream().to(*output));
            })
        };
        site.write("refunds", [(card(0), 1, now())]);
        site.run(topology(Some(("refunds", "out")))).await.unwrap();
        site.run(topology(None)).await.unwrap();
        let error = site.run(topology(Some((source, output)))).await.unwrap_err();
        assert_says(&error, "it would get the rows of that removed operator");
        site.write("refunds", [(card(0), 1, now())]);
        site.run(topology(Some(("refunds", "out")))).await.unwrap();
        assert_eq!(site.output(), [1, 2], "the same operator may return");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_cannot_change_its_encoding() {
    let site = Site::new(1);
    let run = async |define: fn(KStream<String, i64>)| site.run(exact(|b| define(b.stream("payments")))).await;
    let integers: fn(KStream<String, i64>) = |payments| {
        let by_size = payments.group_by(|_, cents| i32::from(*cents > 0));
        let sums = by_size.aggregate_with(|| 0_i64, |_, cents, sum| sum + cents, "sums");
        sums.to_stream().select_key(|size, _| size.to_string()).to("out");
    };
    site.write("payments", [(card(0), 1_000, now())]);
    run(integers).await.unwrap();
    let floats = run(|payments| {
        let by_size = payments.group_by(|_, cents| i32::from(*cents > 0));
        let sums = by_size.aggregate_with(|| 0.0, |_, cents, sum| sum + *cents as f64, "sums");
        sums.to_stream().select_key(|size, _| size.to_string()).to("out");
    });
    assert_says(
        &floats.await.unwrap_err(),
        "the values of the table sums were stored as i64 and would be read as f64",
    );
    let long_keys = run(|payments| {
        let by_size = payments.group_by(|_, cents| i64::from(*cents > 0));
        let sums = by_size.aggregate_with(|| 0_i64, |_, cents, sum| sum + cents, "sums");
        sums.to_stream().select_key(|size, _| size.to_string()).to("out");
    });
    assert_says(
        &long_keys.await.unwrap_err(),
        "the keys of the table sums were stored as i32 and would be read as i64",
    );
    site.write("payments", [(card(0), 5, now())]);
    run(integers).await.unwrap();
    assert_eq!(site.output(), [1_000, 1_005]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_can_be_added_by_a_rolling_restart() {
    for protocol in [GroupProtocol::Classic, GroupProtocol::Streams] {
        let site = Site::new(2);
        let topology = |has_filter: bool, names: &Names| {
            let topology = exact(|builder| {
                keep(builder, names);
                let mut payments = builder.stream::<String, i64>("payments");
                if has_filter {
                    payments = payments.filter(|_, cents| *cents > 0);
                }
                payments.select_key(|_, cents| cents.to_string()).to("out");
            });
            topology.unwrap()
        };
        let app = |name: &str| {
            site.app()
                .state_dir(site.dir.path().join(name))
                .group_protocol(protocol)
        };
        let dry_run = async |names: &Names| {
            let plan = app("new").dry_run_on(site.cluster.clone(), topology(true, names));
            plan.await.unwrap()
        };
        site.write("payments", [(card(0), 1, now())]);
        let old = site.start(app("old"), Ok(topology(false, &vec![]))).await.unwrap();
        old.until_caught_up(TIMEOUT).await.unwrap();
        let plan = dry_run(&vec![]).await;
        assert!(plan.requires_stop(), "{plan}");
        let names = printed_call(&plan.to_string());
        let plan = dry_run(&names).await;
        assert!(!plan.requires_stop() && plan.rejections().is_empty(), "{plan}");
        assert_eq!(printed_call(&plan.to_string()), []);

        let new = site.start(app("new"), Ok(topology(true, &names))).await.unwrap();
        site.write("payments", (2..=20).map(|n| (card(n), n, now())));
        old.close(CloseOptions::default()).await.unwrap();
        new.finish(TIMEOUT).await.unwrap();
        new.close(CloseOptions::default()).await.unwrap();
        let mut output = site.output();
        output.sort_unstable();
        assert_eq!(output, Vec::from_iter(1..=20));
    }
}

#[test]
fn a_name_that_no_operator_has_fails_the_build() {
    let names = vec![(
        "KSTREAM-SINK-0000000001".to_owned(),
        "KSTREAM-SINK-0000000007".to_owned(),
    )];
    let too_late = exact(|builder| {
        builder.stream::<String, i64>("payments").to("out");
        keep(builder, &names);
    });
    super::assert_refused(too_late.map(drop), "call it before the first source");
}

/// A port of a Kafka Streams application, which re-keys payments and sums them.
fn port(builder: StreamsBuilder, has_filter: bool, names: &Names) -> Outcome<Topology> {
    super::build(builder, |builder| {
        keep(builder, names);
        let mut payments = builder.stream::<String, i64>("payments");
        if has_filter {
            payments = payments.filter(|_, _| true);
        }
        let sums = payments.group_by(|_, _| card(0)).reduce(|sum, cents| sum + cents);
        sums.to_stream().to("out");
    })
}

fn classic(site: &Site) -> KafkaStreamsBuilder {
    site.app().group_protocol(GroupProtocol::Classic)
}

fn delete_manifest(site: &Site, application_id: &str) {
    delete_topic(&site.cluster, &format!("{application_id}-millstream-manifest"));
}

/// Leaves what Kafka Streams does: a classic group, internal topics with rows, and no manifest.
async fn leave_as_java_does(site: &Site) {
    site.write("payments", [(card(1), 20, now())]);
    let java = port(StreamsBuilder::like_kafka_streams(), false, &vec![]);
    site.run_as(classic(site), java).await.unwrap();
    delete_manifest(site, "shop");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_with_one_more_operator_is_rejected_until_it_keeps_the_names() {
    let site = Site::new(1);
    leave_as_java_does(&site).await;
    site.write("payments", [(card(1), 1, now())]);
    let shifted = |names| port(StreamsBuilder::like_kafka_streams(), true, &names);
    let error = site.run_as(classic(&site), shifted(vec![])).await.unwrap_err();
    assert_says(&error, "store KSTREAM-REDUCE-STATE-STORE-0000000002 is not used");
    site.run_as(classic(&site), shifted(printed_call(&error)))
        .await
        .unwrap();
    assert_eq!(site.output(), [20, 21]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_with_one_store_more_or_fewer_is_rejected() {
    let topology = |outputs: &[&str]| {
        super::build(StreamsBuilder::like_kafka_streams(), |builder| {
            let cards = builder.stream::<String, i64>("payments").group_by_key();
            outputs.iter().for_each(|topic| cards.count().to_stream().to(*topic));
        })
    };
    for (java, port) in [(&["out"][..], &["other", "out"][..]), (&["other", "out"], &["out"])] {
        let site = Site::new(1);
        site.write("payments", [(card(0), 1, now())]);
        site.run_as(classic(&site), topology(java)).await.unwrap();
        delete_manifest(&site, "shop");
        let error = site.run_as(classic(&site), topology(port)).await.unwrap_err();
        assert_says(&error, "take over with the same operators");
        site.run_as(classic(&site), topology(java)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_inherited_row_can_be_corrected_in_its_changelog() {
    let site = Site::new(1);
    leave_as_java_does(&site).await;
    site.write(
        "shop-KSTREAM-REDUCE-STATE-STORE-0000000002-changelog",
        [(card(0), 900, now())],
    );
    site.write("payments", [(card(1), 1, now())]);
    let same = port(StreamsBuilder::like_kafka_streams(), false, &vec![]);
    site.run_as(classic(&site), same).await.unwrap();
    assert_eq!(site.output(), [20, 901]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_abandons_no_record_of_a_repartition_topic() {
    let site = Site::new(1);
    leave_as_java_does(&site).await;
    let topic = "shop-KSTREAM-REDUCE-STATE-STORE-0000000002-repartition";
    site.write(topic, [(card(0), 1, now())]);
    let error = site.run_as(classic(&site), port(StreamsBuilder::exact(), false, &vec![]));
    assert_says(&error.await.unwrap_err(), &format!("topic {topic} is not used"));
    let same = port(StreamsBuilder::like_kafka_streams(), false, &vec![]);
    site.run_as(classic(&site), same).await.unwrap();
    assert_eq!(site.output(), [20, 21]);
}

/// Commits the end of `payments` as Kafka Streams does, which keeps the entries of the metadata if it can read them.
fn commit_as_java_does(site: &Site) {
    let mut groups = site.cluster.group_admin("java").unwrap();
    let mut offsets = groups.committed("shop", TIMEOUT).unwrap();
    offsets.retain(|offset| &*offset.partition.topic == "payments");
    for offset in &mut offsets {
        offset.offset = site.read("payments").len() as i64;
        if offset.metadata.starts_with('T') {
            // Version 2 of its format, with a partition time of 5.
            offset.metadata = "AgAAAAAAAAAF".into();
        }
    }
    groups.commit("shop", &offsets, TIMEOUT).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_move_from_java_retracts_no_result_of_the_first() {
    for (is_ordered, keeps_manifest) in [(true, false), (true, true), (false, false), (false, true)] {
        let site = Site::new(1);
        let topology = || {
            exact(|builder| {
                let table = builder.table_with::<String, i64>("payments", "last");
                let large = table
                    .filter(|_, cents| *cents > 9)
                    .to_stream()
                    .map_values(|n| n.unwrap_or(-1));
                match is_ordered {
                    true => large.select_key(|_, _| card(0)).to("out"),
                    false => large.to("out"),
                }
            })
        };
        site.write("payments", [(card(1), 10, now())]);
        site.run_as(classic(&site), topology()).await.unwrap();
        // Java emits this row, and the next record must retract it.
        site.write("payments", [(card(2), 20, now())]);
        site.write("shop-last-changelog", [(card(2), 20, now())]);
        commit_as_java_does(&site);
        if !keeps_manifest {
            delete_manifest(&site, "shop");
        }
        site.write("payments", [(card(2), 1, now())]);

        let error = site.run_as(classic(&site), topology()).await.unwrap_err();
        assert_says(&error, "delete the topic shop-last-filter-emitted-changelog");
        delete_topic(&site.cluster, "shop-last-filter-emitted-changelog");
        if keeps_manifest {
            assert_says(&error, "and shop-millstream-manifest");
            delete_manifest(&site, "shop");
        }
        site.run_as(classic(&site), topology()).await.unwrap();
        assert_eq!(site.output(), [10, -1], "{is_ordered}, {keeps_manifest}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topics_of_another_application_stop_no_port() {
    let site = Site::new(1);
    leave_as_java_does(&site).await;
    let other = KafkaStreams::builder("shop-eu").state_dir(site.dir.path());
    let count = |builder: &StreamsBuilder, topic: &str| {
        let records = builder.stream::<String, i64>(topic);
        records.group_by_key().count_with("counts").to_stream().to("other");
    };
    site.run_as(other, exact(|builder| count(builder, "payments")))
        .await
        .unwrap();
    delete_manifest(&site, "shop-eu");
    let extended = super::build(StreamsBuilder::like_kafka_streams(), |builder| {
        let payments = builder.stream::<String, i64>("payments");
        let sums = payments.group_by(|_, _| card(0)).reduce(|sum, cents| sum + cents);
        sums.to_stream().to("out");
        count(builder, "refunds");
    });
    site.run_as(classic(&site), extended).await.unwrap();
}

/// One path from a source to an output topic of its own.
#[derive(Clone, Debug)]
struct Branch {
    output: String,
    source: &'static str,
    filters: usize,
    kind: usize,
}

impl Branch {
    const KINDS: usize = 5;

    fn define(&self, sources: &BTreeMap<&str, KStream<String, i64>>) {
        let mut records = sources[self.source].clone();
        for _ in 0..self.filters {
            records = records.filter(|_, cents| *cents > 0);
        }
        // No two branches have the same rows.
        let factor = self.output.bytes().map(i64::from).sum::<i64>();
        let records = records.map_values(move |cents| cents * factor);
        let sum = |records: KGroupedStream<String, i64>| records.reduce(|sum, cents| sum + cents);
        let windows = JoinWindows::of(hours(1)).grace(seconds(0));
        let sums = match self.kind {
            0 => sum(records.group_by_key()),
            1 => sum(records.group_by(|_, cents| card(cents % 3))),
            2 => sum(records
                .join_stream(&sources["customers"], |a, b| a + b, windows)
                .group_by_key()),
            3 => sum(records.group_by_key())
                .filter(|_, sum| sum % 2 == 0)
                .map_values(|sum| sum / 2),
            _ => sum(sum(records.group_by_key())
                .to_stream()
                .map_values(|sum| sum.unwrap_or(0))
                .group_by(|_, _| card(0))),
        };
        sums.to_stream().filter_map_values(|sum| *sum).to(&*self.output);
    }
}

/// Draws a program and two deployments, each of which adds and removes filters, and adds and swaps branches.
fn versions(seed: u64) -> Vec<Vec<Branch>> {
    let mut state = seed;
    let mut draw = |count: usize| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % count
    };
    let mut branches: Vec<Branch> = Vec::new();
    let version = |_| {
        for _ in 0..3 {
            let (at, other) = (draw(branches.len() + 1), draw(branches.len() + 1));
            match draw(3) {
                0 if at.max(other) < branches.len() => branches.swap(at, other),
                1 if at < branches.len() => branches[at].filters = draw(3),
                _ => {
                    let branch = Branch {
                        output: format!("out-{}", branches.len()),
                        source: ["payments", "refunds"][draw(2)],
                        filters: draw(2),
                        kind: draw(Branch::KINDS),
                    };
                    branches.insert(at, branch);
                }
            }
        }
        branches.clone()
    };
    (0..3).map(version).collect()
}

/// Returns whether a deployment has needed `keep_names`.
async fn deploy_random_changes(seed: u64) -> bool {
    let (versions, start) = (versions(seed), now() - 60_000);
    let (site, unchanged, mut names) = (Site::new(2), Site::new(2), Names::new());
    let topology = |branches: &[Branch], names: &Names| {
        exact(|builder| {
            keep(builder, names);
            let source = |topic| (topic, builder.stream(Consumed::topic(topic).sort_within(seconds(0))));
            let sources = BTreeMap::from(["payments", "refunds", "customers"].map(source));
            branches.iter().for_each(|branch| branch.define(&sources));
        })
    };
    for site in [&site, &unchanged] {
        for branch in &versions[2] {
            site.cluster.create_topics(&[&branch.output], 2).unwrap();
        }
    }
    let run = async |site: &Site, topology| {
        let app = site.start(site.app(), topology).await?;
        app.until_caught_up(TIMEOUT).await.unwrap();
        app.close(CloseOptions::default()).await.unwrap();
        Outcome::Ok(())
    };
    for (round, branches) in (0..).zip(&versions) {
        for (at, topic) in (0..).zip(["payments", "refunds", "customers"]) {
            let records = || (1..5).map(|n| (card(n), n + at, start + round * 1_000 + n * 10 + at));
            site.write(topic, records());
            unchanged.write(topic, records());
        }
        // As the error advises, a call that no longer applies is removed.
        if topology(branches, &names).is_err() {
            names.clear();
        }
        if let Err(error) = run(&site, topology(branches, &names)).await {
            names = printed_call(&error);
            let again = run(&site, topology(branches, &names)).await;
            assert_eq!(again, Ok(()), "seed {seed}: {error}");
        }
    }
    run(&unchanged, topology(&versions[0], &vec![])).await.unwrap();
    for Branch { output, .. } in &versions[0] {
        assert_eq!(rows(&site, output), rows(&unchanged, output), "seed {seed}: {output}");
    }
    !names.is_empty()
}

async fn deploy_all(seeds: std::ops::Range<u64>) {
    let mut shifted = 0;
    for seeds in Vec::from_iter(seeds.clone()).chunks(6) {
        let all = futures::future::join_all(seeds.iter().copied().map(deploy_random_changes));
        shifted += all.await.into_iter().filter(|has_shifted| *has_shifted).count();
    }
    assert!(shifted * 2 > seeds.count(), "only {shifted} seeds shift a name");
}

#[tokio::test(flavor = "multi_thread")]
async fn random_changes_keep_their_state_with_the_printed_call() {
    deploy_all(0..6).await;
}

mod extended {
    #[tokio::test(flavor = "multi_thread")]
    async fn many_random_changes_keep_their_state_with_the_printed_call() {
        super::deploy_all(6..300).await;
    }
}
