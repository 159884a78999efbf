//! Applications on a cluster whose internal topics they do not control: a policy refuses settings, or an administrator has
//! created the topics.

mod changed_settings;
mod in_advance;
mod policies;
mod quotas;
mod restarts;
mod restricted;
mod wrong_settings;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use millstream::{internal::cluster::Throttling, prelude::*, versions::Promotion};
use restricted::{BLIND, FIXED, FREE, Restricted, Rules, SERVERLESS};
use tempfile::{TempDir, tempdir};
use tokio::sync::{RwLock, RwLockWriteGuard};

use crate::support::{
    cluster_with_heartbeat,
    site::{DAY, HOUR, now_ms},
    until, write_timed,
};

const WAIT: Duration = Duration::from_secs(60);

fn ago(ms: i64) -> i64 {
    now_ms() - ms
}

fn exact(define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::exact();
    define(&builder);
    builder.build().unwrap()
}

/// The running total of each key.
fn totals() -> Topology {
    exact(|builder| {
        let cents = builder.stream::<String, i64>("in");
        let totals = Materialized::named("totals").caching(false);
        cents
            .group_by_key()
            .reduce_with(|sum, cents| sum + cents, totals)
            .to_stream()
            .to("out");
    })
}

/// Bills each order at the price of its time.
fn bills(versioned: bool, repartitions: bool) -> Topology {
    exact(|builder| {
        let store = Materialized::named("prices");
        let store = if versioned { store.versioned(days(1)) } else { store };
        let prices = builder.table_with::<String, i64>("prices", store);
        let orders = Consumed::<String, i64>::topic("orders");
        let orders = builder.stream(if repartitions { orders.repartition() } else { orders });
        orders.join(&prices, |pieces, price| pieces * price).to("bills");
    })
}

struct Site {
    /// The administrator's view of the cluster.
    cluster: MemoryCluster,
    rules: Rules,
    /// The delays of the clients that are created next.
    throttling: Throttling,
    dir: TempDir,
}

impl Site {
    fn new(rules: Rules, topics: &[&str]) -> Self {
        Self {
            cluster: cluster_with_heartbeat(100, topics, 1),
            rules,
            throttling: Throttling::default(),
            dir: tempdir().unwrap(),
        }
    }

    fn client(&self) -> Restricted {
        Restricted(self.cluster.clone(), self.rules, self.throttling.clone())
    }

    fn topic(&self, name: &str, configs: &[(&str, &str)]) {
        // Without any setting, the in-process cluster would keep the records for ever.
        let kafka_default = [("retention.ms", "604800000")];
        let configs = if configs.is_empty() { &kafka_default } else { configs };
        self.cluster.create_topic(name, 1, configs).unwrap();
    }

    fn setting(&self, topic: &str, name: &str) -> Option<String> {
        let mut settings = self.cluster.topic_configs(topic).unwrap().into_iter();
        settings.find(|(own, _)| own == name).map(|(_, value)| value)
    }

    fn write(&self, topic: &str, records: &[(&str, i64, i64)]) {
        write_timed(&self.cluster, topic, records.iter().copied());
    }

    fn values(&self, topic: &str) -> Vec<i64> {
        let records = self.cluster.read::<String, i64>(topic, StringSerde, I64Serde).unwrap();
        records.into_iter().map(|(_, value)| value).collect()
    }

    /// Lets retention and compaction run.
    async fn clean_logs(&self) {
        tokio::time::sleep(millis(20)).await;
        self.cluster.clean_logs();
    }

    fn app(&self, id: &str) -> KafkaStreamsBuilder {
        KafkaStreams::builder(id)
            .state_dir(self.dir.path())
            .accept_unchecked_topics(!self.rules.may_describe)
            .startup_timeout(WAIT)
            .stream_threads(1)
    }

    /// Starts an application, and waits until it has caught up.
    async fn up(&self, app: KafkaStreamsBuilder, topology: Topology) -> Result<KafkaStreams, String> {
        let app = app
            .start_on(self.client(), topology)
            .await
            .map_err(|error| error.to_string())?;
        app.until_caught_up(WAIT)
            .await
            .map_err(|error| app.error().unwrap_or(error).to_string())?;
        Ok(app)
    }

    async fn run(&self, app: KafkaStreamsBuilder, topology: Topology) -> Result<(), String> {
        stop(self.up(app, topology).await?).await
    }

    async fn promote(&self, id: &str) -> Result<(), String> {
        let (cluster, promotion) = (self.client(), Promotion::of(id).timeout(seconds(40)));
        let promoted = tokio::task::spawn_blocking(move || promotion.run(&cluster)).await;
        promoted.unwrap().map(drop).map_err(|error| error.to_string())
    }
}

async fn stop(app: KafkaStreams) -> Result<(), String> {
    let caught_up = app.until_caught_up(WAIT).await;
    caught_up
        .and(app.close(CloseOptions::default()).await)
        .map_err(|error| error.to_string())
}

#[track_caller]
fn assert_refused<T>(outcome: Result<T, String>, cause: &str) {
    let error = outcome.map(drop).unwrap_err();
    assert!(error.contains(cause), "{error}");
}

/// Blocks the stream threads that pass it while it is closed.
#[derive(Clone, Default)]
struct Gate(Arc<(RwLock<()>, AtomicBool)>);

impl Gate {
    fn pass(&self) {
        self.0.1.store(true, SeqCst);
        drop(self.0.0.blocking_read());
    }

    /// Closes the gate, calls `send`, and waits until a thread has arrived. Dropping the guard opens the gate.
    async fn catch(&self, send: impl FnOnce()) -> RwLockWriteGuard<'_, ()> {
        let closed = self.0.0.write().await;
        self.0.1.store(false, SeqCst);
        send();
        until("a thread at the gate", || self.0.1.load(SeqCst)).await;
        closed
    }
}
