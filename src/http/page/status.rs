//! `/status`: the state of this instance. `assets/page/api.js` describes the fields.
//!
//! Other instances read it during a rolling upgrade, so fields may be added but not removed.
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use axum::{extract::State, response::IntoResponse};
use serde_json::{Value, json};

use crate::{
    dsl::internal::RecentDisorder,
    handle::StreamsHandle,
    http::{
        json,
        reply::{ErrorResponse, json_text},
        service::Shared,
    },
    metrics::{
        ConnectorReport, PartitionReport, StoreReport, TaskReport, UnreadablePartition, counters::Metrics,
        waits::explain,
    },
    queries::rpc::authority,
    task::order::version::{Instruction, Step},
};

const LATE: &str = "they were written after newer records had been processed; the log has the partition and the `max_delay` \
    or `sort_within` that it needs";

pub(super) async fn get(State(shared): State<Shared>) -> Result<impl IntoResponse, ErrorResponse> {
    Ok(json_text(json::text(&status_json(&shared.handle)?)?))
}

pub(super) fn status_json(handle: &StreamsHandle) -> Result<Value, ErrorResponse> {
    let running = handle.running()?;
    let (queries, registry) = (&running.queries, &running.metrics.registry);
    let (report, uptime) = (handle.metrics()?.report(), running.clock.now().elapsed);
    let instances = queries.owners.all().into_iter().map(|endpoint| {
        json!({
            "address": authority(&endpoint.host, endpoint.port),
            "active": endpoint.active.len(),
            "standby": endpoint.standby.len(),
        })
    });
    let blocked = registry.blocked_threads(uptime).into_iter();
    let blocked = blocked.map(|(thread, lasting)| json!({ "thread": thread, "seconds": lasting.as_secs() }));
    let threads = registry.recent_thread_seconds().into_iter();
    let threads = threads.map(|(thread, seconds)| json!({ "thread": thread, "seconds": seconds }));
    let edge = |([from, to], rate): ([Arc<str>; 2], f64)| json!([&*from, &*to, rate]);
    let edges = (registry.edge_rates(uptime)).map(|rates| rates.into_iter().map(edge).collect::<Value>());
    let dropped = report.dropped.iter().map(|(reason, count)| (reason.name(), count));
    let waits = explain(running.metrics.waits(), &running.config, &queries.topology).into_iter();
    let waits = waits.map(|wait| json!({ "for": wait.waits_for, "text": wait.text }));
    let (stall, (disorder, jitter)) = (handle.stall(), disorder(&running.metrics, uptime));
    Ok(json!({
        "application": &*queries.application_id,
        "address": queries.address.as_ref().map(|(host, port)| authority(host, *port)),
        "topology": format!("{:016x}", queries.topology.fingerprint()),
        "state": handle.state().to_string(),
        "version": running.role.as_ref().and_then(|role| version(&role.instruction())),
        "paused": handle.is_paused(),
        "wrong": handle.liveness_failure(),
        "stall": stall.as_ref().map(ToString::to_string),
        "upstream": stall.is_some_and(|stall| stall.is_caused_upstream()),
        "notice": handle.notice(),
        "departures": queries.owners.departures.memories(std::time::Instant::now()),
        "waits": waits.collect::<Value>(),
        "disorder": disorder,
        "jitter": jitter,
        "blocked": blocked.collect::<Value>(),
        "threads": threads.collect::<Value>(),
        "edges": edges,
        "unreadable": report.unreadable.iter().map(unreadable).collect::<Value>(),
        "at_ms": report.at_ms,
        "uptime": uptime.as_secs_f64(),
        "last_commit_ms": report.threads.iter().filter_map(|thread| thread.last_commit_ms).max(),
        "processed": report.counters.records_processed,
        "dead_letters": report.counters.dead_letters,
        "dropped": dropped.collect::<Value>(),
        "tasks": report.tasks.iter().map(task).collect::<Value>(),
        "stores": report.stores.iter().map(store).collect::<Value>(),
        "restoring": report.restoring().map(store).collect::<Value>(),
        "connectors": report.connectors.iter().map(connector).collect::<Value>(),
        "instances": instances.collect::<Value>(),
        "history": registry.history.samples(),
    }))
}

/// Returns what has been out of order in the last minute: the faults, and the jitter.
fn disorder(metrics: &Metrics, uptime: Duration) -> (Vec<Value>, Vec<Value>) {
    let log = metrics.disorder();
    let late = RecentDisorder {
        records: metrics.snapshot().records_misordered.saturating_sub(log.misordered()),
        is_jitter: false,
        seen_at: Duration::from_secs(metrics.late_at_s.load(Relaxed)),
        text: LATE.to_owned(),
    };
    let (mut faults, mut jitter) = (Vec::new(), Vec::new());
    for found in log.recent(uptime).chain([late]) {
        let seconds = uptime.saturating_sub(found.seen_at).as_secs();
        if found.records > 0 && seconds < 60 {
            let kind = if found.is_jitter { &mut jitter } else { &mut faults };
            kind.push(json!({ "records": found.records, "seconds": seconds, "text": found.text }));
        }
    }
    (faults, jitter)
}

/// Returns `None` until the role has been read.
fn version(instruction: &Instruction) -> Option<Value> {
    let phase = match instruction.step {
        Step::Run => None,
        Step::Pause(_) => Some("pause"),
        Step::Drain { .. } => Some("drain"),
        Step::Hold => Some("publish"),
    };
    let follows = instruction.follows.as_ref().map(|(id, _)| id);
    (instruction.generation > 0).then(|| json!({ "follows": follows, "phase": phase }))
}

fn task(task: &TaskReport) -> Value {
    let partitions = &task.partitions;
    let lag: u64 = partitions.iter().filter_map(|partition| partition.lag_records).sum();
    let lag_seconds = partitions.iter().filter_map(|partition| partition.lag_seconds);
    let processed: u64 = partitions.iter().map(|partition| partition.records_processed).sum();
    json!({
        "task": &*task.task,
        "thread": task.thread,
        "running": task.is_running,
        "processed": processed,
        "lag": lag,
        "lag_seconds": lag_seconds.fold(0.0, f64::max),
        "stream_time_ms": task.stream_time_ms,
        "inputs": partitions.iter().map(input).collect::<Value>(),
    })
}

fn input(input: &PartitionReport) -> Value {
    json!({ "topic": &*input.topic, "partition": input.partition, "lag": input.lag_records })
}

fn store(store: &StoreReport) -> Value {
    json!({
        "task": &*store.task,
        "store": &*store.store,
        "standby": store.is_copy,
        "rows": store.rows,
        "disk_bytes": store.disk_bytes,
        "restored": store.restored_records,
        "left": store.remaining_records,
        "left_seconds": store.remaining_seconds,
    })
}

fn connector(part: &ConnectorReport) -> Value {
    json!({
        "role": part.role,
        "name": part.name,
        "part": part.part,
        "system": part.system,
        "state": part.state,
        "records": part.records,
        "rejected": part.rejected,
        "errors": part.errors,
        "error": part.last_error,
        "lag": part.lag_records,
        "complete_to_ms": part.complete_to_ms,
    })
}

fn unreadable(failure: &UnreadablePartition) -> Value {
    json!({
        "topic": &*failure.partition.topic,
        "partition": failure.partition.partition,
        "seconds": failure.lasting.as_secs(),
        "error": failure.last_error,
    })
}
