//! Serves key lookups from other instances, with serialized keys and rows.
use std::time::Duration;

use axum::{
    body::Bytes,
    extract::{Path, Query, State},
    http::StatusCode,
    response::Response,
};

use super::{
    reply::{Refusal, with_freshness},
    service::Shared,
};
use crate::{
    dsl::store::QueryKey,
    queries::{hop, source::Source},
};

#[derive(Debug, serde::Deserialize)]
pub(super) struct Asked {
    partition: i32,
    #[serde(default)]
    copies: bool,
    max_staleness_ms: Option<u64>,
    ask: String,
    #[serde(default)]
    from: i64,
    #[serde(default)]
    to: i64,
}

pub(super) async fn rows(
    State(shared): State<Shared>,
    Path(store): Path<String>,
    Query(asked): Query<Asked>,
    bytes: Bytes,
) -> Result<Response, Refusal> {
    shared.state_is_shown()?;
    let unknown = || {
        let what = "this instance does not support the query: it may run an older version";
        Refusal(StatusCode::BAD_REQUEST, what.into())
    };
    let (question, window) = hop::read(&asked.ask, asked.from, asked.to).ok_or_else(unknown)?;
    let mut source = Source::of(&shared.handle.running()?.queries, &store)?;
    source.copies = asked.copies;
    source.max_staleness = asked.max_staleness_ms.map(Duration::from_millis);
    let bytes = bytes.to_vec();
    let (rows, freshness) = source.ask(asked.partition, &QueryKey { bytes, window }, question)?;
    Ok(with_freshness(freshness, hop::encode(&rows)?))
}
