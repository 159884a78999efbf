//! `POST /requests/TOPIC/KEY`: sends the body as a request to the topology, and returns the reply as JSON.
use std::{
    collections::BTreeMap,
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use axum::{
    body::Body,
    extract::{
        Path, Query,
        rejection::{PathRejection, QueryRejection},
    },
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing::{MethodRouter, post},
};
use futures::future::BoxFuture;
use http_body_util::{BodyExt, LengthLimitError, Limited};

use super::{json, reply::json_text};
use crate::{
    client::{RequestError, Requester},
    dsl::{
        internal::request_headers::TRACE,
        serde::{RowText, SerdeError, SharedSerde},
        store::StoreSerdes,
    },
};

const ID_HEADER: &str = "idempotency-key";
/// How long a client may take to send the request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest `timeout_ms`. It is limited because a waiting request occupies one of the service's connections.
const MAX_TIMEOUT_MS: u64 = 30_000;

struct TextRequest<'a> {
    key: &'a str,
    value: &'a str,
    headers: &'a HeaderMap,
    deadline: Option<SystemTime>,
    timeout: Option<Duration>,
}

type Reply = BoxFuture<'static, Result<String, RequestError>>;
/// Parses a request for one topic and sends it. The future returns the reply as JSON.
type Endpoint = Arc<dyn Fn(TextRequest<'_>) -> Result<Reply, RequestError> + Send + Sync>;

/// The request topics that the service offers.
#[derive(Clone)]
pub(super) struct Endpoints {
    by_topic: BTreeMap<String, Endpoint>,
    pub(super) max_body_bytes: usize,
}

impl Default for Endpoints {
    fn default() -> Self {
        Self {
            by_topic: BTreeMap::new(),
            max_body_bytes: 256 << 10,
        }
    }
}

impl fmt::Debug for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.by_topic.keys()).finish()
    }
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    timeout_ms: Option<u64>,
    /// Counts from the receipt of the request.
    deadline_ms: Option<u32>,
}

impl Endpoints {
    pub(super) fn add<K: 'static, V: 'static, R: 'static>(&mut self, client: Requester<K, V, R>) {
        let topic = client.parts().0.to_owned();
        let endpoint = move |call: TextRequest<'_>| -> Result<Reply, RequestError> {
            let (keys, values, replies) = client.parts().1;
            let invalid = |part, error| RequestError::Rejected(format!("the {part} cannot be parsed: {error}"));
            let key = keys.parse_text(call.key).map_err(|error| invalid("key", error))?;
            let value = values.parse_text(call.value).map_err(|error| invalid("body", error))?;
            let mut request = client.request(key, value);
            if let Some(id) = call.headers.get(ID_HEADER) {
                request = request.id(id);
            }
            for (name, value) in TRACE
                .into_iter()
                .filter_map(|name| Some((name, call.headers.get(name)?)))
            {
                request = request.header(name, value);
            }
            if let Some(deadline) = call.deadline {
                request = request.deadline(deadline);
            }
            if let Some(timeout) = call.timeout {
                request = request.timeout(timeout);
            }
            let replies = replies.clone();
            Ok(Box::pin(async move {
                let reply = request.await?;
                to_json(replies, &reply).map_err(|error| RequestError::UnreadableReply(error.to_string()))
            }))
        };
        self.by_topic.insert(topic, Arc::new(endpoint));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_topic.is_empty()
    }

    pub(super) fn route<S: Clone + Send + Sync + 'static>(&self) -> MethodRouter<S> {
        let endpoints = Arc::new(self.clone());
        let route = post(move |path, options, headers, body| async move {
            let reply = endpoints.serve(path, options, headers, body).await;
            reply.map(|text| json_text(text + "\n"))
        });
        route.fallback(|| async { Failure::invalid(StatusCode::METHOD_NOT_ALLOWED, "send a request with POST") })
    }

    async fn serve(
        &self,
        path: Result<Path<(String, String)>, PathRejection>,
        options: Result<Query<Options>, QueryRejection>,
        headers: HeaderMap,
        body: Body,
    ) -> Result<String, Failure> {
        let why = "the path must be /requests/TOPIC/KEY, with a key in UTF-8";
        let Path((topic, key)) = path.map_err(|_| Failure::invalid(StatusCode::BAD_REQUEST, why))?;
        let options = options.map_err(|error| Failure::invalid(error.status(), error.body_text()))?;
        let Some(endpoint) = self.by_topic.get(&topic) else {
            let why = format!("this instance accepts requests only for the topics {self:?}");
            return Err(Failure::invalid(StatusCode::NOT_FOUND, why));
        };
        if !is_json(&headers) {
            let why = "a request needs `Content-Type: application/json`";
            return Err(Failure::invalid(StatusCode::UNSUPPORTED_MEDIA_TYPE, why));
        }
        if options.timeout_ms.is_some_and(|ms| !(1..=MAX_TIMEOUT_MS).contains(&ms)) {
            let why = format!("timeout_ms must be between 1 and {MAX_TIMEOUT_MS}");
            return Err(Failure::invalid(StatusCode::BAD_REQUEST, why));
        }
        let deadline = options
            .deadline_ms
            .map(|ms| SystemTime::now() + Duration::from_millis(ms.into()));
        let value = self.read(body).await?;
        let reply = endpoint(TextRequest {
            key: &key,
            value: &value,
            headers: &headers,
            deadline,
            timeout: options.timeout_ms.map(Duration::from_millis),
        })?;
        Ok(reply.await?)
    }

    async fn read(&self, body: Body) -> Result<String, Failure> {
        let (limit, bad) = (self.max_body_bytes, StatusCode::BAD_REQUEST);
        match tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, limit).collect()).await {
            Ok(Ok(body)) => {
                String::from_utf8(body.to_bytes().into()).map_err(|_| Failure::invalid(bad, "the body is not UTF-8"))
            }
            Ok(Err(error)) if error.is::<LengthLimitError>() => {
                let why = format!("the body is larger than {limit} bytes");
                Err(Failure::invalid(StatusCode::PAYLOAD_TOO_LARGE, why))
            }
            Ok(Err(_)) => Err(Failure::invalid(bad, "the body is incomplete")),
            Err(_) => {
                let why = format!("the body has not arrived within {BODY_TIMEOUT:?}");
                Err(Failure::invalid(StatusCode::REQUEST_TIMEOUT, why))
            }
        }
    }
}

/// Returns whether the content type is JSON. Requiring JSON prevents cross-site request forgery: a form on another site
/// cannot send this content type, so it cannot exploit the password that a browser has saved for the web UI.
fn is_json(headers: &HeaderMap) -> bool {
    let content_type = headers
        .get(header::CONTENT_TYPE)
        .and_then(|content_type| content_type.to_str().ok());
    let content_type = content_type.and_then(|content_type| content_type.split(';').next());
    content_type.is_some_and(|content_type| content_type.trim().eq_ignore_ascii_case("application/json"))
}

/// Renders a reply as JSON, in the same way as an interactive query renders a store value.
fn to_json<R: 'static>(serde: SharedSerde<R>, reply: &R) -> Result<String, SerdeError> {
    if serde.is_null(reply) {
        return Ok("null".to_owned());
    }
    if let Some(text) = serde.to_json(reply) {
        return Ok(text);
    }
    let (key, value, mut bytes) = (serde.clone(), serde, Vec::new());
    value.serialize(reply, &mut bytes)?;
    Ok(StoreSerdes { key, value }.value_json(&bytes))
}

/// An error response. Its `outcome` tells a program whether the request may have been processed.
struct Failure {
    status: StatusCode,
    outcome: &'static str,
    text: String,
}

impl Failure {
    fn invalid(status: StatusCode, text: impl Into<String>) -> Self {
        let (outcome, text) = ("rejected", text.into());
        Self { status, outcome, text }
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        let (status, outcome) = match error {
            RequestError::Overloaded => (StatusCode::TOO_MANY_REQUESTS, "overloaded"),
            RequestError::NotSent(_) => (StatusCode::SERVICE_UNAVAILABLE, "not_sent"),
            RequestError::Unknown(_) => (StatusCode::GATEWAY_TIMEOUT, "unknown"),
            RequestError::Rejected(_) => (StatusCode::BAD_REQUEST, "rejected"),
            RequestError::NoResult(_) => (StatusCode::UNPROCESSABLE_ENTITY, "no_result"),
            RequestError::UnreadableReply(_) => (StatusCode::BAD_GATEWAY, "unreadable_reply"),
        };
        let text = error.to_string();
        Self { status, outcome, text }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let body = json::text(&serde_json::json!({ "error": self.text, "outcome": self.outcome }));
        (self.status, json_text(body.unwrap_or_default() + "\n")).into_response()
    }
}
