//! The scoring service and its client, which exchange JSON over HTTP. The service stands in for a model server.
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo};
use millstream::prelude::*;
use serde::de::DeserializeOwned;
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};

use super::model::{Case, Decision};
use super::rules;

const MAX_BODY_BYTES: usize = 1 << 20;

pub(super) fn decide(case: &Case) -> Decision {
    rules::decide(&case.evidence, case.customer.as_ref())
}

/// The HTTP client of the scoring service. Clones share a connection pool. The in-process variant has no client.
#[derive(Clone)]
pub struct Scorer(Option<(Client<HttpConnector, String>, SocketAddr)>);

impl Scorer {
    /// Calls the service at `address`.
    pub fn at(address: SocketAddr) -> Self {
        Self(Some((Client::builder(TokioExecutor::new()).build_http(), address)))
    }

    pub(super) fn in_process() -> Self {
        Self(None)
    }

    pub(super) async fn score(self, call: Call<String, Case>) -> Result<Decision, BoxError> {
        let Some((client, address)) = self.0 else {
            return Ok(decide(&call.value));
        };
        let request = Request::post(format!("http://{address}/score"))
            .header("content-type", "application/json")
            .header("idempotency-key", call.id.to_string())
            .body(serde_json::to_string(&call.value)?)?;
        let response = client.request(request).await?;
        if !response.status().is_success() {
            return Err(format!("the scoring service at {address} returned {}", response.status()).into());
        }
        read_json(response.into_body()).await
    }
}

/// A scoring service on a free loopback port. Dropping it stops the service.
pub struct ScoringService {
    address: SocketAddr,
    requests: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl ScoringService {
    /// Starts the service on the current tokio runtime.
    ///
    /// # Errors
    /// Fails if no loopback port is available.
    pub async fn start() -> std::io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let requests = Arc::new(AtomicU64::new(0));
        Ok(Self {
            address: listener.local_addr()?,
            task: tokio::spawn(serve(listener, requests.clone())),
            requests,
        })
    }

    /// Returns the address for [`Scorer::at`].
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the number of requests so far, including repeated ones.
    pub fn requests(&self) -> u64 {
        self.requests.load(Relaxed)
    }
}

impl Drop for ScoringService {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(listener: TcpListener, requests: Arc<AtomicU64>) {
    let service = service_fn(move |request| {
        requests.fetch_add(1, Relaxed);
        respond(request)
    });
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service.clone()));
            }
            Err(error) => {
                tracing::warn!(%error, "the scoring service cannot accept a connection");
                tokio::time::sleep(seconds(1)).await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
}

async fn respond(request: Request<Incoming>) -> hyper::http::Result<Response<String>> {
    let case = read_json::<Case>(request.into_body()).await;
    match case.and_then(|case| Ok(serde_json::to_string(&decide(&case))?)) {
        Ok(decision) => Response::builder()
            .header("content-type", "application/json")
            .body(decision),
        Err(error) => Response::builder()
            .status(StatusCode::BAD_REQUEST)
            .body(error.to_string()),
    }
}

async fn read_json<T: serde::Serialize + DeserializeOwned>(body: Incoming) -> Result<T, BoxError> {
    let bytes = Limited::new(body, MAX_BODY_BYTES).collect().await?.to_bytes();
    // Use Millstream's JSON serde, because its errors never quote the payload. Errors of `serde_json` may quote it.
    Ok(json::<T>().deserialize(&bytes)?)
}
