//! Checks an adapter against the contract of [`Source`](crate::connect::Source) or [`Sink`](crate::connect::Sink).

mod sink;
mod source;

use std::{fmt::Display, time::Duration};

pub use sink::check_sink;
pub use source::{check_source, check_unordered_source};

use crate::connect::ConnectError;

type CheckResult<T = ()> = Result<T, ConnectError>;

/// How long a call may take, and how long the system may take to deliver the next message.
const TIMEOUT: Duration = Duration::from_secs(10);

fn violation(rule: &str, observed: impl Display) -> ConnectError {
    ConnectError::fatal(format!("the adapter breaks the rule `{rule}`: {observed}"))
}

fn require(holds: bool, rule: &str, observed: impl Display) -> CheckResult {
    if holds { Ok(()) } else { Err(violation(rule, observed)) }
}

/// Returns the adapter's result, or fails if there is none in time.
async fn with_timeout<T>(method: &str, call: impl Future<Output = T>) -> CheckResult<T> {
    let result = tokio::time::timeout(TIMEOUT, call).await;
    result.map_err(|_| violation("waiting", format!("`{method}` did not return within {TIMEOUT:?}")))
}

/// Awaits a call of the adapter, and reports a violation if it fails or times out.
async fn call<T>(method: &str, call: impl Future<Output = CheckResult<T>>) -> CheckResult<T> {
    with_timeout(method, call)
        .await?
        .map_err(|error| failed(method, &error))
}

fn failed(method: &str, error: &ConnectError) -> ConnectError {
    violation("success", format!("`{method}` failed as {:?}: {error}", error.kind()))
}

fn check_description(description: &str) -> CheckResult {
    require(!description.is_empty(), "description", "it is empty")?;
    let mut authorities = description
        .split("://")
        .skip(1)
        .filter_map(|rest| rest.split(['/', ' ']).next());
    let has_password = authorities.any(|part| part.rsplit_once('@').is_some_and(|(user, _)| user.contains(':')));
    require(!has_password, "description", "it contains a URL with a password")
}
