//! The HTTP protocol for looking up one key on another instance.
//!
//! The request is `POST /instance/rows/STORE?partition=3&ask=latest`, with the key as its body. The response is a list
//! of rows. Each row is `from_ms` (8 bytes), `to_ms` (8), the value's length (4) and the value. The numbers are
//! big-endian, and a `to_ms` of `i64::MAX` means no end.
use std::{
    sync::OnceLock,
    time::{Duration, Instant},
};

use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header,
};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{
    lookup::{FoundRow, KeyQuery},
    result::{Found, Freshness},
};
use crate::{
    dsl::{prelude::BoxError, store::QueryKey, window::Window},
    error::{Error, ErrorKind, Result},
    hosting::owners::Address,
};

/// The header with the staleness of a standby replica, in milliseconds or `unknown`.
pub(crate) const STALENESS_HEADER: &str = "millstream-copy-behind-ms";
/// The request path, which is followed by the store name.
pub(crate) const PATH: &str = "/instance/rows/";
/// The size limit of a response, which is ample for one key and protects against a misbehaving peer.
pub(super) const MAX_RESPONSE_BYTES: usize = 256 << 20;
const UNKNOWN: &str = "unknown";
const NO_END: i64 = i64::MAX;
/// The connect timeout is short, because the tasks of an unreachable host will move elsewhere.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The destination and the options of a request.
pub(crate) struct Call<'a> {
    pub(crate) address: &'a Address,
    pub(crate) store: &'a str,
    pub(crate) allows_standbys: bool,
    pub(crate) max_staleness: Option<Duration>,
    pub(crate) token: Option<&'a str>,
}

type Http = Client<HttpConnector, Full<Bytes>>;

fn client() -> &'static Http {
    static CLIENT: OnceLock<Http> = OnceLock::new();
    CLIENT.get_or_init(|| {
        let mut connector = HttpConnector::new();
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector.set_nodelay(true);
        Client::builder(TokioExecutor::new()).build(connector)
    })
}

/// Sends a request to a path of another instance.
pub(crate) async fn send(
    method: Method,
    ((host, port), path): (&Address, &str),
    token: Option<&str>,
    body: Bytes,
) -> std::result::Result<Response<Incoming>, BoxError> {
    let uri = format!("http://{}{path}", authority(host, *port));
    let mut request = Request::builder().method(method).uri(uri);
    if let Some(token) = token {
        // As text, the value would have to be ASCII.
        request = request.header(header::AUTHORIZATION, format!("Bearer {token}").into_bytes());
    }
    let request = request.body(Full::new(body))?;
    Ok(client().request(request).await?)
}

/// Looks a key up on another instance. Fails with `Retry` if a different instance or a later attempt may succeed.
pub(crate) async fn lookup(
    call: &Call<'_>,
    partition: i32,
    key: &QueryKey,
    query: KeyQuery,
    limit: Duration,
) -> Result<Found> {
    let parameters = format!("partition={partition}&{}", query_string(query, key.window));
    post(call, &parameters, key.bytes.clone(), limit).await
}

pub(super) async fn post(call: &Call<'_>, parameters: &str, body: Vec<u8>, limit: Duration) -> Result<Found> {
    let (host, port) = call.address;
    let unavailable = |what: String| Error::new(ErrorKind::Retry, format!("the instance at {host}:{port} {what}"));
    let exchange = async {
        let path = path(call, parameters);
        let response = send(Method::POST, (call.address, &path), call.token, body.into()).await;
        let response = response.map_err(|error| {
            let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
            unavailable(format!("does not respond ({error}{cause})"))
        })?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|error| unavailable(format!("sent an incomplete response: {error}")))?;
        Ok((head, body.to_bytes()))
    };
    let sent = Instant::now();
    let outcome = tokio::time::timeout(limit, exchange).await;
    let (head, body) = outcome.unwrap_or_else(|_| Err(unavailable(format!("has not responded within {limit:.1?}"))))?;
    let text = || cause(&body);
    match head.status {
        StatusCode::OK => {
            let rows = decode(&body).ok_or_else(|| unavailable("sent a malformed response".into()))?;
            let behind = head.headers.get(STALENESS_HEADER).and_then(|value| value.to_str().ok());
            let freshness = behind.map_or(Freshness::Current, |behind| {
                Freshness::Copy(behind.parse().ok().map(|ms| Duration::from_millis(ms) + sent.elapsed()))
            });
            Ok((rows, freshness))
        }
        StatusCode::MISDIRECTED_REQUEST | StatusCode::SERVICE_UNAVAILABLE => {
            Err(unavailable(format!("says: {}", text())))
        }
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(Error::new(
            ErrorKind::Configuration,
            format!(
                "the instance at {host}:{port} rejected the query as unauthorized: {}",
                text()
            ),
        )
        .advised("give all instances the same http_token, and do not call hide_state() on their HTTP services")),
        // An unrelated server at that address can return these statuses too. The JSON body identifies Millstream.
        StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST if body.starts_with(b"{\"error\":") => {
            let kind = match head.status {
                StatusCode::NOT_FOUND => ErrorKind::Topology,
                _ => ErrorKind::Processing,
            };
            let what = format!("the instance at {host}:{port} rejected the query: {}", text());
            Err(Error::new(kind, what).advised("use a query that this store supports"))
        }
        status => Err(Error::new(
            ErrorKind::State,
            format!(
                "the instance at {host}:{port} cannot serve the query ({status}): {}",
                text()
            ),
        )
        .advised("check the log of that instance")),
    }
}

/// Returns the message of an error response, without the advice that follows "what to do".
fn cause(body: &[u8]) -> String {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    match json.get("error").and_then(|error| error.as_str()) {
        Some(text) => text.split("; what to do: ").next().unwrap_or(text).to_owned(),
        None => String::from_utf8_lossy(body).trim().chars().take(200).collect(),
    }
}

fn path(call: &Call<'_>, parameters: &str) -> String {
    let mut path = format!(
        "{PATH}{}?{parameters}&copies={}",
        escaped(call.store),
        call.allows_standbys
    );
    if let Some(bound) = call.max_staleness {
        path += &format!("&max_staleness_ms={}", bound.as_millis().min(u64::MAX.into()));
    }
    path
}

/// Formats an advertised address as it appears in a URL.
pub(crate) fn authority(host: &str, port: u16) -> String {
    match host.contains(':') && !host.starts_with('[') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

/// Percent-encodes a store name for use in a path.
fn escaped(name: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(name, RESERVED).to_string()
}

pub(super) fn query_string(query: KeyQuery, window: Option<Window>) -> String {
    let (ask, from, to) = match (query, window) {
        (KeyQuery::Latest, None) => return "ask=latest".into(),
        (KeyQuery::Latest, Some(window)) => ("window", window.start, window.end),
        (KeyQuery::AsOf(time), _) => ("as-of", time, time),
        (KeyQuery::History(from, to), _) => ("history", from, to),
        (KeyQuery::Windows(from, to), _) => ("windows", from, to),
        (KeyQuery::Preview { time, or_new }, _) => (if or_new { "preview-new" } else { "preview" }, time, time),
    };
    format!("ask={ask}&from={from}&to={to}")
}

/// Parses the parameters of a request into the query and the window of its key.
pub(crate) fn read(ask: &str, from: i64, to: i64) -> Option<(KeyQuery, Option<Window>)> {
    Some(match ask {
        "latest" => (KeyQuery::Latest, None),
        "window" => (KeyQuery::Latest, Some(Window { start: from, end: to })),
        "as-of" => (KeyQuery::AsOf(from), None),
        "history" => (KeyQuery::History(from, to), None),
        "windows" => (KeyQuery::Windows(from, to), None),
        "preview" | "preview-new" => {
            let or_new = ask == "preview-new";
            (KeyQuery::Preview { time: from, or_new }, None)
        }
        _ => return None,
    })
}

pub(crate) fn staleness_header(freshness: Freshness) -> Option<String> {
    match freshness {
        Freshness::Current => None,
        Freshness::Copy(None) => Some(UNKNOWN.into()),
        Freshness::Copy(Some(behind)) => Some(behind.as_millis().to_string()),
    }
}

pub(crate) fn encode(rows: &[FoundRow]) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for row in rows {
        let length = u32::try_from(row.value.len()).map_err(|_| {
            Error::new(ErrorKind::State, "a row is too long to be sent to another instance")
                .advised("query it on the instance that hosts it")
        })?;
        bytes.extend_from_slice(&row.from_ms.to_be_bytes());
        bytes.extend_from_slice(&row.to_ms.unwrap_or(NO_END).to_be_bytes());
        bytes.extend_from_slice(&length.to_be_bytes());
        bytes.extend_from_slice(&row.value);
    }
    Ok(bytes)
}

/// Decodes the rows of a response, or returns `None` if it is malformed.
pub(super) fn decode(mut bytes: &[u8]) -> Option<Vec<FoundRow>> {
    let mut rows = Vec::new();
    while !bytes.is_empty() {
        let (from, rest) = bytes.split_first_chunk::<8>()?;
        let (to, rest) = rest.split_first_chunk::<8>()?;
        let (length, rest) = rest.split_first_chunk::<4>()?;
        let (value, rest) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        let to = i64::from_be_bytes(*to);
        rows.push(FoundRow {
            from_ms: i64::from_be_bytes(*from),
            to_ms: (to != NO_END).then_some(to),
            value: value.to_vec(),
        });
        bytes = rest;
    }
    Some(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_round_trip_and_truncated_rows_are_rejected() {
        let row = |from_ms, to_ms, value: &[u8]| FoundRow {
            from_ms,
            to_ms,
            value: value.to_vec(),
        };
        let rows = vec![row(-1, None, b""), row(7, Some(9), b"value")];
        let bytes = encode(&rows).unwrap();
        assert_eq!(decode(&bytes), Some(rows));
        assert!(
            (1..bytes.len())
                // The first 20 bytes are the complete first row.
                .filter(|n| *n != 20)
                .all(|n| decode(&bytes[..n]).is_none())
        );
        assert_eq!(decode(&[0xff; 20]), None, "a length beyond the end");
    }

    #[test]
    fn queries_round_trip() {
        let window = Window { start: 5, end: 9 };
        for (query, window) in [
            (KeyQuery::Latest, None),
            (KeyQuery::Latest, Some(window)),
            (KeyQuery::AsOf(-3), None),
            (KeyQuery::History(1, 2), None),
            (KeyQuery::Windows(0, i64::MAX), None),
        ] {
            let query_string = query_string(query, window);
            let part = |name: &str| {
                query_string
                    .split('&')
                    .find_map(|part| part.strip_prefix(name))
                    .map(str::to_owned)
            };
            let number = |name: &str| part(name).map_or(0, |text| text.parse().unwrap());
            assert_eq!(
                read(&part("ask=").unwrap(), number("from="), number("to=")),
                Some((query, window))
            );
        }
        assert_eq!(escaped("my store/ü"), "my%20store%2F%C3%BC");
    }
}
