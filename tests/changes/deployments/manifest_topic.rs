//! A *manifest* describes the stores of a deployed version, so that the next version can check its changes at start-up.
//! These tests cover a manifest topic that is missing, unreadable, denied by ACLs, or written by two versions at once.
use std::sync::{
    Arc, Barrier,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use millstream::{
    TopologyChanges,
    cluster::{Admin, Cluster, ClusterError, ErrorClass, GroupAdmin, Result},
    internal::cluster::{ClassicMember, Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, Waker},
    prelude::*,
};

use super::{MANIFEST, PROTOCOLS, site::*, windowed};

fn manifests(env: &TestEnv) -> Vec<(String, String)> {
    env.cluster.read(MANIFEST, StringSerde, StringSerde).unwrap()
}

/// Counts one record in one-minute windows. Returns the test environment and the record's
/// timestamp.
async fn run_first_version(protocol: GroupProtocol) -> (TestEnv, i64) {
    let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(HOUR));
    env.write("in", [("ann", 1, t)]);
    env.run_with_protocol(protocol, windowed("clicks", 1, t)).await;
    (env, t)
}

async fn assert_count_continues(env: &TestEnv, protocol: GroupProtocol, t: i64) {
    env.write("in", [("ann", 1, t)]);
    env.run_with_protocol(protocol, windowed("clicks", 1, t)).await;
    assert_eq!(env.values("out", "ann@0"), [1, 2]);
}

#[tokio::test]
async fn only_a_change_is_recorded_and_a_stateless_application_gets_no_topic() {
    let (env, t) = run_first_version(GroupProtocol::Streams).await;
    assert_count_continues(&env, GroupProtocol::Streams, t).await;
    assert_eq!(manifests(&env).len(), 1);
    let env = TestEnv::new(&["in", "out"], 1);
    let copy = topology(|builder| builder.stream::<String, i64>("in").to("out"));
    env.run(copy).await.unwrap();
    assert_eq!(env.cluster.topics(), ["in", "out"]);
}

#[tokio::test]
async fn an_application_without_a_manifest_adopts_its_settings() {
    for protocol in PROTOCOLS {
        let (env, t) = run_first_version(protocol).await;
        env.delete(MANIFEST);
        assert_count_continues(&env, protocol, t).await;
        env.assert_rejected(protocol, windowed("clicks", 2, t), &["window size"])
            .await;
    }
}

#[tokio::test]
async fn without_a_manifest_a_streams_group_reveals_renamed_and_converted_stores() {
    let (env, t) = run_first_version(GroupProtocol::Streams).await;
    env.delete(MANIFEST);
    let renamed = windowed("visits", 1, t);
    env.assert_rejected(GroupProtocol::Streams, renamed, &["would be given up"])
        .await;
    let plain = topology(|builder| drop(builder.stream::<String, i64>("in").group_by_key().count_with("clicks")));
    env.assert_rejected(GroupProtocol::Streams, plain, &["was compact,delete and is compact"])
        .await;
}

#[tokio::test]
async fn an_unreadable_manifest_stops_the_start_until_its_topic_is_deleted() {
    let cases = [
        ("secret", "it is corrupt"),
        (r#"{"version":1,"manifest":{"stores":"secret"}}"#, "it is corrupt"),
        (
            r#"{"version":2,"secret":0}"#,
            "format version 2, and this version of Millstream reads up to 1",
        ),
    ];
    for ((value, message), protocol) in cases.into_iter().zip(PROTOCOLS.into_iter().cycle()) {
        let (env, t) = run_first_version(protocol).await;
        env.cluster
            .write(MANIFEST, StringSerde, StringSerde, [("", value)])
            .unwrap();
        env.assert_rejected(
            protocol,
            windowed("clicks", 1, t),
            &[message, MANIFEST, "delete this topic"],
        )
        .await;
        let error = env.run(windowed("clicks", 1, t)).await.unwrap_err();
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
        env.delete(MANIFEST);
        assert_count_continues(&env, protocol, t).await;
    }
}

/// Later releases must be able to read this exact text, and must find no topology change in it.
#[tokio::test]
async fn the_stored_format_is_stable() {
    let (env, t) = run_first_version(GroupProtocol::Streams).await;
    let expected = concat!(
        r#"{"version":1,"manifest":{"generation":1,"stores":{"clicks":{"settings":{"kind":"windowed-aggregation","#,
        r#""values":{"store-type":"window","window-type":"time","window-size":"60000 ms","advance":"60000 ms","#,
        r#""emit":"on update","grace":"0 ms","retention":"60000 ms"}},"#,
        r#""changelog":{"topic":"shop-clicks-changelog","cleanup_policy":"compact,delete"},"on_disk":true,"#,
        r#""inputs":["in"],"partitioner":"producers","task_inputs":["in"],"sources":["in"],"tables":[],"#,
        r#""delays_other_tasks":false,"encodings":{"key":"text","value":"i64"}}},"#,
        r#""repartition_topics":[],"retired":{}}}"#,
    );
    assert_eq!(manifests(&env)[0].1, expected);

    // Releases up to 8dcc7d3c have written no encodings, so the next start adds them.
    let generation = |number| expected.replace(r#""generation":1"#, &format!(r#""generation":{number}"#));
    let released = generation(2).replace(r#","encodings":{"key":"text","value":"i64"}"#, "");
    (env.cluster
        .write(MANIFEST, StringSerde, StringSerde, [("released", released)]))
    .unwrap();
    assert_count_continues(&env, GroupProtocol::Streams, t).await;
    assert_eq!(manifests(&env)[2].1, generation(3));
}

/// A cluster that calls a function before the start-up code creates a consumer or a producer. The function may fail.
#[derive(Clone)]
struct HookedCluster(MemoryCluster, Arc<dyn Fn(Client) -> Result<()> + Send + Sync>);

#[derive(Clone, Copy, PartialEq)]
enum Client {
    Consumer,
    Producer,
}

impl Cluster for HookedCluster {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        if config.client_id == "shop-start" {
            self.1(Client::Consumer)?;
        }
        self.0.consumer(config, waker)
    }
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Producer>> {
        if config.client_id == "shop-start" {
            self.1(Client::Producer)?;
        }
        self.0.producer(config, waker)
    }
    fn group(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn GroupClient>> {
        self.0.group(client_id, group_id, waker)
    }
    fn classic_member(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn ClassicMember>> {
        self.0.classic_member(client_id, group_id, waker)
    }
    fn admin(&self, client_id: &str) -> Result<Box<dyn Admin>> {
        self.0.admin(client_id)
    }
    fn group_admin(&self, client_id: &str) -> Result<Box<dyn GroupAdmin>> {
        self.0.group_admin(client_id)
    }
}

#[tokio::test]
async fn an_application_that_may_not_read_or_write_its_manifest_runs_only_with_always() {
    for denied in [Client::Consumer, Client::Producer] {
        let (env, t) = run_first_version(GroupProtocol::Streams).await;
        if denied == Client::Producer {
            env.delete(MANIFEST);
        }
        let deny = move |client| match client == denied {
            true => Err(ClusterError::new(ErrorClass::Fatal, 29, "TOPIC_AUTHORIZATION_FAILED")),
            false => Ok(()),
        };
        env.write("in", [("ann", 1, t)]);
        let cluster = HookedCluster(env.cluster.clone(), Arc::new(deny));
        let refused = env.app().start_on(cluster.clone(), windowed("clicks", 1, t)).await;
        let error = refused.unwrap_err().to_string();
        assert!(
            error.contains(MANIFEST) && error.contains("TopologyChanges::Always"),
            "{error}"
        );
        let app = env.app().topology_changes(TopologyChanges::Always);
        let app = app.start_on(cluster, windowed("clicks", 1, t)).await.unwrap();
        app.until_caught_up(env.time_left()).await.unwrap();
        assert_eq!(env.values("out", "ann@0"), [1, 2]);
        assert_eq!(manifests(&env).len(), usize::from(denied == Client::Consumer));
    }
}

/// Both versions pass the start-up check before either has written its manifest. They use the same topics, so the group
/// coordinator would accept both. Only the order of the two manifests decides which version runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_one_of_two_conflicting_versions_runs_if_they_start_together() {
    let (env, second) = (TestEnv::new(&["in", "out"], 2), tempfile::tempdir().unwrap());
    let version = |advance| {
        topology(|builder| {
            let clicks = builder.stream::<String, i64>("in").group_by_key();
            let windows = TimeWindows::of(minutes(2)).advance_by(minutes(advance));
            write_window_counts(&clicks.windowed_by(windows).count_with("clicks"), 0);
        })
    };
    let (barrier, waits) = (Barrier::new(2), std::sync::atomic::AtomicU32::new(0));
    let wait_at_barrier = move |client| {
        if client == Client::Producer && waits.fetch_add(1, std::sync::atomic::Ordering::SeqCst) < 2 {
            barrier.wait();
        }
        Ok(())
    };
    let cluster = HookedCluster(env.cluster.clone(), Arc::new(wait_at_barrier));
    let (first, other) = tokio::join!(
        env.app().start_on(cluster.clone(), version(1)),
        env.app().state_dir(second.path()).start_on(cluster, version(2)),
    );
    let (app, error, advance) = match (first, other) {
        (Ok(app), Err(error)) => (app, error, 1),
        (Err(error), Ok(app)) => (app, error, 2),
        (first, other) => panic!("{:?}", (first.err(), other.err())),
    };
    assert!(error.message().contains("window advance"), "{error}");
    env.write("in", [("ann", 1, ago(HOUR))]);
    app.until_caught_up(env.time_left()).await.unwrap();
    env.close(app).await.unwrap();
    env.cluster.clean_logs();
    assert_eq!(manifests(&env).len(), 2);
    env.assert_rejected(GroupProtocol::Streams, version(3 - advance), &["window advance"])
        .await;
    env.run(version(advance)).await.unwrap();
}

/// Returns a cluster and a flag, which is initially true. While the flag is true, manifests cannot be written.
fn with_outage(env: &TestEnv) -> (HookedCluster, Arc<AtomicBool>) {
    let is_down = Arc::new(AtomicBool::new(true));
    let flag = is_down.clone();
    let fail = move |client| match client == Client::Producer && flag.load(Relaxed) {
        true => Err(ClusterError::new(ErrorClass::Retry, 19, "NOT_ENOUGH_REPLICAS")),
        false => Ok(()),
    };
    (HookedCluster(env.cluster.clone(), Arc::new(fail)), is_down)
}

#[tokio::test]
async fn the_tasks_of_a_new_application_wait_for_its_manifest() {
    let env = TestEnv::new(&["in", "out"], 1);
    let (cluster, is_down) = with_outage(&env);
    let app = env.app().start_on(cluster, windowed("clicks", 1, 0)).await.unwrap();
    app.until_running(seconds(1)).await.unwrap_err();
    is_down.store(false, Relaxed);
    app.until_running(env.time_left()).await.unwrap();
    assert_eq!(manifests(&env).len(), 1);
}

/// An instance finds its own record by its key, and compaction would remove the first record of a shared key.
#[tokio::test]
async fn instances_that_record_a_manifest_together_use_different_keys() {
    let (env, second) = (TestEnv::new(&["in", "out"], 2), tempfile::tempdir().unwrap());
    let (cluster, is_down) = with_outage(&env);
    let start = |app: KafkaStreamsBuilder| app.start_on(cluster.clone(), windowed("clicks", 1, 0));
    let apps = tokio::try_join!(start(env.app()), start(env.app().state_dir(second.path()))).unwrap();
    is_down.store(false, Relaxed);
    for app in [&apps.0, &apps.1] {
        app.until_running(env.time_left()).await.unwrap();
    }
    // An instance writes once it has a task, and it can be running before that.
    env.until("both have written", || manifests(&env).len() == 2).await;
    let [first, other] = <[_; 2]>::try_from(manifests(&env)).unwrap();
    assert_eq!(first.1, other.1);
    assert_ne!(first.0, other.0);
}

#[tokio::test]
async fn manifest_outage_stops_a_changed_version_and_holds_the_tasks_of_one_without_a_manifest() {
    let (env, t) = run_first_version(GroupProtocol::Streams).await;
    let (cluster, is_down) = with_outage(&env);
    let start = |version| env.app().startup_timeout(seconds(1)).start_on(cluster.clone(), version);
    let stateless = topology(|builder| builder.stream::<String, i64>("in").to("out"));
    let error = start(stateless).await.err().unwrap().to_string();
    assert!(
        error.contains(MANIFEST) && error.contains("NOT_ENOUGH_REPLICAS"),
        "{error}"
    );
    env.delete(MANIFEST);
    let app = start(windowed("clicks", 1, t)).await.unwrap();
    app.until_running(seconds(1)).await.unwrap_err();
    is_down.store(false, Relaxed);
    app.until_running(env.time_left()).await.unwrap();
}

/// The change is safe only while the store is empty, and the previous version could fill it.
#[tokio::test]
async fn a_delayed_manifest_is_not_recorded_once_the_previous_version_is_back() {
    for protocol in PROTOCOLS {
        let (env, second) = (TestEnv::new(&["in", "out"], 1), tempfile::tempdir().unwrap());
        env.run_with_protocol(protocol, windowed("clicks", 1, 0)).await;
        let ((cluster, is_down), has_tried) = (with_outage(&env), Arc::new(tokio::sync::Notify::new()));
        let (hook, notify) = (cluster.1.clone(), has_tried.clone());
        let hook = move |client| hook(client).inspect_err(|_| notify.notify_one());
        let cluster = HookedCluster(cluster.0, Arc::new(hook));
        let app = || env.app().group_protocol(protocol);
        let changed = app().state_dir(second.path()).startup_timeout(seconds(5));
        let previous = async {
            has_tried.notified().await;
            let app = app()
                .start_on(env.cluster.clone(), windowed("clicks", 1, 0))
                .await
                .unwrap();
            app.until_running(env.time_left()).await.unwrap();
            is_down.store(false, Relaxed);
            app
        };
        let (changed, _previous) = tokio::join!(changed.start_on(cluster, windowed("clicks", 2, 0)), previous);
        let error = changed.unwrap_err();
        assert!(error.message().contains("the other version is running"), "{error}");
        assert_eq!(manifests(&env).len(), 1);
    }
}

/// A classic group leaves this manifest until the instance has a task.
#[tokio::test]
async fn a_change_whose_manifest_is_refused_processes_nothing() {
    for protocol in PROTOCOLS {
        let (env, t) = run_first_version(protocol).await;
        let deny = |client| match client {
            Client::Producer => Err(ClusterError::new(ErrorClass::Fatal, 29, "TOPIC_AUTHORIZATION_FAILED")),
            Client::Consumer => Ok(()),
        };
        env.write("in", [("bob", 1, t)]);
        let copy = topology(|builder| builder.stream::<String, i64>("in").to("out"));
        let error = match (env
            .app()
            .start_on(HookedCluster(env.cluster.clone(), Arc::new(deny)), copy))
        .await
        {
            Ok(app) => crate::support::error_of(&app).await,
            Err(error) => error,
        };
        assert!(error.message().contains("could not record the manifest"), "{error}");
        assert_eq!(env.values("out", "bob"), [0; 0]);
    }
}

/// The previous version fills the store after the last look at the group, while the manifest is in flight.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_manifest_does_not_admit_a_change_beside_the_previous_version() {
    use ProcessingGuarantee::{AtLeastOnce, ExactlyOnce};
    for (guarantee, keeps_running) in [(ExactlyOnce, true), (ExactlyOnce, false), (AtLeastOnce, true)] {
        let (env, second) = (TestEnv::new(&["in", "out"], 1), tempfile::tempdir().unwrap());
        let (t, is_first, gate) = (ago(HOUR), AtomicBool::new(true), Arc::new(Barrier::new(2)));
        env.run_with_protocol(GroupProtocol::Classic, windowed("clicks", 1, t))
            .await;
        let held = gate.clone();
        let hold = move |client| {
            if client == Client::Producer && is_first.swap(false, Relaxed) {
                held.wait();
                held.wait();
            }
            Ok(())
        };
        let changed = env.app().state_dir(second.path()).processing_guarantee(guarantee);
        let cluster = HookedCluster(env.cluster.clone(), Arc::new(hold));
        let changed = tokio::spawn((changed.startup_timeout(seconds(2))).start_on(cluster, windowed("clicks", 2, t)));
        gate.wait();
        env.write("in", [("ann", 1, t)]);
        let previous = crate::support::caught_up_app(env.app(), &env.cluster, windowed("clicks", 1, t)).await;
        let mut previous = Some(previous);
        if let Some(app) = previous.take_if(|_| !keeps_running) {
            env.close(app).await.unwrap();
        }
        gate.wait();
        let error = changed.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), millstream::ErrorKind::TopologyChanged, "{error}");
        if guarantee == ExactlyOnce {
            assert_eq!((manifests(&env).len(), env.cluster.open_transactions().len()), (1, 0));
        }
    }
}

/// A classic group gives this version a task before it writes its manifest. Another version writes one just before.
#[tokio::test]
async fn a_version_whose_late_manifest_comes_second_processes_nothing() {
    let (env, t) = run_first_version(GroupProtocol::Classic).await;
    let (other, direct) = (
        manifests(&env)[0].1.replace(r#""generation":1"#, r#""generation":2"#),
        env.cluster.clone(),
    );
    let overtake = move |client| {
        if client == Client::Producer {
            direct
                .write(MANIFEST, StringSerde, StringSerde, [("2", &*other)])
                .unwrap();
        }
        Ok(())
    };
    env.write("in", [("bob", 1, t)]);
    let copy = topology(|builder| builder.stream::<String, i64>("in").to("out"));
    let cluster = HookedCluster(env.cluster.clone(), Arc::new(overtake));
    let error = match env.app().start_on(cluster, copy).await {
        Ok(app) => crate::support::error_of(&app).await,
        Err(error) => error,
    };
    assert!(error.message().contains("recorded its manifest first"), "{error}");
    assert_eq!(env.values("out", "bob"), [0; 0]);
}

#[tokio::test]
async fn a_broker_that_goes_away_during_inspection_is_named_and_nothing_is_written() {
    let (env, t) = run_first_version(GroupProtocol::Streams).await;
    let fail = |_| Err(ClusterError::new(ErrorClass::Retry, 8, "BROKER_NOT_AVAILABLE"));
    let (cluster, before) = (
        HookedCluster(env.cluster.clone(), Arc::new(fail)),
        env.cluster_snapshot(),
    );
    let (app, version) = (|| env.app().startup_timeout(seconds(1)), || windowed("clicks", 2, t));
    for error in [
        app().dry_run_on(cluster.clone(), version()).await.unwrap_err(),
        app().start_on(cluster, version()).await.unwrap_err(),
    ] {
        assert!(error.message().contains("BROKER_NOT_AVAILABLE"), "{error}");
    }
    assert_eq!(env.cluster_snapshot(), before);
    assert_count_continues(&env, GroupProtocol::Streams, t).await;
}

/// Another window size is recorded after start-up has read the manifest, and before the first task starts.
#[tokio::test]
async fn an_instance_that_another_version_overtakes_before_it_joins_processes_nothing() {
    for protocol in PROTOCOLS {
        let (env, t) = run_first_version(protocol).await;
        let other = manifests(&env)[0]
            .1
            .replace(r#""generation":1"#, r#""generation":2"#)
            .replace("60000", "120000");
        let (direct, is_first) = (env.cluster.clone(), AtomicBool::new(true));
        let overtake = move |_| {
            if is_first.swap(false, Relaxed) {
                direct
                    .write(MANIFEST, StringSerde, StringSerde, [("2", &*other)])
                    .unwrap();
            }
            Ok(())
        };
        env.write("in", [("ann", 1, t)]);
        let cluster = HookedCluster(env.cluster.clone(), Arc::new(overtake));
        let error = match env.app().start_on(cluster, windowed("clicks", 1, t)).await {
            Ok(app) => crate::support::error_of(&app).await,
            Err(error) => error,
        };
        assert!(error.message().contains("deployed meanwhile"), "{error}");
        assert_eq!(env.values("out", "ann@0"), [1]);
    }
}
