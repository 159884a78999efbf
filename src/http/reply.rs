//! Converts results and errors into HTTP responses.
use axum::{
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};

use super::json;
use crate::{
    error::{Error, ErrorKind},
    queries::{Freshness, rpc},
};

/// Replaces advice about Rust methods, which an HTTP client cannot follow.
const ELSEWHERE: &str =
    "ask a running instance that hosts the rows, or look up a key, which any running instance answers";

pub(super) struct ErrorResponse(pub(super) StatusCode, pub(super) String);

impl From<Error> for ErrorResponse {
    fn from(error: Error) -> Self {
        let status = match error.kind() {
            ErrorKind::Retry | ErrorKind::Timeout => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::NotHere => return Self(StatusCode::MISDIRECTED_REQUEST, error.advised(ELSEWHERE).to_string()),
            ErrorKind::Topology => StatusCode::NOT_FOUND,
            ErrorKind::Processing => StatusCode::BAD_REQUEST,
            // Another instance has rejected the credentials of this one.
            ErrorKind::Configuration => StatusCode::BAD_GATEWAY,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self(status, error.to_string())
    }
}

impl From<serde_json::Error> for ErrorResponse {
    fn from(error: serde_json::Error) -> Self {
        Self(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("`Serde::to_json` returned invalid JSON for a row: {error}"),
        )
    }
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        let Self(status, text) = self;
        let body = json::text(&serde_json::json!({ "error": text })).unwrap_or_default();
        let mut response = (status, json_text(body + "\n")).into_response();
        if status == StatusCode::SERVICE_UNAVAILABLE {
            response
                .headers_mut()
                .insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

/// Converts the plain text with which axum rejects a path, a parameter or a body into an [`ErrorResponse`].
pub(super) async fn rejection_as_json(response: Response) -> Response {
    let content_type = response.headers().get(header::CONTENT_TYPE);
    let is_text = content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/plain"));
    let status = response.status();
    if !status.is_client_error() || !is_text {
        return response;
    }
    let text = axum::body::to_bytes(response.into_body(), usize::MAX)
        .await
        .unwrap_or_default();
    ErrorResponse(status, String::from_utf8_lossy(&text).into_owned()).into_response()
}

/// Adds the staleness header to a response from a standby replica.
pub(super) fn with_freshness(freshness: Freshness, response: impl IntoResponse) -> Response {
    (
        rpc::staleness_header(freshness).map(|behind| [(rpc::STALENESS_HEADER, behind)]),
        response,
    )
        .into_response()
}

pub(super) fn json_text(text: String) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], text)
}
