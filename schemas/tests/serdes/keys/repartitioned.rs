//! An application with every kind of store downstream of a repartition topic, and its state before an upgrade.
//!
//! `files/keys-cd8736c/repartitioned/` is never changed. It was written by calling [`record`] in a checkout of that commit.
use std::path::Path;

use millstream::{KafkaStreamsBuilder, cluster::memory::MemoryCluster, partition_of, prelude::*};

use super::recording::{Format, Key, Snapshot, T0, append, application, copy_state, rename_customer, report};

pub(super) const PARTITIONS: i32 = 3;
pub(super) const IDS: std::ops::Range<i64> = 0..12;
const SOURCES: [&str; 7] = ["clicks", "views", "names", "prices", "visits", "orders", "customers"];

/// Counts the records of each key in the named store. `init` scans the whole store, as a caching processor would.
pub(super) struct Count(pub(super) &'static str);

impl Processor<Key, String, Key, i64> for Count {
    fn init(&mut self, ctx: &ProcessorContext<'_, Key, i64>) -> Result<(), BoxError> {
        let store = ctx.store::<KeyValueStore<Key, i64>>(self.0)?;
        store.all().collect::<Result<Vec<_>, _>>()?;
        Ok(())
    }

    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, Key, i64>,
        record: Record<'_, Key, String>,
    ) -> Result<(), BoxError> {
        let store = ctx.store::<KeyValueStore<Key, i64>>(self.0)?;
        let count = store.get(record.key)?.unwrap_or(0) + 1;
        store.put(record.key, &count)?;
        Ok(ctx.forward(record.with_value(&count))?)
    }
}

fn report_windows(label: &'static str, table: &KTable<Windowed<Key>, i64>) {
    let describe = move |key: &Windowed<Key>, count: &Option<i64>| {
        let value = format!("{} {count:?}", key.window.start - T0);
        (format!("{label} {}", key.key.id), value)
    };
    table.to_stream().map(describe).to("out");
}

fn aggregate(clicks: &KStream<Key, String>) {
    let grouped = clicks.group_by_key();
    let counts = grouped.count_with("counts");
    report("count", &counts.to_stream());
    let held = Suppressed::until_time_limit(seconds(1_000), BufferConfig::unbounded()).named("held");
    report("held", &counts.suppress(held).to_stream());
    let recent = grouped.count_with(Materialized::named("recent").lru(7));
    report("recent", &recent.to_stream());
    let kept = |name: &str| Materialized::named(name).retention(hours(1));
    let windows = || grouped.windowed_by(TimeWindows::of(seconds(10)));
    let closed = windows().emit(EmitStrategy::OnWindowClose).count_with(kept("closed"));
    report_windows("closed", &closed);
    let until_closed = Suppressed::until_window_closes(BufferConfig::unbounded()).named("suppressed");
    report_windows("suppressed", &windows().count_with("windows").suppress(until_closed));
    let sessions = grouped.windowed_by(SessionWindows::of(seconds(10)));
    let sessions = sessions.emit(EmitStrategy::OnWindowClose).count_with(kept("sessions"));
    report_windows("session", &sessions);
}

/// Builds a topology in which the stores of three sub-topologies must be repartitioned: clicks, visits and orders.
pub(super) fn topology(keys: &SharedSerde<Key>) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let by_key = |topic: &str| {
        let stream = builder.stream(Consumed::<Key, String>::topic(topic).with(keys.clone(), StringSerde));
        stream.repartition_with(Repartitioned::named(topic))
    };
    let clicks = by_key("clicks");
    aggregate(&clicks);
    let names = by_key("names").to_table_with("names");
    report("name", &clicks.join(&names, |_, name| name.clone()));
    let prices = by_key("prices").to_table_with(Materialized::named("prices").versioned(hours(1)));
    let waiting = Joined::named("priced").grace(seconds(100));
    let priced = clicks.join_with(&prices, |_, click, price| format!("{click} {price}"), waiting);
    report("price", &priced);
    let window = JoinWindows::of(seconds(5)).grace(seconds(5));
    let viewed = clicks.left_join_stream(&by_key("views"), |click, view| format!("{click} {view:?}"), window);
    report("view", &viewed);
    report("first", &clicks.deduplicate(|key, _| key.id, hours(1)));

    let store = Store::<Key, i64>::key_value("visits").with(keys.clone(), I64Serde);
    let visits = by_key("visits").process_with(|| Count("visits"), Processing::new().with_store(store));
    report("visit", &visits);

    let customers = builder.table::<String, String>("customers");
    let orders = by_key("orders").to_table_with("orders");
    let joined = orders.join_on(&customers, |customer| customer.clone(), |_, name| name.clone());
    let names = joined.to_stream().map_values(|name| name.clone().unwrap_or_default());
    let history = |all: String, name: &String| if all.ends_with(name) { all } else { all + name };
    report("order", &names.group_by_key().reduce(history).to_stream());
    builder.build().unwrap()
}

/// Configures an instance without record caches, so that every update is emitted.
pub(super) fn instance(dir: &Path) -> KafkaStreamsBuilder {
    let builder = application(dir).record_cache_bytes(0);
    builder.processing_guarantee(ProcessingGuarantee::AtLeastOnce)
}

/// Produces test input in one key encoding. It writes only to partition 0, so that the records stay in order.
pub(super) struct Input<'a> {
    pub(super) cluster: &'a MemoryCluster,
    format: &'a Format,
    encoding: usize,
}

impl<'a> Input<'a> {
    pub(super) fn new(cluster: &'a MemoryCluster, format: &'a Format, encoding: usize) -> Self {
        Self {
            cluster,
            format,
            encoding,
        }
    }

    pub(super) fn send(&self, topic: &str, ids: impl Iterator<Item = i64>, value: &str, second: i64) {
        let row = |id| {
            let key = self.format.key(id, self.encoding);
            (Some(key), Some(value.into()), T0 + second * 1_000, Vec::new())
        };
        append(self.cluster, topic, 0, &ids.map(row).collect::<Vec<_>>());
    }

    pub(super) async fn send_first_part(&self, app: &KafkaStreams) {
        rename_customer(self.cluster, "Ann");
        self.send("names", IDS, "name", -50);
        for (price, second) in [("old", -30), ("current", -10), ("new", 3)] {
            self.send("prices", IDS, price, second);
        }
        self.send("views", IDS.step_by(2), "v1", 1);
        catch_up(app).await;
        self.send("orders", IDS, "c", 0);
        self.send("visits", IDS, "visit", 0);
        self.send("clicks", IDS, "c0", 0);
        catch_up(app).await;
    }

    /// Sends more records. They close the first windows only for the keys that encoding 1 hashes to partition 0.
    pub(super) async fn send_second_part(&self, app: &KafkaStreams) {
        let leading_ids = || IDS.filter(|id| in_leading_task(self.format, *id));
        rename_customer(self.cluster, "Bea");
        self.send("clicks", IDS, "c6", 6);
        catch_up(app).await;
        self.send("views", leading_ids().step_by(2), "v24", 24);
        catch_up(app).await;
        self.send("clicks", leading_ids(), "c25", 25);
        catch_up(app).await;
    }
}

pub(super) async fn catch_up(app: &KafkaStreams) {
    app.until_caught_up(seconds(120)).await.unwrap();
}

/// Returns whether a key belongs to partition 0, whose task is ahead of the other tasks in `before_upgrade`.
fn in_leading_task(format: &Format, id: i64) -> bool {
    partition_of(&format.key(id, 1), PARTITIONS) == 0
}

pub(super) fn new_cluster() -> MemoryCluster {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&SOURCES, PARTITIONS).unwrap();
    cluster.create_topics(&["out"], 1).unwrap();
    cluster
}

/// Runs a version that partitions by encoding 1, and returns a snapshot as if that version had stopped with a backlog.
///
/// In the snapshot, only the clicks task of partition 0 has processed the second input part. The responses of the
/// foreign-key join are also unread. Tasks are independent of each other, so the snapshot can be assembled from two
/// real snapshots, one taken after each part.
pub(super) async fn before_upgrade(format: &Format, keys: &SharedSerde<Key>, state: &Path) -> Snapshot {
    let (cluster, dir) = (new_cluster(), tempfile::tempdir().unwrap());
    let input = Input::new(&cluster, format, 1);
    let start = || instance(dir.path()).start_on(cluster.clone(), topology(keys));
    let app = start().await.unwrap();
    input.send_first_part(&app).await;
    app.close(CloseOptions::default()).await.unwrap();
    copy_state(dir.path(), state);
    let first = Snapshot::capture(&cluster);
    let app = start().await.unwrap();
    input.send_second_part(&app).await;
    app.close(CloseOptions::default()).await.unwrap();
    let mut mixed = Snapshot::capture(&cluster);

    let is_behind = |topic: &str, partition| match topic {
        _ if SOURCES.contains(&topic) || topic.contains("customers") || topic.contains("REGISTRATION") => false,
        _ => partition > 0 || topic.contains("RESPONSE") || topic.contains("REDUCE"),
    };
    mixed
        .committed
        .retain(|(topic, partition, ..)| !is_behind(topic, *partition));
    let behind = first
        .committed
        .iter()
        .filter(|(topic, partition, ..)| is_behind(topic, *partition));
    mixed.committed.extend(behind.cloned());
    for (name, topic) in mixed.topics.iter_mut().filter(|(name, _)| name.ends_with("-changelog")) {
        for (partition, (rows, earlier)) in (0..).zip(topic.partitions.iter_mut().zip(&first.topics[name].partitions)) {
            if is_behind(name, partition) {
                rows.clone_from(earlier);
            }
        }
    }
    let results = &mut mixed.topics.get_mut("out").unwrap().partitions[0];
    let later = results.split_off(first.topics["out"].partitions[0].len());
    results.extend(later.into_iter().filter(|(key, ..)| {
        let (label, id) = std::str::from_utf8(key.as_ref().unwrap())
            .unwrap()
            .split_once(' ')
            .unwrap();
        label != "order" && in_leading_task(format, id.parse().unwrap())
    }));
    mixed
}

#[expect(dead_code, reason = "only a checkout of the earlier release calls it")]
pub(super) async fn record(folder: &Path) {
    let [(_, json), _] = Format::all();
    let snapshot = before_upgrade(&json, &json.serde(0), &folder.join("state")).await;
    snapshot.save(folder);
}
