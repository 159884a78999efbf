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
use http_body_util::{BodyExt, Limited};
use hyper::{Method, StatusCode, body::Bytes};
use serde_json::{Value, json};
use tokio::{
    sync::{Mutex, oneshot},
    time::timeout,
};

use super::status;
use crate::{
    client::Progress,
    hosting::{departures::Contact, owners::Address},
    http::{
        json,
        reply::{ErrorResponse, json_text},
        service::Shared,
    },
    queries::{
        Queries,
        rpc::{self, authority},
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

/// The lag according to the brokers, with the time when it was fetched.
#[derive(Default)]
pub(super) struct LagCache(Arc<Mutex<Option<(Instant, Value)>>>);

pub(super) async fn get(shared: Shared, lag: Arc<LagCache>) -> Result<Response, ErrorResponse> {
    let running = shared.handle.running()?;
    let queries = &*running.queries;
    let (departures, members) = (&queries.owners.departures, queries.owners.addresses());
    let asked_at = Instant::now();
    let mut asked = departures.unexplained(asked_at);
    asked.extend(members.iter().cloned());
    asked.retain(|address| Some(address) != queries.address.as_ref());
    let requests = asked.iter().map(|address| with_timeout(status_of(address, queries)));
    let (statuses, brokers) = join(
        join_all(Vec::from_iter(requests)),
        with_timeout(lag.input(running.progress.clone())),
    )
    .await;
    let (mut others, mut contacts) = (Vec::new(), Vec::new());
    for (address, status) in asked.into_iter().zip(statuses) {
        let name = authority(&address.0, address.1);
        match status {
            Ok(mut status) => match serde_json::from_value(status["notice"].take()) {
                Ok(notice) => contacts.push(Contact::Stopped(notice)),
                Err(_) => {
                    let memories = serde_json::from_value(status["departures"].take());
                    departures.adopt(memories.unwrap_or_default(), &members, asked_at);
                    contacts.push(Contact::Running(address.clone()));
                    others.push((address, json!({ "address": name, "status": status })));
                }
            },
            Err(error) => others.push((address, json!({ "address": name, "error": error }))),
        }
    }
    contacts.extend(queries.address.clone().map(Contact::Running));
    let gone = departures.reconcile(contacts, &members, Instant::now());
    others.retain(|(address, _)| !gone.contains_key(address));
    let known = gone
        .iter()
        .filter(|(_, (at, notice))| notice.is_some() || at.elapsed() > NOTICE_DELAY);
    let departed = known.map(|((host, port), (at, notice))| {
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
        &owners.addresses(),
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

async fn status_of(address: &Address, queries: &Queries) -> Outcome {
    let response = rpc::send(
        Method::GET,
        (address, "/status"),
        queries.token.as_deref(),
        Bytes::new(),
    )
    .await?;
    match response.status() {
        StatusCode::OK => {}
        StatusCode::UNAUTHORIZED => return Err("token rejected; give all instances the same http_token".into()),
        StatusCode::FORBIDDEN => return Err("access refused; give all instances the same http_token".into()),
        other => return Err(format!("HTTP {other}").into()),
    }
    let body = Limited::new(response.into_body(), MAX_STATUS_BYTES).collect().await?;
    let status: Value = serde_json::from_slice(&body.to_bytes()).unwrap_or_default();
    // Check which instance responded. Behind a load balancer, one instance could otherwise be counted twice.
    if status["application"] != *queries.application_id || status["address"] != authority(&address.0, address.1) {
        return Err("another server responds at this address; check application_server".into());
    }
    if !status["history"].is_array() {
        return Err("it runs an older version of Millstream, which reports too little".into());
    }
    Ok(status)
}

impl LagCache {
    async fn input(&self, progress: Arc<Progress>) -> Outcome {
        let mut cached = self.0.clone().lock_owned().await;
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
