//! Interactive queries as JSON: `/tables`, `/tables/NAME` and `/tables/NAME/KEY`.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    extract::{Path, Query, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use serde_json::value::RawValue;

use super::{
    json,
    reply::{ErrorResponse, json_text, with_freshness},
    service::Shared,
};
use crate::{
    dsl::{internal::IntoOrdered, serde::RowText, store::QueryKey},
    queries::{
        Freshness,
        lookup::{FoundRow, KeyQuery},
        result::{Found, freshness_of},
        scan::RawScan,
        source::Source,
    },
    state::StoreKind,
};

/// The default and the maximum number of rows in a scan.
const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 10_000;
/// A scan also stops once its rows have this size as JSON.
const MAX_SCAN_BYTES: usize = 16 << 20;
/// The response header that lists the partitions that a scan omits because this instance does not host them.
const MISSING_PARTITIONS: &str = "millstream-missing-partitions";
/// The response header that reports whether the scan stopped at a limit although there are more rows.
const TRUNCATED: &str = "millstream-truncated";
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn list_stores(State(shared): State<Shared>) -> Result<impl IntoResponse, ErrorResponse> {
    shared.check_queries_enabled()?;
    let names = shared.handle.running()?.queries.stores();
    Ok(json_text(json::text(&names)?))
}

/// Selects the partitions and replicas that a query reads.
#[derive(Debug, serde::Deserialize)]
pub(super) struct Scope {
    partition: Option<i32>,
    /// Whether standby replicas may serve the query.
    #[serde(default)]
    copies: bool,
    max_staleness_ms: Option<u64>,
}

impl Scope {
    fn apply(&self, mut source: Source) -> Result<Source, ErrorResponse> {
        source.partition = self.partition;
        source.allows_standbys = self.copies || self.max_staleness_ms.is_some();
        source.max_staleness = self.max_staleness_ms.map(Duration::from_millis);
        source.check_exists()?;
        Ok(source)
    }
}

#[derive(Debug, serde::Deserialize)]
pub(super) struct Selection {
    limit: Option<usize>,
    /// Whether the response is an array, also for fewer than two `key` parameters.
    #[serde(default)]
    many: bool,
}

pub(super) async fn scan_or_lookup(
    State(shared): State<Shared>,
    Path(store): Path<String>,
    Query(Selection { limit, many }): Query<Selection>,
    Query(parameters): Query<Vec<(String, String)>>,
    times: Query<Times>,
    scope: Query<Scope>,
) -> Result<Response, ErrorResponse> {
    let mut keys = Vec::from_iter(
        parameters
            .iter()
            .filter(|(name, _)| name == "key")
            .map(|(_, value)| value.clone()),
    );
    check_no_other_keys(&parameters, &keys)?;
    if many || keys.len() > 1 {
        return lookup_keys(Lookup::new(&shared, store, &times, &scope)?, &keys).await;
    }
    match keys.pop() {
        Some(key) => lookup_one(Lookup::new(&shared, store, &times, &scope)?, &key).await,
        None if times.as_of.or(times.from).or(times.to).is_some() => Err(ErrorResponse(
            StatusCode::BAD_REQUEST,
            "`as_of`, `from` and `to` need a key".into(),
        )),
        None => scan_rows(shared, store, limit, scope.0).await,
    }
}

/// Rejects a parameter such as `keys` or `key[]` that asks for more than `keys`, because the response would have the wrong
/// rows. Other unknown parameters are allowed, because clients and proxies add their own.
fn check_no_other_keys(parameters: &[(String, String)], keys: &[String]) -> Result<(), ErrorResponse> {
    let keys = keys.into_set();
    for (name, value) in parameters {
        if matches!(name.split('[').next(), Some("key" | "keys")) && !keys.contains(&value) {
            let what = format!("this path does not read the parameter `{name}`: use /tables/NAME?key=A&key=B");
            return Err(ErrorResponse(StatusCode::BAD_REQUEST, what));
        }
    }
    Ok(())
}

pub(super) async fn missing_key() -> ErrorResponse {
    let what =
        "the path has no key: use /tables/NAME/KEY, /tables/NAME?key= for the empty key, or /tables/NAME to scan";
    ErrorResponse(StatusCode::NOT_FOUND, what.into())
}

/// Returns the first `limit` rows of the partitions on this instance.
async fn scan_rows(
    shared: Shared,
    store: String,
    limit: Option<usize>,
    scope: Scope,
) -> Result<Response, ErrorResponse> {
    shared.check_queries_enabled()?;
    let limit = limit.unwrap_or(DEFAULT_LIMIT).min(MAX_LIMIT);
    let queries = shared.handle.running()?.queries.clone();
    let source = scope.apply(Source::for_store(&queries, &store)?)?;
    let text = queries.topology.row_text(&store).ok_or_else(|| no_types(&store))?;
    let read = move || -> Result<_, ErrorResponse> {
        let (mut scan, mut rows, mut body) = (RawScan::default(), 0, String::from("["));
        while rows < limit
            && body.len() < MAX_SCAN_BYTES
            && let Some((key, window, value)) = scan.next_row(&source)?
        {
            let mut fields = vec![("key", text.key_json(&key))];
            fields.extend(window.map(|window| ("start", window.start.to_string())));
            fields.extend(window.map(|window| ("end", window.end.to_string())));
            fields.push(("value", text.value_json(&value)));
            body.extend((rows > 0).then_some(','));
            body.push_str(json::object(fields)?.get());
            rows += 1;
        }
        body.push(']');
        let truncated = scan.next_row(&source)?.is_some();
        let missing = match scan.missing_partitions(&source) {
            Ok(partitions) => json::text(&partitions)?,
            // The source topics are subscribed by a pattern, so the number of partitions is unknown.
            Err(_) => "unknown".to_owned(),
        };
        let headers = [(MISSING_PARTITIONS, missing), (TRUNCATED, truncated.to_string())];
        Ok(with_freshness(scan.freshness(), (headers, json_text(body))))
    };
    // A scan reads from disk, so it must not block the executor.
    let rows = tokio::task::spawn_blocking(read).await;
    rows.map_err(|error| ErrorResponse(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?
}

#[derive(Debug, serde::Deserialize)]
pub(super) struct Times {
    /// The time at which to read a versioned table.
    as_of: Option<i64>,
    /// The earliest window start. `to` is the latest.
    from: Option<i64>,
    to: Option<i64>,
}

/// Looks a key up on whichever instance hosts it.
pub(super) async fn lookup_key(
    State(shared): State<Shared>,
    Path((store, key)): Path<(String, String)>,
    Query(parameters): Query<Vec<(String, String)>>,
    Query(times): Query<Times>,
    Query(scope): Query<Scope>,
) -> Result<Response, ErrorResponse> {
    check_no_other_keys(&parameters, std::slice::from_ref(&key))?;
    lookup_one(Lookup::new(&shared, store, &times, &scope)?, &key).await
}

async fn lookup_one(lookup: Lookup, key: &str) -> Result<Response, ErrorResponse> {
    let (key, deadline) = (lookup.key(key)?, Instant::now() + LOOKUP_TIMEOUT);
    let partition_bytes = lookup.text.partition_bytes(&key.bytes);
    let found = lookup
        .source
        .find_anywhere(partition_bytes, &key, lookup.query, deadline)
        .await?;
    let row = lookup.to_json(&key, &found)?.map(|row| json_text(row.to_string()));
    let absent = || {
        ErrorResponse(
            StatusCode::NOT_FOUND,
            format!("store `{}` has no row for this key", lookup.store),
        )
    };
    Ok(with_freshness(found.1, row.ok_or_else(absent)))
}

/// Returns an array with the row of each key, or `null`.
async fn lookup_keys(lookup: Lookup, keys: &[String]) -> Result<Response, ErrorResponse> {
    lookup.source.check_key_count(keys.len())?;
    let keys = keys.iter().map(|key| lookup.key(key)).collect::<Result<Vec<_>, _>>()?;
    let routed = Vec::from_iter(keys.iter().map(|key| (lookup.text.partition_bytes(&key.bytes), key)));
    let results = lookup
        .source
        .find_many(&routed, lookup.query, Instant::now() + LOOKUP_TIMEOUT)
        .await?;
    let rows = keys.iter().zip(&results).map(|(key, found)| lookup.to_json(key, found));
    let rows = json::text(&rows.collect::<Result<Vec<_>, _>>()?)?;
    Ok(with_freshness(freshness_of(&results), json_text(rows)))
}

/// A query by key, without its keys.
struct Lookup {
    store: String,
    source: Source,
    text: Arc<dyn RowText>,
    query: KeyQuery,
}

impl Lookup {
    fn new(shared: &Shared, store: String, times: &Times, scope: &Scope) -> Result<Self, ErrorResponse> {
        shared.check_queries_enabled()?;
        let queries = shared.handle.running()?.queries.clone();
        let source = scope.apply(Source::for_store(&queries, &store)?)?;
        let text = queries.topology.row_text(&store).ok_or_else(|| no_types(&store))?;
        let has_windows = matches!(
            source.kind(),
            Some(StoreKind::Window { .. } | StoreKind::Session { .. })
        );
        let query = match (times.as_of, times.from.or(times.to)) {
            (Some(time), None) => KeyQuery::AsOf(time),
            (None, None) if !has_windows => KeyQuery::Latest,
            (None, _) => KeyQuery::Windows(times.from.unwrap_or(0), times.to.unwrap_or(i64::MAX)),
            _ => {
                return Err(ErrorResponse(
                    StatusCode::BAD_REQUEST,
                    "`as_of` excludes `from` and `to`".into(),
                ));
            }
        };
        Ok(Self {
            store,
            source,
            text,
            query,
        })
    }

    fn key(&self, key: &str) -> Result<QueryKey, ErrorResponse> {
        let bytes = self
            .source
            .in_application(|| self.text.key_bytes(key))
            .map_err(|error| {
                let what = format!("{key:?} is no key of store `{}`: {error}", self.store);
                ErrorResponse(StatusCode::BAD_REQUEST, what)
            })?;
        Ok(QueryKey { bytes, window: None })
    }

    fn to_json(&self, key: &QueryKey, (rows, freshness): &Found) -> serde_json::Result<Option<Box<RawValue>>> {
        let (text, query) = (&self.text, self.query);
        let mut fields = vec![("key", text.key_json(&key.bytes))];
        match (query, &rows[..]) {
            (KeyQuery::Windows(..), rows) => {
                let window = |row: &FoundRow| {
                    let end = row.to_ms.map_or("null".into(), |end| end.to_string());
                    json::object([
                        ("start", row.from_ms.to_string()),
                        ("end", end),
                        ("value", text.value_json(&row.value)),
                    ])
                };
                fields.push((
                    "windows",
                    json::text(&rows.iter().map(window).collect::<Result<Vec<_>, _>>()?)?,
                ));
            }
            (_, [row, ..]) => {
                fields.push(("value", text.value_json(&row.value)));
                fields.extend((row.from_ms >= 0).then(|| ("timestamp", row.from_ms.to_string())));
            }
            (_, []) => return Ok(None),
        }
        if let Freshness::Copy(behind) = freshness {
            let behind = behind.map_or("null".into(), |behind| behind.as_millis().to_string());
            fields.push(("copy_behind_ms", behind));
        }
        json::object(fields).map(Some)
    }
}

fn no_types(store: &str) -> ErrorResponse {
    let what = format!("the serdes for the rows of store `{store}` are unknown");
    ErrorResponse(StatusCode::NOT_FOUND, what)
}
