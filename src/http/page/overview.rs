//! `/page/overview`: the status of every instance, and the lag of every input partition according to the brokers.
//!
//! The server collects this data, because a browser can often reach only one instance. The brokers' offsets reveal
//! partitions that no instance reports, and give the lag of partitions whose owner is blocked or unreachable.
use std::{
    error::Error,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    extract::State,
    response::{IntoResponse, Response},
};
use futures::future::{join, join_all};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::{Request, StatusCode, body::Bytes, header};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use serde_json::{Value, json};
use tokio::{
    sync::{Mutex, oneshot},
    time::timeout,
};

use super::status;
use crate::{
    client::Progress,
    dsl::internal::IntoOrdered,
    hosting::owners::Address,
    http::{
        json,
        reply::{ErrorResponse, json_text},
        service::Shared,
    },
    queries::{
        Queries,
        rpc::{authority, bearer},
    },
};

/// The timeout for each instance and for the brokers, which are queried concurrently.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long offsets are cached. This limits the requests to the brokers, however many browsers are open.
const OFFSETS_MAX_AGE: Duration = Duration::from_secs(3);
/// An instance leaves the group shortly before it sends its notice.
const NOTICE_DELAY: Duration = Duration::from_secs(3);
const MAX_STATUS_BYTES: usize = 16 << 20;

type Outcome = Result<Value, Box<dyn Error + Send + Sync>>;

/// The HTTP client for other instances, and the cached lag from the brokers with the time when it was fetched.
pub(super) struct OverviewClients {
    client: Client<HttpConnector, Empty<Bytes>>,
    offsets: Arc<Mutex<Option<(Instant, Value)>>>,
}

pub(super) async fn get(shared: Shared, clients: Arc<OverviewClients>) -> Result<Response, ErrorResponse> {
    let running = shared.handle.running()?;
    let queries = &*running.queries;
    let members = queries.owners.all().into_iter().map(|e| (e.host, e.port)).into_set();
    let departures = queries.owners.departures.recent(Instant::now());
    // An instance that has failed may still respond.
    let unexplained = departures.iter().filter(|(_, (_, notice))| notice.is_none());
    let mut asked = members.iter().chain(unexplained.map(|(address, _)| address)).into_set();
    asked.retain(|address| Some(*address) != queries.address.as_ref());
    let requests = asked
        .iter()
        .map(|address| with_timeout(clients.status(address, queries)));
    let (statuses, brokers) = join(
        join_all(Vec::from_iter(requests)),
        with_timeout(clients.input(running.progress.clone())),
    )
    .await;
    let mut others = Vec::new();
    for (address, status) in asked.into_iter().zip(statuses) {
        let name = authority(&address.0, address.1);
        match status {
            Ok(mut status) => match serde_json::from_value(status["notice"].take()) {
                Ok(notice) => queries
                    .owners
                    .departures
                    .add(notice, &queries.owners.all(), Instant::now()),
                Err(_) => others.push((address, json!({ "address": name, "status": status }))),
            },
            Err(error) => others.push((address, json!({ "address": name, "error": error }))),
        }
    }
    let mut departures = queries.owners.departures.recent(Instant::now());
    others.retain(|(address, other)| {
        let is_up = other["status"].is_object();
        if is_up && departures.remove(*address).is_some() && members.contains(*address) {
            queries.owners.departures.remove(address);
        }
        is_up || !departures.contains_key(*address)
    });
    departures.retain(|address, (at, notice)| {
        Some(address) != queries.address.as_ref() && (notice.is_some() || at.elapsed() > NOTICE_DELAY)
    });
    let departed = departures.iter().map(|((host, port), (at, notice))| {
        json!({ "address": authority(host, *port), "seconds": at.elapsed().as_secs(), "notice": notice })
    });
    let overview = json!({
        "local": status::status_json(&shared.handle)?,
        "others": others.into_iter().map(|(_, other)| other).collect::<Value>(),
        "departed": departed.collect::<Value>(),
        "brokers": brokers.unwrap_or_else(|error| json!({ "error": error })),
    });
    Ok(json_text(json::text(&overview)?).into_response())
}

/// Takes the notice of an instance that has stopped.
pub(super) async fn departed(State(shared): State<Shared>, body: Bytes) -> Result<StatusCode, ErrorResponse> {
    let invalid = |_| {
        ErrorResponse(
            StatusCode::BAD_REQUEST,
            "only instances of the application use this path".into(),
        )
    };
    let owners = &shared.handle.running()?.queries.owners;
    (owners.departures).add(
        serde_json::from_slice(&body).map_err(invalid)?,
        &owners.all(),
        Instant::now(),
    );
    Ok(StatusCode::NO_CONTENT)
}

/// Applies the timeout, and reduces an error to its root cause.
async fn with_timeout(request: impl Future<Output = Outcome>) -> Result<Value, String> {
    let outcome = timeout(TIMEOUT, request).await;
    let outcome = outcome.map_err(|_| format!("no response within {} s", TIMEOUT.as_secs()))?;
    outcome.map_err(|error| {
        let mut cause: &dyn Error = &*error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        cause.to_string()
    })
}

impl OverviewClients {
    pub(super) fn new() -> Self {
        Self {
            client: Client::builder(TokioExecutor::new()).build_http(),
            offsets: Arc::default(),
        }
    }

    async fn status(&self, (host, port): &Address, queries: &Queries) -> Outcome {
        let address = &*authority(host, *port);
        let mut request = Request::get(format!("http://{address}/status"));
        if let Some(token) = &queries.token {
            request = request.header(header::AUTHORIZATION, bearer(token));
        }
        let request = request.body(Empty::new())?;
        let response = self.client.request(request).await?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::UNAUTHORIZED => return Err("token rejected; give all instances the same http_token".into()),
            StatusCode::FORBIDDEN => return Err("access refused; give all instances the same http_token".into()),
            other => return Err(format!("HTTP {other}").into()),
        }
        let body = Limited::new(response.into_body(), MAX_STATUS_BYTES).collect().await?;
        let status: Value = serde_json::from_slice(&body.to_bytes()).unwrap_or_default();
        // Check which instance responded. Behind a load balancer, one instance could otherwise be counted twice.
        if status["application"] != *queries.application_id || status["address"] != *address {
            return Err("another server responds at this address; check application_server".into());
        }
        if !status["history"].is_array() {
            return Err("it runs an older version of Millstream, which reports too little".into());
        }
        Ok(status)
    }

    async fn input(&self, progress: Arc<Progress>) -> Outcome {
        let mut cached = self.offsets.clone().lock_owned().await;
        if let Some((at, input)) = &*cached
            && at.elapsed() < OFFSETS_MAX_AGE
        {
            return Ok(input.clone());
        }
        // The thread holds the cache lock even after the caller times out, so lookups do not pile up during an outage.
        // It is a plain thread, because a task from `spawn_blocking` would delay the shutdown of the tokio runtime.
        let (sender, receiver) = oneshot::channel();
        std::thread::Builder::new()
            .name("millstream-ui".into())
            .spawn(move || {
                let input = look_up_input(&progress);
                *cached = Some((Instant::now(), input.clone()));
                let _ = sender.send(input);
            })?;
        Ok(receiver.await?)
    }
}

fn look_up_input(progress: &Progress) -> Value {
    match progress.partition_lags() {
        Ok(lags) => {
            let inputs = lags.iter().map(|(subtopology, input, lag)| {
                let task = format!("{subtopology}_{}", input.partition);
                json!({ "task": task, "topic": &*input.topic, "partition": input.partition, "lag": lag })
            });
            json!({ "inputs": inputs.collect::<Value>() })
        }
        Err(error) => json!({ "error": error.to_string() }),
    }
}
