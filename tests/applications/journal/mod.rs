//! Versions of a service: journals, followers and promotions.
mod closed_early;
mod counted_once;
mod delays;
mod deleted_keys;
mod event_times;
mod following;
mod forced;
mod large_records;
mod missing_input;
mod not_exact;
mod promotion;
mod rejections;
mod sorted;
mod stored_roles;
mod tables;
mod tools;

use std::collections::BTreeMap;

use millstream::{
    cluster::{Isolation, TopicPartition},
    dsl::topology::Risk,
    prelude::*,
    versions::{Promoted, Promotion},
};

use crate::support::{TIMEOUT, bounds, delete_records, site::*};

const CARDS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

fn exact(define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::exact();
    builder.accept(Risk::CallerClock);
    builder.event_time(EventTime::ordered().max_delay(millis(100)));
    define(&builder);
    builder.build().unwrap()
}

/// The total of each card over `horizon` days, with each amount times `factor`.
fn totals(payments: &KStream<String, i64>, horizon: u64, factor: i64) -> KStream<String, i64> {
    let mut features = Rolling::<i64>::named("card");
    let [sum] = features.sum(&format!("cents_{factor}"), [days(horizon)], move |cents| cents * factor);
    payments.group_by_key().rolling(features, move |_, recent| recent[sum])
}

/// The sum of each key's values.
fn sums(records: &KStream<String, i64>) -> KStream<String, i64> {
    let store = Materialized::named("sums").caching(false);
    let sums = records.group_by_key().reduce_with(|sum, value| sum + value, store);
    sums.to_stream().map_values(|sum| sum.unwrap_or(0))
}

fn rows<const N: usize>(rows: [(&str, i64); N]) -> BTreeMap<String, i64> {
    rows.map(|(key, value)| (key.to_owned(), value)).into()
}

async fn settle(app: &KafkaStreams) {
    app.until_caught_up(TIMEOUT).await.unwrap();
}

fn service_of(source: impl Into<Consumed<String, i64>>, horizon: u64, factor: i64) -> Topology {
    exact(|builder| {
        let totals = totals(&builder.requests(source.into(), "verdicts"), horizon, factor);
        totals.to("decisions");
        totals.reply();
    })
}

fn service(factor: i64) -> Topology {
    service_of("payments", 30, factor)
}

struct Site(TestEnv);

impl std::ops::Deref for Site {
    type Target = TestEnv;

    fn deref(&self) -> &TestEnv {
        &self.0
    }
}

impl Site {
    fn new(partitions: i32) -> Self {
        let mut env = TestEnv::new(
            &["payments", "labels", "verdicts", "verdicts2", "decisions", "decisions2"],
            partitions,
        );
        let compacted = [("cleanup.policy", "compact")];
        env.cluster.create_topic("table", partitions, &compacted).unwrap();
        env.deadline += 3 * TIMEOUT;
        Self(env)
    }

    fn plain(&self, id: &str) -> KafkaStreamsBuilder {
        KafkaStreams::builder(id)
            .state_dir(self.dir.path())
            .commit_when_idle(true)
    }

    fn first(&self) -> KafkaStreamsBuilder {
        self.plain("v1").journal(days(35))
    }

    fn follower(&self, id: &str, live: &str) -> KafkaStreamsBuilder {
        self.plain(id).journal(days(35)).follow(live)
    }

    fn second(&self) -> KafkaStreamsBuilder {
        self.follower("v2", "v1")
    }

    /// `v2` follows `v1`, and so on.
    fn v(&self, n: u32) -> KafkaStreamsBuilder {
        match n {
            1 => self.first(),
            _ => self.follower(&format!("v{n}"), &format!("v{}", n - 1)),
        }
    }

    /// Returns the rows that a reader of the compacted topic ends with.
    fn table(&self) -> BTreeMap<String, i64> {
        let records = self.cluster.read("table", StringSerde, OptionSerde::new(I64Serde));
        let last = BTreeMap::<String, Option<i64>>::from_iter(records.unwrap());
        last.into_iter()
            .filter_map(|(key, value)| Some((key, value?)))
            .collect()
    }

    async fn up(&self, app: KafkaStreamsBuilder, topology: Topology) -> KafkaStreams {
        let app = app.start_on(self.cluster.clone(), topology).await.unwrap();
        app.until_caught_up(TIMEOUT).await.unwrap();
        app
    }

    async fn rejection(&self, app: KafkaStreamsBuilder, topology: Topology) -> String {
        app.start_on(self.cluster.clone(), topology)
            .await
            .map(drop)
            .unwrap_err()
            .to_string()
    }

    async fn pay(&self, card: &str, id: &str, cents: i64) -> i64 {
        let client = self
            .cluster
            .requester::<String, i64, i64>("payments", "verdicts")
            .unwrap();
        client.request(card, cents).id(id).timeout(TIMEOUT).await.unwrap()
    }

    async fn try_promote(&self, promotion: Promotion) -> Result<Promoted, String> {
        self.promote_within(promotion, TIMEOUT).await
    }

    async fn promote_within(&self, promotion: Promotion, timeout: std::time::Duration) -> Result<Promoted, String> {
        let cluster = self.cluster.clone();
        let promoted = tokio::task::spawn_blocking(move || promotion.timeout(timeout).run(&cluster));
        promoted.await.unwrap().map_err(|error| error.to_string())
    }

    async fn promote(&self, id: &str) {
        assert_eq!(self.try_promote(Promotion::of(id)).await.unwrap().in_doubt, None);
    }

    /// Deletes all records of a topic, as its retention would.
    fn expire(&self, topic: &str) {
        let ends = (0..).zip(bounds(&self.cluster, topic, Isolation::ReadCommitted));
        delete_records(
            &self.cluster,
            &Vec::from_iter(ends.map(|(n, (_, end))| (TopicPartition::new(topic, n), end))),
        );
    }
}

#[track_caller]
fn assert_says(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}
