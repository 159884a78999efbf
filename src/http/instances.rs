//! Serves key lookups from other instances, with serialized keys and rows. `queries/rpc.rs` defines the protocol.
use std::time::Duration;

use axum::{
    body::Bytes,
    extract::{Path, Query, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};

use super::{
    reply::{ErrorResponse, with_freshness},
    service::Shared,
};
use crate::{
    dsl::store::QueryKey,
    queries::{rpc, source::Source},
};

#[derive(Debug, serde::Deserialize)]
pub(super) struct LookupParams {
    /// `None` for a batch of keys.
    partition: Option<i32>,
    /// Whether standby replicas may serve the lookup.
    #[serde(default)]
    copies: bool,
    max_staleness_ms: Option<u64>,
    /// The kind of lookup, such as `latest` or `history`.
    ask: String,
    #[serde(default)]
    from: i64,
    #[serde(default)]
    to: i64,
}

pub(super) async fn rows(
    State(shared): State<Shared>,
    Path(store): Path<String>,
    Query(params): Query<LookupParams>,
    bytes: Bytes,
) -> Result<Response, ErrorResponse> {
    shared.check_queries_enabled()?;
    let unknown = || {
        let what = "this instance does not support the query: it may run an older version";
        ErrorResponse(StatusCode::BAD_REQUEST, what.into())
    };
    let (query, window) = rpc::read(&params.ask, params.from, params.to).ok_or_else(unknown)?;
    let mut source = Source::for_store(&shared.handle.running()?.queries, &store)?;
    source.allows_standbys = params.copies;
    source.max_staleness = params.max_staleness_ms.map(Duration::from_millis);
    let Some(partition) = params.partition else {
        let rows = tokio::task::spawn_blocking(move || source.serve_batch(&bytes, query)).await;
        let rows = rows.map_err(|error| ErrorResponse(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))??;
        return Ok(rows.into_response());
    };
    let bytes = bytes.to_vec();
    let (rows, freshness) = source.find_in(partition, &QueryKey { bytes, window }, query)?;
    Ok(with_freshness(freshness, rpc::encode(&rows)?))
}
