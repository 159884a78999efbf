//! Updates a million keys repeatedly. Memory must stay within its budget, and after a kill the instance must restore
//! only the last few records of its changelog.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use millstream_integration_tests::app::{AppOptions, AppProcess};
use millstream_integration_tests::kafka::{Access, KafkaServer, NewRecord, Observer};

use crate::support::counting_app;

const RECORDS: u64 = 1_500_000;
const KEYS: u64 = 1_000_000;
const BATCH: u64 = 50_000;
/// The limit for the changelog records that a restart may restore. It exceeds the size of one transaction.
const MAX_RESTORED_RECORDS: u64 = 50_000;
const STATE_MEMORY_BYTES: u64 = 32 << 20;
const CACHE_BYTES: u64 = 10 << 20;
/// The default of `uncommitted_bytes`.
const UNCOMMITTED_BYTES: u64 = 16 << 20;
/// The allowance for code, clients and threads on top of the budgets.
const OVERHEAD_BYTES: u64 = 64 << 20;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

fn load(observer: &Observer) {
    for first in (0..RECORDS).step_by(BATCH as usize) {
        let batch: Vec<NewRecord> = (first..first + BATCH)
            .map(|i: u64| NewRecord::new(format!("key-{:07}", i.wrapping_mul(2_654_435_761) % KEYS), "payment"))
            .collect();
        observer.produce("in", &batch).unwrap();
    }
}

fn start(root: &Path, access: &Access, id: &str, exactly_once: bool, cache_bytes: u64) -> AppProcess {
    let options = AppOptions {
        access: access.clone(),
        application_id: id.to_owned(),
        state_dir: root.join(id),
        exactly_once,
        input: "in".into(),
        output: format!("{id}-out"),
        cache_bytes: cache_bytes as usize,
        state_memory_bytes: STATE_MEMORY_BYTES as usize,
        ..AppOptions::default()
    };
    let binary = &counting_app();
    AppProcess::start(binary, &options, &root.join(format!("{id}.log"))).unwrap()
}

/// Waits until all input is committed. Fails if commits stall.
fn wait_until_done(observer: &Observer, id: &str) {
    let (mut before, mut since) = (0, Instant::now());
    loop {
        let committed = observer.committed(id, "in").unwrap();
        let done: i64 = committed.iter().flatten().map(|(offset, _)| *offset).sum();
        if done == RECORDS as i64 {
            return;
        }
        if done > before {
            (before, since) = (done, Instant::now());
        }
        assert!(
            since.elapsed() < COMMIT_TIMEOUT,
            "{id}: {done} of {RECORDS} records committed"
        );
        thread::sleep(Duration::from_millis(250));
    }
}

fn check_memory(app: &AppProcess, id: &str, budgets: u64) {
    let peak = app.peak_memory_bytes().unwrap();
    println!("{id}: peak memory {} MiB, budgets {} MiB", peak >> 20, budgets >> 20);
    assert!(
        peak < budgets + OVERHEAD_BYTES,
        "{id}: peak memory {peak}, budgets {budgets}"
    );
}

#[test]
fn a_million_keys_fit_the_memory_budget_and_a_restart_restores_few_records() {
    let server = KafkaServer::start(1).unwrap();
    let observer = server.observer().unwrap();
    observer.create_topics(&["in", "eos-out", "alos-out"], 2).unwrap();
    load(&observer);
    let root = tempfile::tempdir().unwrap();
    let root = root.path();

    // Without a record cache, every update goes to the changelog.
    let app = start(root, server.access(), "eos", true, 0);
    wait_until_done(&observer, "eos");
    check_memory(&app, "eos", STATE_MEMORY_BYTES + UNCOMMITTED_BYTES);
    app.kill().unwrap();
    let changelog: i64 = observer.end_offsets("eos-counts-changelog").unwrap().iter().sum();
    assert!(
        changelog >= RECORDS as i64,
        "the changelog has {changelog} records only"
    );
    let app = start(root, server.access(), "eos", true, 0);
    let (after_ms, restored) = app.wait_until_running(Duration::from_secs(60)).unwrap();
    println!("eos: running {after_ms} ms after the restart, {restored} of {changelog} changelog records restored");
    // Each commit is written to the local database before the next begins, so at most one transaction is restored.
    assert!(restored < MAX_RESTORED_RECORDS, "{restored} records restored");
    assert!(app.stop(Duration::from_secs(20)).unwrap());

    let app = start(root, server.access(), "alos", false, CACHE_BYTES);
    wait_until_done(&observer, "alos");
    check_memory(&app, "alos", STATE_MEMORY_BYTES + UNCOMMITTED_BYTES + CACHE_BYTES);
    assert!(app.stop(Duration::from_secs(20)).unwrap());
}
