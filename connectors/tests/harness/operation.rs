//! Ordinary failures, between a real server and the in-process cluster. The macros run [`source`] and [`sink`]. A test program
//! calls the other scenarios if its system has the feature.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Instant,
};

use millstream::{
    cluster::{
        ClusterError, ErrorClass,
        memory::{MemoryClusterConfig, RequestKind, SystemClock},
    },
    connect::{ConnectError, Recovery, Sink, SinkOptions, SinkPartition, SinkRecord, SinkWriter, Source, SourceReader},
    internal::{cluster::codes, memory::transport},
    prelude::*,
};
use tempfile::TempDir;
use tokio::{
    io::{copy, copy_bidirectional},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use super::{
    SinkSystem, SourceSystem,
    instances::{INPUT, POLL_INTERVAL, TIMEOUT},
    number_of, record, source_options,
};

/// While it is on, Kafka refuses writes, as it does for a partition with too few replicas.
#[derive(Default)]
struct Outage(AtomicBool);

impl transport::Network for Outage {
    fn send(&self, _: transport::Connection, mut message: Box<dyn transport::Message>) {
        if self.0.load(Relaxed) && message.kind() == RequestKind::Produce {
            message.refuse(ClusterError::new(
                ErrorClass::AbortTransaction,
                codes::NOT_ENOUGH_REPLICAS,
                "an outage",
            ));
        } else {
            let _ = message.arrive();
        }
        message.answer();
    }
    fn fate(&self, _: RequestKind) -> transport::Delivery {
        transport::Delivery::Answered
    }
    fn clients_ask_again(&self, _: RequestKind) -> bool {
        false
    }
    fn fetch_limit(&self, max_records: usize) -> usize {
        max_records
    }
    fn fetches_former_end(&self) -> bool {
        false
    }
}

/// An application that only reads [`INPUT`].
struct Run {
    app: KafkaStreams,
    cluster: MemoryCluster,
    outage: Arc<Outage>,
    _dir: TempDir,
}

impl Run {
    async fn start(
        partitions: i32,
        backlog: Vec<(String, String)>,
        attach: impl FnOnce(KafkaStreamsBuilder) -> KafkaStreamsBuilder,
    ) -> Self {
        let config = MemoryClusterConfig {
            heartbeat_interval_ms: 100,
            ..MemoryClusterConfig::default()
        };
        let cluster = MemoryCluster::with(config, Arc::new(SystemClock::new()));
        cluster.create_topics(&[INPUT], partitions).unwrap();
        cluster.write(INPUT, StringSerde, StringSerde, backlog).unwrap();
        let (topology, outage, dir) = (
            StreamsBuilder::like_kafka_streams(),
            Arc::new(Outage::default()),
            TempDir::new().unwrap(),
        );
        topology.stream::<Option<Vec<u8>>, Vec<u8>>(INPUT).for_each(|_, _| {});
        let builder = attach(
            KafkaStreams::builder("app")
                .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
                .state_dir(dir.path())
                .commit_interval(millis(50)),
        );
        let app = builder
            .start_on(cluster.through(outage.clone()), topology.build().unwrap())
            .await
            .unwrap();
        Self {
            app,
            cluster,
            outage,
            _dir: dir,
        }
    }

    /// Returns the last error, once there have been `count`.
    async fn until_errors(&self, count: u64) -> String {
        let start = Instant::now();
        loop {
            let parts = self.app.metrics_handle().report().connectors;
            if let Some(part) = parts.into_iter().find(|part| part.errors >= count) {
                return part.last_error.unwrap();
            }
            assert!(
                start.elapsed() < TIMEOUT && self.app.error().is_none(),
                "{:?}",
                self.app.error()
            );
            sleep(POLL_INTERVAL).await;
        }
    }

    fn stored(&self) -> Vec<u64> {
        let records = self
            .cluster
            .read::<Option<Vec<u8>>, String>(INPUT, OptionSerde::new(BytesSerde), StringSerde);
        sorted(
            records
                .unwrap()
                .iter()
                .filter_map(|(_, value)| number_of(value))
                .collect(),
        )
    }
}

fn sorted(mut numbers: Vec<u64>) -> Vec<u64> {
    numbers.sort_unstable();
    numbers
}

/// Counts the readers or writers that an adapter opens.
struct Counted<A>(A, Arc<AtomicUsize>);

#[async_trait]
impl<S: Source> Source for Counted<S> {
    fn describe(&self) -> String {
        self.0.describe()
    }
    fn recovery(&self) -> Recovery {
        self.0.recovery()
    }
    async fn splits(&self) -> Result<Vec<String>, ConnectError> {
        self.0.splits().await
    }
    async fn open(&self, split: &str, position: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
        self.1.fetch_add(1, Relaxed);
        self.0.open(split, position).await
    }
}

#[async_trait]
impl<S: Sink> Sink for Counted<S> {
    fn describe(&self) -> String {
        self.0.describe()
    }
    async fn check(&self) -> Result<(), ConnectError> {
        self.0.check().await
    }
    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        self.1.fetch_add(1, Relaxed);
        self.0.open(partition).await
    }
}

/// Kafka fails nine attempts, which outlast the delivery limit and the leases of the messages.
pub(crate) async fn source<S: SourceSystem>() {
    let (mut system, opened) = (S::start().await, Arc::new(AtomicUsize::new(0)));
    system.limit_deliveries().await;
    let source = source_options(Counted(S::source(system.url()), opened.clone()));
    let run = Run::start(1, Vec::new(), |app| app.source(INPUT, source)).await;
    run.app.until_caught_up(TIMEOUT).await.unwrap();
    let readers = opened.load(Relaxed);
    run.outage.0.store(true, Relaxed);
    system.publish((0..200).map(|n| record(n).1).collect()).await;
    run.until_errors(9).await;
    run.outage.0.store(false, Relaxed);
    run.app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!((run.stored(), opened.load(Relaxed)), (Vec::from_iter(0..200), readers));
}

pub(crate) async fn sink<S: SinkSystem>() {
    let (mut system, opened) = (S::start().await, Arc::new(AtomicUsize::new(0)));
    let sink = S::sink(system.url());
    let limit = sink.max_connections();
    let sink = SinkOptions::new(Counted(sink, opened.clone())).max_connections(limit.min(4));
    let run = Run::start(24, (0..500).map(record).collect(), |app| app.sink(INPUT, sink)).await;
    run.app.until_caught_up(TIMEOUT).await.unwrap();
    let mut arrived = sorted(system.read_back().await);
    // On a busy machine, a request can time out after the server has applied it.
    let parts = run.app.metrics_handle().report().connectors;
    if !S::IS_EXACTLY_ONCE && parts.iter().any(|part| part.errors > 0) {
        arrived.dedup();
    }
    assert_eq!(arrived, Vec::from_iter(0..500));
    assert!(opened.load(Relaxed) <= limit, "{opened:?} connections");
}

/// `take` consumes what the queue has. It is first called when the queue is full.
pub(crate) async fn drains_into_a_bounded_queue(sink: impl Sink, mut take: impl AsyncFnMut() -> Vec<String>) {
    const RECORDS: usize = 10_000;
    // Few keys are the hard case, because a record that overtakes one of its key is repeated.
    let backlog = (0..RECORDS as u64).map(|n| (record(n % 7).0, record(n).1));
    let run = Run::start(2, backlog.collect(), |app| app.sink(INPUT, sink)).await;
    let error = run.until_errors(1).await;
    assert!(error.contains("full"), "{error}");
    let (start, mut received) = (Instant::now(), Vec::new());
    while run.app.until_caught_up(millis(200)).await.is_err() {
        assert!(
            start.elapsed() < TIMEOUT * 5 && run.app.error().is_none(),
            "{} arrived",
            received.len()
        );
        received.extend(take().await);
    }
    received.extend(take().await);
    let (distinct, total) = (BTreeSet::from_iter(&received).len(), received.len());
    eprintln!("{distinct} records in {total} messages");
    assert!(distinct == RECORDS && total < RECORDS + RECORDS / 100);
}

/// The server at `port` falls silent during a write. `sink_at` builds the sink for the port of a proxy.
pub(crate) async fn abandoned_write_closes_its_connection<S: Sink>(port: u16, sink_at: impl FnOnce(u16) -> S) {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (sink, partition) = (sink_at(proxy.local_addr().unwrap().port()), SinkPartition::default());
    let mut opening = tokio::spawn(async move { sink.open(&partition).await });
    let mut client = timeout(TIMEOUT, proxy.accept()).await.unwrap().unwrap().0;
    let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let mut writer = tokio::select! {
        opened = &mut opening => opened.unwrap().unwrap(),
        _ = copy_bidirectional(&mut client, &mut server) => panic!("the connection has closed"),
    };
    let (mut sent, (key, value)) = (SinkRecord::default(), record(0));
    (sent.key, sent.value) = (Some(key.into()), Some(value.into()));
    assert!(timeout(seconds(1), writer.write(&[sent])).await.is_err() && writer.partly_written().is_empty());
    drop(writer);
    // The runtime abandons a call once a minute, so connections would pile up if this took longer.
    let closed = timeout(seconds(50), copy(&mut client, &mut tokio::io::sink())).await;
    assert!(closed.is_ok(), "the connection is still open");
}

/// `until_caught_up` must wait for a backlog, but not for the end of the input.
pub(crate) async fn catches_up_under_steady_input(source: impl Source, mut publish: impl FnMut(Vec<String>) + Send) {
    const BACKLOG: u64 = 300;
    publish((0..BACKLOG).map(|n| record(n).1).collect());
    let run = Run::start(1, Vec::new(), |app| app.source(INPUT, source_options(source))).await;
    let (is_done, runtime) = (AtomicBool::new(false), tokio::runtime::Handle::current());
    let caught_up = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed) {
                publish(vec!["later".into()]);
                std::thread::sleep(millis(100));
            }
        });
        let caught_up = tokio::task::block_in_place(|| runtime.block_on(run.app.until_caught_up(TIMEOUT)));
        is_done.store(true, Relaxed);
        caught_up.map(|_| run.stored())
    });
    assert_eq!(caught_up.unwrap(), Vec::from_iter(0..BACKLOG));
}
