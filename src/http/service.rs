//! The HTTP server: connections, limits and authentication.
use std::{net::Ipv4Addr, pin::pin, sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{DefaultBodyLimit, Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    middleware::{Next, from_fn_with_state, map_response},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use sha2::{Digest, Sha256};
use tokio::{
    net::{TcpListener, TcpStream, ToSocketAddrs},
    sync::Semaphore,
};

use super::{
    health, instances, page,
    reply::{ErrorResponse, rejection_as_json},
    requests::Endpoints,
    tables,
};
use crate::{
    client::Requester,
    error::{Error, ErrorKind, Result},
    handle::StreamsHandle,
    streams::SyncFuture,
};

/// The limit on concurrent connections. Further clients wait.
const MAX_CONNECTIONS: usize = 1024;
/// The time allowed for sending a request's headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection of this age is closed once its current request is complete. If the client does not read the response,
/// the connection is dropped after a further `CLOSE_TIMEOUT`.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(300);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum size of a queried key.
const MAX_KEY_BYTES: usize = 1 << 20;

/// Serves HTTP endpoints for a running application:
///
/// | | |
/// |---|---|
/// | `/live`, `/serving`, `/ready` | liveness and readiness probes |
/// | `/metrics` | Prometheus metrics |
/// | `/topology` | the topology as text or JSON |
/// | `/tables`, `/tables/NAME`, `/tables/NAME/KEY` | interactive queries, routed to the instance that hosts the key |
/// | `/requests/TOPIC/KEY` | [requests](Self::requests) to the topology |
/// | `/` | the web UI |
///
/// Set each instance's [`application_server`](crate::StreamsConfig::application_server) to the address of this service,
/// so that instances can forward queries, including those of [`KafkaStreams::remote`](crate::KafkaStreams::remote).
///
/// ```
/// use millstream::{http::HttpService, prelude::*};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = StreamsBuilder::exact();
/// builder.stream::<String, i64>("orders").group_by_key().count_with("counts");
/// let cluster = MemoryCluster::new();
/// cluster.create_topics(&["orders"], 3)?;
///
/// let starting = KafkaStreams::builder("shop");
/// // Start the service first, so that it serves probes while state is restored.
/// tokio::spawn(HttpService::new(starting.handle()).serve(8080));
/// let app = starting.start_on(cluster, builder.build()?).await?;
/// # app.close(CloseOptions::default()).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Queries
///
/// Lookups and scans accept `?partition=N`, `?max_staleness_ms=N` and `?copies=true`. `/tables/NAME?key=KEY` also works
/// for the empty key.
///
/// | Status | Cause, detailed in the response |
/// |---|---|
/// | 400 | an invalid key or parameter |
/// | 404 | no such table, partition or row, or a query that the store does not support |
/// | 421 | a scan of a partition that is hosted elsewhere |
/// | 502 | the instance that hosts the key has another token, or hides its state |
/// | 503 | the task is unreachable, being restored or too stale; see `Retry-After` |
///
/// | Response header | Content |
/// |---|---|
/// | `millstream-missing-partitions` | the partitions that a scan does not cover |
/// | `millstream-truncated` | whether the limit ended a scan early |
/// | `millstream-copy-behind-ms` | the staleness of a standby replica, which rows have as `copy_behind_ms` |
///
/// # Limits
///
/// The service handles 1,024 connections at a time, and a client must send its request within 10 s.
///
/// # Web UI
///
/// - *Consumer lag* counts the unprocessed offsets of source and repartition topics. For a task that is blocked,
///   paused, restoring or unreachable, it counts from the committed offset, and the chart begins when the page is
///   opened.
/// - *Event-time delay* is the age of the oldest waiting record, or 0 without lag. If a blocked task has not fetched
///   that record, it is the age of its stream time. For a source, it is the age of the oldest watermark.
/// - *Throughput* is measured over 5 s. A record counts once in each sub-topology.
/// - *Commit latency* is the mean of the last minute's successful commits.
/// - *Dropped records* omits the reason `superseded`. The chart shows the increase per 5 s.
/// - *Dead letters* includes those of aborted transactions.
/// - *Sources and sinks* shows the worst state of their parts.
/// - *State stores* has estimates for active tasks. Each update of a key counts until compaction, and only flushed
///   files count as on disk. Global stores and stores without a changelog are omitted.
/// - *Topology* shows the names that logs and metrics use when you hover over a box. A join gives the whole span of its
///   window: 30 min for `JoinWindows::of(minutes(15))`.
///
/// Totals are marked as partial if no instance reports a task, or if the brokers do not respond. An instance counts as
/// unreachable if it does not respond within 2 s, rejects the token or has no web UI, or if another server responds at
/// its address.
///
/// A visible page refreshes every 2 s, with one request to each instance. Offsets are looked up at most every 3 s,
/// however many pages are open. The page loads nothing from other hosts.
#[derive(Clone, Debug)]
pub struct HttpService {
    handle: StreamsHandle,
    hides_state: bool,
    endpoints: Endpoints,
}

/// The state shared by all routes.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) handle: StreamsHandle,
    hides_state: bool,
}

impl Shared {
    pub(super) fn check_queries_enabled(&self) -> std::result::Result<(), ErrorResponse> {
        match self.hides_state {
            false => Ok(()),
            true => Err(ErrorResponse(
                StatusCode::FORBIDDEN,
                "interactive queries are disabled on this instance".into(),
            )),
        }
    }
}

impl HttpService {
    /// Creates the service. If [`http_token`](crate::StreamsConfig::http_token) is set, every route except the
    /// probes requires it, as `Authorization: Bearer TOKEN` or as the Basic authentication password.
    pub fn new(handle: StreamsHandle) -> Self {
        Self {
            handle,
            hides_state: false,
            endpoints: Endpoints::default(),
        }
    }

    /// Disables interactive queries, including those from other instances.
    #[must_use]
    pub fn hide_state(mut self) -> Self {
        self.hides_state = true;
        self
    }

    /// Passes each `POST /requests/TOPIC/KEY` to this client, and responds with the reply as JSON. `TOPIC` is the client's
    /// request topic. The header `Idempotency-Key` is the [ID](crate::client::Request::id) of the request.
    ///
    /// The serdes parse the key and the body as they parse the key of a query. The parameter `timeout_ms` is at most
    /// 30,000, and `deadline_ms` sets a deadline that long after the receipt. Trace headers are passed on.
    ///
    /// An error is `{"error": TEXT, "outcome": OUTCOME}`. The outcome names a variant of `RequestError`:
    ///
    /// | Status | Outcome |
    /// |---|---|
    /// | 400, 404, 405, 408, 415 | `rejected`: an invalid request, an unknown topic, or a wrong content type |
    /// | 413 | `rejected`: the body exceeds [`max_request_bytes`](Self::max_request_bytes) |
    /// | 422 | `no_result` |
    /// | 429 | `overloaded` |
    /// | 502 | `unreadable_reply` |
    /// | 503 | `not_sent` |
    /// | 504 | `unknown` |
    ///
    /// A wrong token (401) and an instance that has not started yet (503) have no `outcome`; the request was not sent.
    /// An instance whose threads have failed still sends requests, because another instance can decide them.
    #[must_use]
    pub fn requests<K: 'static, V: 'static, R: 'static>(mut self, client: Requester<K, V, R>) -> Self {
        self.endpoints.add(client);
        self
    }

    /// Limits the body size of a [request](Self::requests) to the topology. Default: 256 KiB.
    #[must_use]
    pub fn max_request_bytes(mut self, bytes: usize) -> Self {
        self.endpoints.max_body_bytes = bytes;
        self
    }

    /// Returns the routes, for use in a custom server.
    pub fn router(&self) -> Router {
        let shared = Shared {
            handle: self.handle.clone(),
            hides_state: self.hides_state,
        };
        let protected_routes = page::routes()
            .route("/metrics", get(health::metrics))
            .route("/topology", get(health::topology))
            .route("/tables", get(tables::list_stores))
            .route("/tables/{store}", get(tables::scan_or_lookup))
            .route("/tables/{store}/", get(tables::missing_key))
            .route("/tables/{store}/{*key}", get(tables::lookup_key))
            .route("/instance/rows/{store}", post(instances::rows))
            .route("/requests/{topic}/", self.endpoints.route())
            .route("/requests/{topic}/{*key}", self.endpoints.route())
            .layer(DefaultBodyLimit::max(MAX_KEY_BYTES))
            .layer(map_response(rejection_as_json))
            .layer(from_fn_with_state(shared.clone(), require_token));
        Router::new()
            .route("/live", get(health::live))
            .route("/ready", get(health::ready))
            .route("/serving", get(health::serving))
            .merge(protected_routes)
            .with_state(shared)
    }

    /// Listens on this port on the loopback interface until the future is dropped.
    ///
    /// # Errors
    /// `Configuration` if the port is in use.
    pub async fn serve(self, port: u16) -> Result<()> {
        self.serve_at((Ipv4Addr::LOCALHOST, port)).await
    }

    /// Listens on this address, for example `"0.0.0.0:8080"` for all interfaces. Traffic is not encrypted. See
    /// [`http_token`](crate::StreamsConfig::http_token) for authentication.
    ///
    /// # Errors
    /// `Configuration` if the address is in use or not local.
    pub async fn serve_at(self, address: impl ToSocketAddrs) -> Result<()> {
        let listener = TcpListener::bind(address).await.map_err(|error| {
            Error::new(
                ErrorKind::Configuration,
                format!("cannot listen for HTTP requests at this address: {error}"),
            )
            .advised("choose an address of this machine and a port that is free")
            .caused_by(error)
        })?;
        self.accepting(listener).await
    }

    fn accepting(self, listener: TcpListener) -> SyncFuture<Result<()>> {
        Box::pin(self.accept(listener))
    }

    async fn accept(self, listener: TcpListener) -> Result<()> {
        if let Ok(address) = listener.local_addr() {
            tracing::info!(%address, "the HTTP service is listening");
        }
        let (router, permits) = (self.router(), Arc::new(Semaphore::new(MAX_CONNECTIONS)));
        loop {
            let Ok(permit) = permits.clone().acquire_owned().await else {
                return Ok(());
            };
            match listener.accept().await {
                Ok((client, _)) => {
                    let router = router.clone();
                    tokio::spawn(async move {
                        serve_client(client, router).await;
                        drop(permit);
                    });
                }
                // For example, the process has run out of file descriptors. Wait for other connections to close.
                Err(error) => {
                    tracing::warn!(%error, "could not accept an HTTP connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }
}

async fn serve_client(client: TcpStream, router: Router) {
    let mut connection = pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT)
            .serve_connection(TokioIo::new(client), TowerToHyperService::new(router))
    );
    let ended = tokio::select! {
        ended = connection.as_mut() => Ok(ended),
        () = tokio::time::sleep(MAX_CONNECTION_AGE) => {
            connection.as_mut().graceful_shutdown();
            tokio::time::timeout(CLOSE_TIMEOUT, connection).await
        }
    };
    if let Ok(Err(error)) = ended {
        tracing::debug!(%error, "an HTTP client disconnected");
    }
}

/// Rejects requests without the token, if one is configured.
async fn require_token(
    State(shared): State<Shared>,
    request: Request,
    next: Next,
) -> std::result::Result<Response, ErrorResponse> {
    // Before start-up it is unknown whether a token is required, so `running()` fails the request.
    let token = shared.handle.running()?.queries.token.clone();
    if token.is_none_or(|token| has_token(request.headers(), &token)) {
        return Ok(next.run(request).await);
    }
    let what = "this instance requires a token: `Authorization: Bearer TOKEN`, or the token as password";
    let mut rejection = ErrorResponse(StatusCode::UNAUTHORIZED, what.into()).into_response();
    let challenge = HeaderValue::from_static("Basic realm=\"millstream\", charset=\"UTF-8\"");
    rejection.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    Ok(rejection)
}

fn has_token(headers: &HeaderMap, token: &str) -> bool {
    let credentials = headers
        .get(header::AUTHORIZATION)
        .and_then(|credentials| credentials.to_str().ok());
    let Some((scheme, credentials)) = credentials.and_then(|credentials| credentials.split_once(' ')) else {
        return false;
    };
    let credentials = match scheme.to_ascii_lowercase().as_str() {
        "bearer" => credentials.trim().as_bytes().to_vec(),
        "basic" => {
            let decoded = BASE64_STANDARD.decode(credentials.trim()).unwrap_or_default();
            let password = decoded.iter().position(|byte| *byte == b':').map(|at| at + 1);
            password.and_then(|at| decoded.get(at..)).unwrap_or_default().to_vec()
        }
        _ => return false,
    };
    // Comparing hashes keeps the timing from revealing the token.
    Sha256::digest(credentials) == Sha256::digest(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_accepted_only_as_bearer_or_basic_password() {
        let accepts = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, HeaderValue::try_from(text).unwrap());
            has_token(&headers, "s3:cret")
        };
        let basic = |text: &str| format!("Basic {}", BASE64_STANDARD.encode(text));
        assert!(accepts("Bearer s3:cret") && accepts("bearer  s3:cret ") && accepts(&basic("anybody:s3:cret")));
        assert!(!accepts("Bearer s3") && !accepts("s3:cret") && !accepts(&basic("s3:cret")) && !accepts("Basic ???"));
        assert!(!has_token(&HeaderMap::new(), "s3:cret"));
    }
}
