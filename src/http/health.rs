//! Health probes, metrics and the topology description.
use axum::{
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};

use super::{
    access,
    reply::{ErrorResponse, json_text},
    service::Shared,
};
use crate::{error::Error, metrics::MetricsReport};

/// Responds with 200 unless the process needs a restart.
pub(super) async fn live(State(shared): State<Shared>, headers: HeaderMap) -> Response {
    let (Some(reason), Ok(running)) = (shared.handle.liveness_failure(), shared.handle.running()) else {
        return "live\n".into_response();
    };
    let reason = match running.state.error() {
        Some(error) if access::rejection(&shared, &running.config, &headers).is_some() => kind_and_place(&error),
        _ => reason,
    };
    (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response()
}

/// Omits the message, because the error or the panic of a function can quote a record.
fn kind_and_place(error: &Error) -> String {
    let (place, mut text) = (
        error.context(),
        format!("stopped by an error of the kind {:?}", error.kind()),
    );
    let parts = [
        place.task.as_ref().map(|task| format!(", task {task}")),
        place.operator.as_ref().map(|name| format!(", operator {name}")),
        place.store.as_ref().map(|store| format!(", store {store}")),
        place.topic.as_ref().map(|topic| format!(", topic {topic}")),
        place.partition.map(|partition| format!(", partition {partition}")),
        place.offset.map(|offset| format!(", offset {offset}")),
    ];
    text.extend(parts.into_iter().flatten());
    text + "; the log has the details"
}

/// Responds with 200 once every thread is processing its tasks.
pub(super) async fn ready(State(shared): State<Shared>) -> Response {
    readiness(&shared, shared.handle.is_ready())
}

/// Like `ready`, but stays 200 through later rebalances.
pub(super) async fn serving(State(shared): State<Shared>) -> Response {
    readiness(&shared, shared.handle.is_serving())
}

fn readiness(shared: &Shared, is_ready: bool) -> Response {
    match is_ready {
        true => "ready\n".into_response(),
        false if shared.handle.state() == crate::State::Running => {
            (StatusCode::SERVICE_UNAVAILABLE, "not ready: processing history\n").into_response()
        }
        false => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("not ready: {}\n", shared.handle.state()),
        )
            .into_response(),
    }
}

pub(super) async fn metrics(State(shared): State<Shared>) -> Result<Response, ErrorResponse> {
    let text = shared.handle.metrics()?.report().openmetrics();
    Ok(([(header::CONTENT_TYPE, MetricsReport::OPENMETRICS_TYPE)], text).into_response())
}

/// Describes the topology as text, or as JSON if the client accepts it.
pub(super) async fn topology(State(shared): State<Shared>, headers: HeaderMap) -> Result<Response, ErrorResponse> {
    let topology = shared.handle.topology()?;
    let accepted = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    Ok(match accepted.is_some_and(|accept| accept.contains("json")) {
        true => json_text(topology.describe_json()).into_response(),
        false => topology.describe().into_response(),
    })
}
