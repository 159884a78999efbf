//! Tests restoration against a cluster with transactions, control records and recreated topics.

use std::{rc::Rc, sync::Arc, time::Duration};

use millstream_memory::MemoryCluster;

use super::*;
use crate::{
    cluster::{
        Cluster, Isolation, TopicPartition,
        internal::{
            Consumer, ConsumerConfig, GroupIdentity, NoopWaker, Producer, ProducerConfig, ProducerRecord, Sent, Step,
        },
    },
    error::ErrorKind,
    state::{
        Headers, StateEngine, StoreBackend, StoreKind, StoreSpec,
        internal::{LoggedHeaders, NoChangelog, StoreIndex, TaskDatabase, TaskState},
    },
};

const STORE: StoreIndex = StoreIndex(0);

fn partition() -> TopicPartition {
    TopicPartition::new("app-store-changelog", 0)
}

fn cluster() -> MemoryCluster {
    let cluster = MemoryCluster::new();
    cluster.create_topic("app-store-changelog", 1, &[]).unwrap();
    cluster
}

fn database() -> TaskDatabase {
    database_with_headers(LoggedHeaders::Never)
}

fn database_with_headers(logged_headers: LoggedHeaders) -> TaskDatabase {
    database_with_backend(StoreBackend::InMemory, logged_headers)
}

fn database_with_backend(backend: StoreBackend, logged_headers: LoggedHeaders) -> TaskDatabase {
    let spec = StoreSpec {
        name: "store".into(),
        kind: StoreKind::KeyValue { timestamped: false },
        backend,
        caching: false,
        logging: true,
        logged_headers,
    };
    StateEngine::in_memory().open_task("0_0", &[spec]).unwrap()
}

fn producer(cluster: &MemoryCluster) -> Box<dyn Producer> {
    let config = ProducerConfig::new("p", Some("t"), Duration::from_secs(10));
    let mut producer = cluster.producer(&config, Arc::new(NoopWaker)).unwrap();
    while matches!(producer.poll_init_transactions().unwrap(), Step::Pending) {}
    producer
}

fn write_transaction(producer: &mut dyn Producer, rows: &[(&str, Option<&str>)], commit: bool) {
    begin_and_write(producer, rows, None);
    end_transaction(producer, commit);
}

fn begin_and_write(producer: &mut dyn Producer, rows: &[(&str, Option<&str>)], headers: Option<&Headers>) {
    producer.begin_transaction().unwrap();
    let topic = producer.topic("app-store-changelog").unwrap();
    for (key, value) in rows {
        let record = ProducerRecord {
            topic,
            partition: 0,
            key: Some(key.as_bytes()),
            value: value.map(str::as_bytes),
            timestamp: Some(1),
            headers,
        };
        assert!(matches!(producer.send(&record).unwrap(), Sent::Queued));
    }
    while matches!(producer.poll_flush().unwrap(), Step::Pending) {}
}

fn end_transaction(producer: &mut dyn Producer, commit: bool) {
    let non_member = GroupIdentity::non_member("app");
    let mut end = || {
        if commit {
            producer.poll_commit(&[], &non_member)
        } else {
            producer.poll_abort()
        }
    };
    while matches!(end().unwrap(), Step::Pending) {}
}

fn consumer(cluster: &MemoryCluster) -> Box<dyn Consumer> {
    let config = ConsumerConfig::new("c", Isolation::ReadCommitted);
    cluster.consumer(&config, Arc::new(NoopWaker)).unwrap()
}

fn changelog(cluster: &MemoryCluster, limit: Option<i64>) -> Changelog {
    let mut admin = cluster.admin("a").unwrap();
    let all = admin
        .offsets(&[partition()], Isolation::ReadUncommitted, Duration::from_secs(1))
        .unwrap();
    Changelog {
        store: STORE,
        partition: partition(),
        bounds: ChangelogBounds {
            first: all[0].0,
            end: all[0].1,
        },
        limit,
        logged: false,
    }
}

/// Restores to the end, and returns the database and the number of records.
fn restore(cluster: &MemoryCluster, database: TaskDatabase, limit: Option<i64>) -> (TaskDatabase, u64) {
    let mut consumer = consumer(cluster);
    let log = changelog(cluster, limit);
    let mut task = RestoringTask::begin("0_0".into(), database, vec![log], Purpose::Run, consumer.as_mut()).unwrap();
    for _ in 0..1000 {
        if task.step(consumer.as_mut(), 2).unwrap() == Progress::Done {
            let restored = task.restored();
            return (task.finish(consumer.as_mut()), restored);
        }
    }
    panic!("restoration does not finish");
}

fn stored_values(database: TaskDatabase, keys: &[&str]) -> Vec<Option<String>> {
    let state = TaskState::new(database, Rc::new(NoChangelog), 0);
    let store = state.key_value("store").unwrap();
    let mut value = Vec::new();
    keys.iter()
        .map(|key| {
            let found = store.get(key.as_bytes(), &mut value).unwrap().is_some();
            found.then(|| String::from_utf8(value.clone()).unwrap())
        })
        .collect()
}

fn some(text: &str) -> Option<String> {
    Some(text.to_owned())
}

#[test]
fn a_changelog_that_ends_with_control_records_is_restored_to_its_end() {
    let cluster = cluster();
    let mut p = producer(&cluster);
    write_transaction(p.as_mut(), &[("a", Some("1")), ("b", Some("2"))], true);
    write_transaction(p.as_mut(), &[("a", Some("aborted")), ("c", Some("aborted"))], false);
    write_transaction(p.as_mut(), &[("b", None), ("d", Some("4"))], true);
    let end = changelog(&cluster, None).bounds.end;
    let (database, restored) = restore(&cluster, database(), None);
    assert_eq!(restored, 4, "aborted records do not count");
    assert_eq!(database.offset(STORE), Some(end), "the marker need not be read again");
    let (database, restored) = restore(&cluster, database, None);
    assert_eq!(restored, 0);
    assert_eq!(
        stored_values(database, &["a", "b", "c", "d"]),
        [some("1"), None, None, some("4")]
    );
}

#[test]
fn restoration_waits_for_an_open_transaction() {
    let cluster = cluster();
    let mut p = producer(&cluster);
    write_transaction(p.as_mut(), &[("a", Some("1"))], true);
    begin_and_write(p.as_mut(), &[("a", Some("2"))], None);
    let mut consumer = consumer(&cluster);
    let log = changelog(&cluster, None);
    let mut task = RestoringTask::begin("0_0".into(), database(), vec![log], Purpose::Run, consumer.as_mut()).unwrap();
    for _ in 0..20 {
        assert_ne!(
            task.step(consumer.as_mut(), 10).unwrap(),
            Progress::Done,
            "its outcome is part of the state"
        );
    }
    end_transaction(p.as_mut(), true);
    while task.step(consumer.as_mut(), 10).unwrap() != Progress::Done {}
    assert_eq!(stored_values(task.finish(consumer.as_mut()), &["a"]), [some("2")]);
}

#[test]
fn interrupted_restoration_resumes_at_its_checkpoint() {
    let cluster = cluster();
    let mut p = producer(&cluster);
    let keys: Vec<String> = (0..10).map(|i| format!("k{i}")).collect();
    let written: Vec<(&str, Option<&str>)> = keys.iter().map(|k| (k.as_str(), Some(k.as_str()))).collect();
    write_transaction(p.as_mut(), &written, true);
    let mut consumer = consumer(&cluster);
    let log = changelog(&cluster, None);
    let mut task = RestoringTask::begin("0_0".into(), database(), vec![log], Purpose::Run, consumer.as_mut()).unwrap();
    while task.restored() < 4 {
        task.step(consumer.as_mut(), 2).unwrap();
    }
    let before = task.restored();
    let (database, after) = restore(&cluster, task.finish(consumer.as_mut()), None);
    assert_eq!(before + after, 10);
    let names: Vec<&str> = keys.iter().map(String::as_str).collect();
    assert!(stored_values(database, &names).iter().all(Option::is_some));
}

#[test]
fn recreated_changelog_is_reported_as_lost() {
    let old = cluster();
    let mut p = producer(&old);
    write_transaction(p.as_mut(), &[("a", Some("old")), ("b", Some("old"))], true);
    let (database, _) = restore(&old, database(), None);
    let new_cluster = cluster();
    let mut p = producer(&new_cluster);
    write_transaction(p.as_mut(), &[("b", Some("new"))], true);
    let mut consumer = consumer(&new_cluster);
    let log = changelog(&new_cluster, None);
    let result = RestoringTask::begin("0_0".into(), database, vec![log], Purpose::Run, consumer.as_mut());
    let error = result.err().unwrap();
    assert_eq!(error.kind(), ErrorKind::ChangelogLost);
    assert!(
        error.message().contains("ends at offset 2") && error.message().contains("offset 3"),
        "{error}"
    );
    assert_eq!(error.context().topic.as_deref(), Some("app-store-changelog"));
}

#[test]
fn emptied_changelog_is_lost_even_without_local_state() {
    let new_cluster = cluster();
    let mut consumer = consumer(&new_cluster);
    for (logged, lost) in [(true, Some(ErrorKind::ChangelogLost)), (false, None)] {
        let log = Changelog {
            logged,
            ..changelog(&new_cluster, None)
        };
        let result = RestoringTask::begin("0_0".into(), database(), vec![log], Purpose::Run, consumer.as_mut());
        assert_eq!(result.err().map(|e| e.kind()), lost);
    }
}

#[test]
fn source_topic_is_restored_only_up_to_the_committed_offset() {
    let cluster = cluster();
    let mut p = producer(&cluster);
    write_transaction(
        p.as_mut(),
        &[("a", Some("1")), ("b", Some("2")), ("c", Some("3"))],
        true,
    );
    let (database, restored) = restore(&cluster, database(), Some(2));
    assert_eq!((restored, database.offset(STORE)), (2, Some(2)));
    assert_eq!(stored_values(database, &["a", "b", "c"]), [some("1"), some("2"), None]);
}

#[test]
fn headers_are_restored_from_the_changelog() {
    let cluster = cluster();
    let mut p = producer(&cluster);
    let headers = Headers::new();
    headers.add("trace", Some(b"x"));
    headers.add("null", None);
    begin_and_write(p.as_mut(), &[("a", Some("1")), ("b", Some("2"))], Some(&headers));
    end_transaction(p.as_mut(), true);
    write_transaction(p.as_mut(), &[("b", Some("3")), ("c", Some("4"))], true);
    let (database, restored) = restore(&cluster, database_with_headers(LoggedHeaders::Kept), None);
    assert_eq!(restored, 4);
    let state = TaskState::new(database, Rc::new(NoChangelog), 0);
    let store = state.key_value("store").unwrap();
    let read = |key: &str| {
        let mut value = Vec::new();
        let (_, headers) = store.get_with_headers(key.as_bytes(), &mut value).unwrap().unwrap();
        (String::from_utf8(value).unwrap(), headers)
    };
    assert_eq!(read("a"), ("1".to_owned(), headers));
    assert_eq!(read("b"), ("3".to_owned(), Headers::new()));
    assert_eq!(read("c"), ("4".to_owned(), Headers::new()));
}

#[test]
fn rows_without_a_checkpoint_are_wiped() {
    let cluster = cluster();
    let mut p = producer(&cluster);
    write_transaction(p.as_mut(), &[("b", Some("2"))], true);
    let state = TaskState::new(database(), Rc::new(NoChangelog), 0);
    let context = crate::state::internal::RecordContext {
        topic: "in".into(),
        partition: 0,
        offset: 0,
        timestamp: 0,
        headers: Headers::new(),
        source: None,
    };
    // A crash during a wipe leaves rows without a checkpoint.
    let store = state.key_value("store").unwrap();
    store.put(b"a", Some(b"stale"), 0, &context).unwrap();
    state.commit(&[]).unwrap();
    let stale_database = state.into_database().unwrap();
    assert_eq!(stale_database.offset(STORE), None);
    let (database, _) = restore(&cluster, stale_database, None);
    assert_eq!(stored_values(database, &["a", "b"]), [None, some("2")]);
}

#[test]
fn standby_buffers_its_backlog_and_then_applies_each_batch() {
    for has_open_transaction in [false, true] {
        let cluster = cluster();
        let (mut producer, mut consumer) = (producer(&cluster), consumer(&cluster));
        write_transaction(producer.as_mut(), &["a", "b", "c"].map(|key| (key, Some("1"))), true);
        let mut changelog = changelog(&cluster, None);
        changelog.bounds.end += 10 * i64::from(has_open_transaction);
        let database = database_with_backend(StoreBackend::Persistent, LoggedHeaders::Never);
        let mut task = RestoringTask::begin(
            "0_0".into(),
            database,
            vec![changelog],
            Purpose::StandBy,
            consumer.as_mut(),
        )
        .unwrap();
        let mut readable_after = |is_reached: fn(&RestoringTask) -> bool| {
            let mut steps = (0..100).map(|_| task.step(consumer.as_mut(), 1).is_ok() && is_reached(&task));
            assert!(steps.any(|is_reached| is_reached));
            task.database().rows(STORE).unwrap().len()
        };
        assert_eq!(readable_after(|task| task.restored() == 2), 0);
        assert_eq!(readable_after(|task| !task.is_buffering()), 3);
        write_transaction(producer.as_mut(), &["d", "e"].map(|key| (key, Some("1"))), true);
        assert_eq!(readable_after(|task| task.restored() == 4), 4);
    }
}
