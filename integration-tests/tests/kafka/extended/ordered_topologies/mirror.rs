//! An application with open windows and pending timers fails over to a cluster that MirrorMaker 2 has replicated.
use millstream_integration_tests::kafka::{KafkaServer, Observer};
use millstream_test_broker::ConnectWorker;

use super::{
    current_app,
    deployment::{Deployment, Settings},
    input::Input,
};
use crate::support::until;

/// Runs the application on a mirrored cluster and stops it. Returns the deployment, which is now configured for the
/// target cluster, and that cluster.
fn run_and_mirror(is_classic: bool) -> (Deployment, KafkaServer) {
    let [source, target] = [(); 2].map(|()| KafkaServer::start(1).unwrap());
    let settings = Settings {
        cache_bytes: 10 << 20,
        grace_minutes: 0,
    };
    let mut app = Deployment::new(&source, Input::generate(0..241 * 60 + 1), settings);
    if is_classic {
        app.use_classic_group();
    }
    app.produce_until(50);
    app.start(0, current_app());
    app.wait_for_minute(50);
    let _mirror = ConnectWorker::mirror(source.bootstrap(), target.bootstrap()).unwrap();
    let (mut topics, copy) = (app.observer.topics().unwrap(), target.observer().unwrap());
    topics.retain(|topic| topic.starts_with(&app.name));
    until("the topics are created", || {
        let created = copy.topics().unwrap();
        topics.iter().all(|topic| created.contains(topic))
    });
    for minute in [70, 90, 110, 133] {
        app.produce_until(minute);
        app.wait_for_minute(minute);
    }
    assert_eq!(app.drain(), [""; 0]);
    // The application purges its repartition topics, so only the last record of a partition is comparable.
    let last_records = |cluster: &Observer, topic: &str| {
        let records = cluster.read_committed(topic).unwrap().into_iter();
        std::collections::BTreeMap::from_iter(records.map(|r| (r.partition, (r.key, r.value, r.timestamp_ms))))
    };
    for topic in &topics {
        let expected = last_records(&app.observer, topic);
        until(&format!("{topic} is copied"), || {
            let found = last_records(&copy, topic);
            expected
                .iter()
                .all(|(partition, last)| found.get(partition) == Some(last))
        });
    }
    // There is no signal that offset translation is complete. MirrorMaker repeats it every second.
    std::thread::sleep(std::time::Duration::from_secs(15));
    app.fail_over(&target);
    (app, target)
}

#[test]
fn classic_group_fails_over_without_loss_or_duplicates() {
    let (mut app, _target) = run_and_mirror(true);
    // The first instance still has its state directory from the source cluster. The second has no local state.
    (0..2).for_each(|instance| app.start(instance, current_app()));
    app.finish_and_compare();
}

/// MirrorMaker copies the offsets of consumer groups, but not of streams groups. The application must notice that.
#[test]
fn a_streams_group_stops_instead_of_counting_its_input_again() {
    let (mut app, _target) = run_and_mirror(false);
    app.start(1, current_app());
    let errors = app.drain();
    assert!(errors.len() == 1 && errors[0].contains("offset"), "{errors:?}");
}
