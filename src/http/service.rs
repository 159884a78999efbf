//! The HTTP server: routes, connections and limits.
use std::{net::Ipv4Addr, pin::pin, sync::Arc, time::Duration};

use axum::{
    Router,
    extract::DefaultBodyLimit,
    http::StatusCode,
    middleware::{from_fn_with_state, map_response},
    routing::{get, post},
};
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    net::{TcpListener, TcpStream, ToSocketAddrs},
    sync::Semaphore,
};

use super::{
    access, health, instances, page,
    reply::{ErrorResponse, rejection_as_json},
    requests::Endpoints,
    tables,
};
use crate::{
    client::Requester,
    error::{Error, ErrorKind, Result},
    handle::StreamsHandle,
    queries::exposure::ExposedService,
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
/// # Access
///
/// | The instance has | The probes | `/metrics` | All other routes |
/// |---|---|---|---|
/// | an [`http_token`](crate::StreamsConfig::http_token) | open | need the token (401) | need the token |
/// | [`allow_anonymous`](crate::StreamsConfig::allow_anonymous) | open | open | open |
/// | neither, and listens on loopback | open | open | need `localhost`, an IP address or the host of `application_server` as `Host` (403) |
/// | neither, and listens elsewhere | open | open | closed (403) |
///
/// Send the token as `Authorization: Bearer TOKEN`, or as the password of Basic authentication. A client that may not read
/// state gets only the kind and the place of an error from `/live`.
///
/// If `application_server` or [`requests`](Self::requests) needs closed routes, the instance does not start. If it has
/// already started, the service does not listen.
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
/// | `millstream-truncated` | whether `limit`, or the size limit of 16 MiB, ended a scan early |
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
/// - *Stream threads* divides the last 5 to 10 s of each thread by [activity](crate::metrics::ThreadReport::seconds).
/// - *Topology* has the records per second of each edge, measured over 5 s. They include tombstones and repeated work.
///   After a record cache, they count only the updates that leave it. If a source reads several topics, each edge has their
///   sum, marked `Σ`. The edges of global tables have no rate. A join gives the whole span of its window: 30 min for
///   `JoinWindows::of(minutes(15))`.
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
    /// Whether the listener is known to accept only clients on this machine.
    pub(super) is_on_loopback: bool,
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
    /// Creates the service. The settings of the instance decide who has [access](Self#access).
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
    /// A refused client (401, 403) and an instance that has not started yet (503) have no `outcome`; the request was not sent.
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

    /// Returns the routes, for use in a custom server. Its address is unknown, so state and requests need a token, or
    /// [`allow_anonymous`](crate::StreamsConfig::allow_anonymous) if that server authenticates its clients.
    pub fn router(&self) -> Router {
        // The error is logged, and each refused request gets the remedy.
        let _ = self.expose(None);
        self.routes(false)
    }

    fn expose(&self, port: Option<u16>) -> Result<()> {
        let takes_requests = !self.endpoints.is_empty();
        // A program that spawns the service rarely looks at its result.
        (self.handle.expose(ExposedService { port, takes_requests })).inspect_err(|error| tracing::error!("{error}"))
    }

    fn routes(&self, is_on_loopback: bool) -> Router {
        let shared = Shared {
            is_on_loopback,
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
            .layer(from_fn_with_state(shared.clone(), access::guard));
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

    /// Listens on this address, for example `"0.0.0.0:8080"` for all interfaces. Traffic is not encrypted. Beyond
    /// loopback, more than probes and metrics needs [a token](Self#access).
    ///
    /// # Errors
    /// `Configuration` if the address is in use or not local, or if the running instance needs routes that would be closed.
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
        let address = listener.local_addr().ok();
        let is_on_loopback = address.is_some_and(|address| address.ip().to_canonical().is_loopback());
        if !is_on_loopback {
            self.expose(address.map(|address| address.port()))?;
        }
        if let Some(address) = address {
            tracing::info!(%address, "the HTTP service is listening");
        }
        let (router, permits) = (self.routes(is_on_loopback), Arc::new(Semaphore::new(MAX_CONNECTIONS)));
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
