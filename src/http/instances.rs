//! Questions of other instances of the application: bytes in, bytes out.
use axum::{
    body::Bytes,
    extract::{Path, Query, State},
    http::{HeaderValue, StatusCode},
    response::{IntoResponse, Response},
};

use super::{reply::Refusal, service::Shared};
use crate::{
    dsl::store::QueryKey,
    queries::{hop, source::Source},
};

#[derive(Debug, serde::Deserialize)]
pub(super) struct Asked {
    partition: i32,
    #[serde(default)]
    copies: bool,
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
    let bytes = bytes.to_vec();
    let (rows, freshness) = source.ask(asked.partition, &QueryKey { bytes, window }, question)?;
    let mut answer = hop::encode(&rows)?.into_response();
    if let Some(behind) = hop::behind(freshness).and_then(|text| HeaderValue::try_from(text).ok()) {
        answer.headers_mut().insert(hop::BEHIND, behind);
    }
    Ok(answer)
}
