//! The page that people look at, and what it shows.
use axum::{
    extract::State,
    http::{HeaderName, header},
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};

use super::{
    json,
    reply::{Refusal, json_text},
    service::Shared,
};
use crate::metrics::{StoreReport, TaskReport};

/// Nothing from elsewhere, and no script but ours, whatever a key or name holds.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; frame-ancestors 'none'; \
                      form-action 'none'; base-uri 'none'";

fn file(kind: &'static str, text: &'static str) -> Response {
    let headers: [(HeaderName, &str); 4] = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (headers, text).into_response()
}

pub(super) async fn page() -> Response {
    file("text/html; charset=utf-8", include_str!("page.html"))
}

pub(super) async fn style() -> Response {
    file("text/css; charset=utf-8", include_str!("page.css"))
}

pub(super) async fn script() -> Response {
    file("text/javascript; charset=utf-8", include_str!("page.js"))
}

/// Everything that changes.
pub(super) async fn status(State(shared): State<Shared>) -> Result<impl IntoResponse, Refusal> {
    let (handle, queries) = (&shared.handle, &shared.handle.running()?.queries);
    let report = handle.metrics()?.report();
    let address = |(host, port): &(String, u16)| format!("{host}:{port}");
    let instances = queries.places.all().into_iter().map(|endpoint| {
        json!({
            "address": address(&(endpoint.host, endpoint.port)),
            "active": endpoint.active.len(),
            "standby": endpoint.standby.len(),
        })
    });
    Ok(json_text(json::text(&json!({
        "application": &*queries.application_id,
        "address": queries.address.as_ref().map(address),
        "state": handle.state().to_string(),
        "paused": handle.is_paused(),
        "wrong": handle.what_is_wrong(),
        "at_ms": report.at_ms,
        "processed": report.counters.records_processed,
        "tasks": report.tasks.iter().map(task).collect::<Value>(),
        "restoring": report.restoring().map(store).collect::<Value>(),
        "instances": instances.collect::<Value>(),
    }))?))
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
    })
}

fn store(store: &StoreReport) -> Value {
    json!({ "task": &*store.task, "store": &*store.store, "left": store.remaining_records })
}
