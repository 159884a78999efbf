//! Interleaves the start-up of two instances, and continues an interrupted one.

use std::{cell::Cell, ops::ControlFlow, rc::Rc};

use super::{steps::Steps, *};
use crate::{
    UncaughtAction,
    client::ClusterExt,
    clock::{Clock, Now},
    cluster::{OffsetToCommit, TopicPartition, memory::MemoryCluster},
    dsl::{
        internal::calls::Stepped,
        prelude::{I64Serde, StreamsBuilder, StringSerde, TimeWindows},
    },
    runtime::{REQUEST_TIMEOUT, connectors::DeclaredConnectors, shared::coarse_clock::TickingClock},
};

fn startup(cluster: &MemoryCluster, window_seconds: u64) -> Startup {
    let builder = StreamsBuilder::like_kafka_streams();
    let clicks = builder.stream::<String, i64>("in").group_by_key();
    drop(
        clicks
            .windowed_by(TimeWindows::of(Duration::from_secs(window_seconds)))
            .count_with("counts"),
    );
    let (config, topology) = (StreamsConfig::new("shop"), builder.build().unwrap());
    let executor: Arc<dyn Spawn> = Stepped::new(Arc::new(|| {})).spawner();
    Startup {
        connectors: ConnectorSetup::new(DeclaredConnectors::default(), &topology, &config, &executor).unwrap(),
        config,
        topology,
        cluster: Arc::new(cluster.clone()),
        engine: StateEngine::in_memory(),
        warm_start: WarmStart::default(),
        executor,
        clock: Arc::new(TickingClock::new(Clock::new())),
        on_error: Arc::new(|_| UncaughtAction::default()),
    }
}

fn complete<T>(cluster: &MemoryCluster, code: impl AsyncFnOnce(&Timer, &mut dyn Admin) -> Result<T>) -> Result<T> {
    let (elapsed, mut admin) = (Rc::new(Cell::new(Duration::ZERO)), cluster.admin("test")?);
    let clock = elapsed.clone();
    let now = move || Now {
        elapsed: clock.get(),
        wall_ms: 0,
    };
    let mut steps = Steps::new(now, async |timer| code(timer, admin.as_mut()).await);
    loop {
        match steps.step()? {
            ControlFlow::Continue(pause) => elapsed.update(|elapsed| elapsed + pause),
            ControlFlow::Break(result) => return Ok(result),
        }
    }
}

fn start(cluster: &MemoryCluster, window_seconds: u64) {
    complete(cluster, async |timer, admin| {
        startup(cluster, window_seconds).run(timer, admin).await
    })
    .unwrap();
}

/// Plans a version. Just after it has read the manifest, the version with five seconds deploys and writes a row.
fn plan_while_overtaken(window_seconds: u64) -> Plan {
    let (cluster, is_overtaken) = (MemoryCluster::new(), Cell::new(false));
    cluster.create_topics(&["in", "shop-counts-changelog"], 1).unwrap();
    start(&cluster, 1);
    let planner = |cx: Context<'_>| {
        if cx.facts.manifest.is_some() && !is_overtaken.replace(true) {
            start(&cluster, 5);
            let row = [("ann".to_owned(), 1_i64)];
            cluster
                .write("shop-counts-changelog", StringSerde, I64Serde, row)
                .unwrap();
        }
        plan::plan(cx)
    };
    let (mut slow, config) = (startup(&cluster, window_seconds), StreamsConfig::new("shop"));
    let plan = complete(&cluster, async |timer, admin| {
        let mut session = Session::new(timer, &cluster, admin, &config)?;
        slow.plan(&mut session, None, planner, |plan| plan.rejections.is_empty())
            .await
    });
    plan.unwrap()
}

#[test]
fn concurrently_written_rows_reject_only_a_different_topology_version() {
    assert!(plan_while_overtaken(5).rejection().is_none());
    let error = plan_while_overtaken(9).rejection().unwrap();
    assert!(error.to_string().contains("was 5000 ms and is 9000 ms"), "{error}");
}

#[test]
fn offsets_that_exceed_one_commit_are_restored_from_the_backup() {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["in"], 600).unwrap();
    let mut groups = cluster.group_admin("test").unwrap();
    let offset = |n| OffsetToCommit::new(TopicPartition::new("in", n), 0, "x".repeat(4_000));
    let offsets = Vec::from_iter((0..600).map(offset));
    let mut back_up = |batch| groups.commit("shop-topology-change", batch, REQUEST_TIMEOUT);
    assert!(back_up(&offsets).is_err());
    offsets.chunks(100).try_for_each(back_up).unwrap();
    start(&cluster, 1);
    assert!(cluster.committed_offsets("shop") == offsets);
}
