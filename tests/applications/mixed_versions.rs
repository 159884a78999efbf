//! Tests two versions of an application in one group. Compatible versions share the tasks. An incompatible version must
//! never cause a record to be processed twice.

use std::{collections::BTreeMap, sync::Arc};

use millstream::{
    ErrorKind,
    cluster::{Admin, Cluster, ClusterError},
    internal::cluster::{
        Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, Waker,
        classic::{ClassicMember, ClassicRequest, ClassicResponse},
    },
    prelude::*,
};
use tempfile::{TempDir, tempdir};

use crate::support::{self, TIMEOUT, close, start_app, until};

const KEYS: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Version {
    First,
    /// Adds a filter. It has the same topics and stores as `First`, so the two versions are compatible.
    #[cfg_attr(
        not(feature = "rocksdb"),
        expect(dead_code, reason = "static members need a state directory")
    )]
    Filtered,
    Reordered,
    AddedSource,
    AddedSubtopology,
    AddedStore,
}

/// Counts `orders` and `visits` into `<topic>-counts`.
fn topology(version: Version) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let topics = match version {
        Version::Reordered => ["visits", "orders"],
        _ => ["orders", "visits"],
    };
    for topic in topics {
        let mut stream = builder.stream::<String, i64>(topic);
        match (version, topic) {
            (Version::Filtered, _) => stream = stream.filter(|_, n| *n > 0),
            (Version::AddedSource, "orders") => stream = stream.merge(&builder.stream::<String, i64>("returns")),
            (Version::AddedStore, "orders") => drop(stream.group_by_key().count_with("extra")),
            _ => {}
        }
        let counts = stream.group_by_key().count_with(topic);
        counts.to_stream().to(format!("{topic}-counts").as_str());
    }
    if version == Version::AddedSubtopology {
        builder.stream::<String, i64>("returns").to("refunds");
    }
    builder.build().unwrap()
}

struct Shop {
    cluster: MemoryCluster,
    rounds: i64,
    dirs: [TempDir; 2],
}

impl Shop {
    fn new() -> Self {
        support::init_logging();
        let topics = [
            "orders",
            "orders-counts",
            "visits",
            "visits-counts",
            "returns",
            "refunds",
        ];
        Self {
            cluster: support::cluster_with(&topics, 4),
            rounds: 0,
            dirs: [(); 2].map(|()| tempdir().unwrap()),
        }
    }

    fn app(&self, dir: usize) -> KafkaStreamsBuilder {
        support::app(self.dirs[dir].path()).group_protocol(GroupProtocol::Classic)
    }

    async fn start(&self, dir: usize, version: Version) -> millstream::Result<KafkaStreams> {
        self.app(dir).start_on(self.cluster.clone(), topology(version)).await
    }

    async fn start_without_fingerprint(&self, dir: usize, version: Version) -> KafkaStreams {
        let cluster = WithoutFingerprint(self.cluster.clone());
        self.app(dir).start_on(cluster, topology(version)).await.unwrap()
    }

    /// Writes one more record for each key, and checks that every record so far was counted exactly once.
    async fn write_and_verify(&mut self, app: &KafkaStreams) {
        self.rounds += 1;
        for topic in ["orders", "visits"] {
            let records = (0..KEYS).map(|n| (format!("key {n}"), 1_i64));
            self.cluster.write(topic, StringSerde, I64Serde, records).unwrap();
        }
        app.until_caught_up(TIMEOUT).await.unwrap();
        for topic in ["orders-counts", "visits-counts"] {
            let mut counts = BTreeMap::<String, Vec<i64>>::new();
            for (key, count) in self.cluster.read(topic, StringSerde, I64Serde).unwrap() {
                counts.entry(key).or_default().push(count);
            }
            let expected = vec![(1..=self.rounds).collect::<Vec<_>>(); KEYS];
            assert_eq!(counts.into_values().collect::<Vec<_>>(), expected, "{topic}");
        }
    }
}

async fn wait_for_task_or_failure(app: &KafkaStreams) {
    let is_settled = || app.metrics().tasks_restored > 0 || app.error().is_some();
    until("the instance has a task or an error", is_settled).await;
}

async fn assert_rejected(started: millstream::Result<KafkaStreams>, version: Version) {
    let error = match started {
        Ok(app) => {
            wait_for_task_or_failure(&app).await;
            assert_eq!(app.metrics().tasks_restored, 0, "{version:?}");
            app.close(CloseOptions::default()).await.unwrap_err()
        }
        Err(error) => error,
    };
    assert_eq!(error.kind(), ErrorKind::TopologyChanged, "{version:?}: {error}");
}

#[tokio::test]
async fn an_incompatible_version_is_rejected_until_the_running_one_has_stopped() {
    let mut shop = Shop::new();
    let mut running = shop.start(0, Version::First).await.unwrap();
    shop.write_and_verify(&running).await;
    // Each version also removes what the previous version added. The existing task directories therefore belong to
    // different sub-topologies after each change.
    let versions = [
        Version::Reordered,
        Version::AddedSource,
        Version::AddedStore,
        Version::AddedSubtopology,
        Version::First,
    ];
    for version in versions {
        assert_rejected(shop.start(1, version).await, version).await;
        shop.write_and_verify(&running).await;
        close(running).await;
        running = shop.start(0, version).await.unwrap();
        shop.write_and_verify(&running).await;
    }
}

#[tokio::test]
async fn a_streams_group_rejects_reordered_subtopologies_until_it_is_empty() {
    let mut shop = Shop::new();
    let app = |shop: &Shop, dir| shop.app(dir).group_protocol(GroupProtocol::Streams);
    let old = start_app(app(&shop, 0), &shop.cluster, topology(Version::First)).await;
    shop.write_and_verify(&old).await;
    let new = app(&shop, 1)
        .startup_timeout(seconds(1))
        .start_on(shop.cluster.clone(), topology(Version::Reordered));
    assert_rejected(new.await, Version::Reordered).await;
    close(old).await;
    let new = start_app(app(&shop, 0), &shop.cluster, topology(Version::Reordered)).await;
    shop.write_and_verify(&new).await;
}

/// A restarted static member inherits the assignment and the group leadership of the member that it replaces.
#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn an_incompatible_version_that_replaces_the_leader_is_rejected() {
    let mut shop = Shop::new();
    let leader = shop.start(0, Version::First).await.unwrap();
    let follower = shop.start(1, Version::Filtered).await.unwrap();
    wait_for_task_or_failure(&follower).await;
    shop.write_and_verify(&follower).await;
    leader.close(CloseOptions::default().remain_in_group()).await.unwrap();
    assert_rejected(shop.start(0, Version::Reordered).await, Version::Reordered).await;
    shop.write_and_verify(&follower).await;
    // When the group has only one member, any version may replace that member.
    follower.close(CloseOptions::default().remain_in_group()).await.unwrap();
    let sole_member = shop.start(1, Version::AddedStore).await.unwrap();
    shop.write_and_verify(&sole_member).await;
}

#[tokio::test]
async fn the_assignment_of_a_leader_without_a_fingerprint_is_checked() {
    let mut shop = Shop::new();
    let old = shop.start_without_fingerprint(0, Version::First).await;
    shop.write_and_verify(&old).await;
    for version in [Version::Reordered, Version::AddedStore] {
        assert_rejected(shop.start(1, version).await, version).await;
        shop.write_and_verify(&old).await;
    }
}

/// Makes an instance behave like Kafka Streams, which neither sends nor checks a topology fingerprint.
struct WithoutFingerprint(MemoryCluster);

struct MemberWithoutFingerprint {
    inner: Box<dyn ClassicMember>,
    /// The first protocol in the instance's JoinGroup request. `poll` reports it as the protocol that the group chose,
    /// so that the instance accepts its assignment without checking it.
    preferred: String,
}

fn hide_fingerprint(subscription: &mut [u8]) {
    const TAG: &[u8] = b"millstream.topology";
    if let Some(at) = subscription.windows(TAG.len()).position(|bytes| bytes == TAG) {
        subscription[at] = b'_';
    }
}

impl ClassicMember for MemberWithoutFingerprint {
    fn send(&mut self, mut request: ClassicRequest) {
        match &mut request {
            ClassicRequest::Join(join) => {
                self.preferred.clone_from(&join.protocols[0].0);
                join.protocols.retain(|(name, _)| name == "millstream");
                hide_fingerprint(&mut join.protocols[0].1);
            }
            ClassicRequest::Sync(sync) => sync.protocol = "millstream".into(),
            _ => {}
        }
        self.inner.send(request);
    }

    fn poll(&mut self) -> Option<ClusterResult<ClassicResponse>> {
        let mut response = self.inner.poll();
        if let Some(Ok(ClassicResponse::Joined(group))) = &mut response {
            group.protocol.clone_from(&self.preferred);
            for member in &mut group.members {
                // Without a fingerprint, the leader takes the member for a Kafka Streams instance.
                // Such a member checks its own assignment, so the leader gives it tasks.
                hide_fingerprint(&mut member.subscription);
            }
        }
        response
    }
}

type ClusterResult<T> = std::result::Result<T, ClusterError>;

impl Cluster for WithoutFingerprint {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> ClusterResult<Box<dyn Consumer>> {
        self.0.consumer(config, waker)
    }
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> ClusterResult<Box<dyn Producer>> {
        self.0.producer(config, waker)
    }
    fn group(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> ClusterResult<Box<dyn GroupClient>> {
        self.0.group(client_id, group_id, waker)
    }
    fn admin(&self, client_id: &str) -> ClusterResult<Box<dyn Admin>> {
        self.0.admin(client_id)
    }
    fn group_admin(&self, client_id: &str) -> ClusterResult<Box<dyn millstream::cluster::GroupAdmin>> {
        self.0.group_admin(client_id)
    }
    fn classic_member(
        &self,
        client_id: &str,
        group_id: &str,
        waker: Arc<dyn Waker>,
    ) -> ClusterResult<Box<dyn ClassicMember>> {
        let inner = self.0.classic_member(client_id, group_id, waker)?;
        Ok(Box::new(MemberWithoutFingerprint {
            inner,
            preferred: String::new(),
        }))
    }
}
