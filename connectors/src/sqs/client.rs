//! Signs and sends the requests for one queue. They block, so each runs on tokio's blocking threads.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use millstream::connect::ConnectError;
use reqsign_aws_v4::{Credential, DefaultCredentialProvider, RequestSigner, StaticCredentialProvider};
use reqsign_core::Signer;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::runtime::Handle;
use ureq::Agent;
use ureq::http::Request;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use super::CONCURRENCY;
use super::message::sha256_hex;
use crate::endpoint::Endpoint;
use crate::tls::is_tls_failure;

const TIMEOUT: Duration = Duration::from_secs(20);
/// The response size limit: ten messages of 1 MiB, in which JSON may escape every character.
const MAX_RESPONSE_BYTES: u64 = 64 << 20;
/// The backoffs between retries of a throttled request. If the write failed instead, the runtime would open a new
/// writer, whose requests add to the load.
const BACKOFFS_MS: [u64; 7] = [25, 50, 100, 200, 400, 800, 1600];

/// A client for one queue. It is cheap to clone.
#[derive(Clone)]
pub(super) struct Client(Arc<Inner>);

struct Inner {
    agent: Agent,
    signer: Signer<Credential>,
    origin: String,
    queue_url: String,
}

/// The response to a batch request, which can succeed in part.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BatchResponse {
    #[serde(default)]
    successful: Vec<SuccessfulEntry>,
    #[serde(default)]
    failed: Vec<FailedEntry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SuccessfulEntry {
    id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct FailedEntry {
    code: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Attributes {
    attributes: HashMap<String, String>,
}

impl Attributes {
    pub(super) fn has(&self, name: &str) -> bool {
        self.attributes.contains_key(name)
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.attributes.get(name)?.parse().ok()
    }
}

impl Client {
    pub(super) fn new(endpoint: &Endpoint) -> Result<Self, ConnectError> {
        if endpoint.path.split_once('/').is_none_or(|(_, name)| name.is_empty()) {
            return Err(ConnectError::fatal(format!(
                "{endpoint} is not the URL of an SQS queue, which ends in /ACCOUNT/NAME"
            )));
        }
        let mut origin = match endpoint.host.contains(':') {
            true => format!("{}://[{}]", endpoint.scheme, endpoint.host),
            false => format!("{}://{}", endpoint.scheme, endpoint.host),
        };
        // The signature covers the `Host` header, which has no default port.
        if !matches!((endpoint.scheme, endpoint.port), ("https", 443) | ("http", 80)) {
            origin = format!("{origin}:{}", endpoint.port);
        }
        Ok(Self(Arc::new(Inner {
            agent: agent(endpoint)?,
            signer: signer(endpoint)?,
            queue_url: format!("{origin}/{}", endpoint.path),
            origin,
        })))
    }

    pub(super) fn is_fifo(&self) -> bool {
        self.queue_name().ends_with(".fifo")
    }

    pub(super) fn queue_name(&self) -> &str {
        self.0.queue_url.rsplit('/').next().unwrap_or_default()
    }

    /// Missing credentials are fatal only at start-up. Later, their provider is probably just unreachable.
    pub(super) async fn require_credentials(&self) -> Result<(), ConnectError> {
        let found = self.run_blocking(|inner, runtime| {
            let credential = runtime.block_on(inner.signer.credential_for(None));
            credential.map(drop).map_err(|_| ConnectError::fatal(NO_CREDENTIALS))
        });
        found.await
    }

    pub(super) async fn attributes(&self) -> Result<Attributes, ConnectError> {
        self.call("GetQueueAttributes", json!({"AttributeNames": ["All"]}))
            .await
    }

    /// Sends a batch request. An entry may fail only with one of the `ignored_codes`. `on_success` gets the ID of each
    /// entry that has succeeded.
    pub(super) async fn batch(
        &self,
        action: &'static str,
        entries: &[impl Serialize + Sync],
        ignored_codes: &[&str],
        on_success: impl Fn(&str) + Send,
    ) -> Result<(), ConnectError> {
        #[derive(Serialize)]
        #[serde(rename_all = "PascalCase")]
        struct Entries<'a, T> {
            entries: &'a [T],
        }
        let response: BatchResponse = self.call(action, Entries { entries }).await?;
        response.successful.iter().for_each(|entry| on_success(&entry.id));
        let mut codes = response.failed.iter().map(|entry| short_error_code(&entry.code));
        if let Some(code) = codes.find(|code| !ignored_codes.contains(code)) {
            return Err(self.error(action, code));
        }
        match response.successful.len() + response.failed.len() == entries.len() {
            true => Ok(()),
            false => Err(self.error(action, "an incomplete response")),
        }
    }

    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        action: &'static str,
        parameters: impl Serialize + Send,
    ) -> Result<T, ConnectError> {
        #[derive(Serialize)]
        #[serde(rename_all = "PascalCase")]
        struct Body<'a, P> {
            queue_url: &'a str,
            #[serde(flatten)]
            parameters: P,
        }
        let queue_url = &self.0.queue_url;
        let body = serde_json::to_vec(&Body { queue_url, parameters });
        let body: Arc<[u8]> = body.map_err(|_| self.error(action, "an invalid request"))?.into();
        let mut backoffs = BACKOFFS_MS.into_iter();
        loop {
            let body = body.clone();
            let sent = self.run_blocking(move |inner, runtime| inner.send(runtime, action, &body));
            let (status, response) = sent.await?;
            if status == 200 {
                // The parser's error can quote a message.
                return serde_json::from_slice(&response).map_err(|_| self.error(action, "an invalid response"));
            }
            // Only the code is reported, because the text can quote a message or the session token.
            let details: serde_json::Value = serde_json::from_slice(&response).unwrap_or_default();
            let code = details["__type"].as_str().map(short_error_code);
            let code = code.map_or_else(|| format!("HTTP {status}"), str::to_owned);
            let is_transient = status >= 500 || status == 429 || code.contains("Throttl");
            match backoffs.next().filter(|_| is_transient) {
                Some(backoff) => tokio::time::sleep(Duration::from_millis(backoff)).await,
                None => return Err(self.error(action, &code)),
            }
        }
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Inner, &Handle) -> Result<T, ConnectError> + Send + 'static,
    ) -> Result<T, ConnectError> {
        let (inner, runtime) = (self.0.clone(), Handle::current());
        let result = tokio::task::spawn_blocking(move || work(&inner, &runtime)).await;
        result.map_err(|_| ConnectError::unavailable("a request to SQS was aborted"))?
    }

    fn error(&self, action: &str, code: &str) -> ConnectError {
        let failure = format!("{action} on {} failed with {code}", self.0.queue_url);
        let fatal = |advice: &str| ConnectError::fatal(format!("{failure}; {advice}"));
        match code.trim_end_matches("Exception") {
            "QueueDoesNotExist" | "NonExistentQueue" | "InvalidAddress" | "HTTP 404" => {
                fatal("create the queue, or correct the URL and its region")
            }
            "AccessDenied" | "HTTP 403" => fatal(&format!("allow `sqs:{}`", action.trim_end_matches("Batch"))),
            "InvalidClientTokenId"
            | "UnrecognizedClient"
            | "SignatureDoesNotMatch"
            | "InvalidSignature"
            | "IncompleteSignature"
            | "InvalidSecurity"
            | "MissingAuthenticationToken" => fatal("check the credentials, the region and the clock"),
            code if code.starts_with("Kms") && code != "KmsThrottled" => fatal("check the KMS key of the queue"),
            "InvalidMessageContents"
            | "InvalidParameterValue"
            | "InvalidAttributeValue"
            | "InvalidAttributeName"
            | "BatchRequestTooLong"
            | "MissingParameter" => match action {
                "SendMessageBatch" => ConnectError::rejected(failure),
                "DeleteMessageBatch" => ConnectError::unavailable(failure),
                _ => fatal("the server does not accept the request"),
            },
            _ => ConnectError::unavailable(failure),
        }
    }
}

const NO_CREDENTIALS: &str = "found no AWS credentials; check the AWS_* variables, the profile or the attached role";

impl Inner {
    fn send(&self, runtime: &Handle, action: &str, body: &[u8]) -> Result<(u16, Vec<u8>), ConnectError> {
        let request = Request::post(format!("{}/", self.origin))
            .header("content-type", "application/x-amz-json-1.0")
            .header("x-amz-target", format!("AmazonSQS.{action}"))
            // Without this header, the signer leaves the body unsigned, which only S3 accepts.
            .header("x-amz-content-sha256", sha256_hex(body))
            .body(());
        let request = request.map_err(|_| ConnectError::fatal(format!("{} is not a valid URL", self.origin)))?;
        let (mut head, ()) = request.into_parts();
        let signed = runtime.block_on(self.signer.sign(&mut head, None));
        signed.map_err(|_| ConnectError::unavailable(NO_CREDENTIALS))?;
        let failed = |error: ureq::Error| {
            let failure = format!("{action} on {} failed: {error}", self.queue_url);
            match &error {
                ureq::Error::Io(cause) if is_tls_failure(cause) => {}
                ureq::Error::Rustls(_) | ureq::Error::Tls(_) => {}
                _ => return ConnectError::unavailable(failure),
            }
            ConnectError::fatal(format!(
                "{failure}; check the host name and the URL's parameter `ca_file`"
            ))
        };
        let response = self.agent.run(Request::from_parts(head, body)).map_err(failed)?;
        let (head, body) = response.into_parts();
        let body = body.into_with_config().limit(MAX_RESPONSE_BYTES).read_to_vec();
        Ok((head.status.as_u16(), body.map_err(failed)?))
    }
}

/// Removes the prefix of `com.amazonaws.sqs#QueueDoesNotExist` or `AWS.SimpleQueueService.NonExistentQueue`.
fn short_error_code(code: &str) -> &str {
    code.rsplit(['#', '.']).next().unwrap_or(code)
}

fn agent(endpoint: &Endpoint) -> Result<Agent, ConnectError> {
    let mut config = Agent::config_builder()
        .http_status_as_error(false)
        // Credentials go only to the configured address.
        .max_redirects(0)
        .timeout_global(Some(TIMEOUT))
        .max_idle_connections(2 * CONCURRENCY)
        .max_idle_connections_per_host(2 * CONCURRENCY)
        .user_agent("millstream");
    let is_loopback = endpoint.host == "localhost" || endpoint.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    if endpoint.tls.is_none() || is_loopback {
        // Use no proxy. Without TLS, a proxy could read the session token. Nor can a proxy reach a loopback address.
        config = config.proxy(None);
    }
    if let Some(files) = &endpoint.tls {
        if files.certificate.is_some() || files.key.is_some() {
            return Err(ConnectError::fatal(
                "SQS takes no client certificate; remove `cert_file` and `key_file` from the URL",
            ));
        }
        let trusted = files.ca_certificates()?;
        let trusted = trusted.iter().map(|der| Certificate::from_der(der).to_owned());
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(files.client_config()?.crypto_provider().clone())
            .root_certs(RootCerts::Specific(Arc::new(trusted.collect())));
        config = config.tls_config(tls.build());
    }
    Ok(config.build().into())
}

fn signer(endpoint: &Endpoint) -> Result<Signer<Credential>, ConnectError> {
    let context = millstream::internal::aws_context().map_err(ConnectError::fatal)?;
    let region = endpoint.parameter("region").or(region_of(&endpoint.host));
    let region = (region.map(str::to_owned))
        .or_else(|| context.env_var("AWS_REGION"))
        .or_else(|| context.env_var("AWS_DEFAULT_REGION"))
        .filter(|region| !region.is_empty() && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'))
        .ok_or_else(|| ConnectError::fatal(format!("{endpoint} needs the parameter `region`, or AWS_REGION")))?;
    let requests = RequestSigner::new("sqs", &region);
    match (&endpoint.user, &endpoint.password, endpoint.parameter("session_token")) {
        (None, None, None) => Ok(Signer::new(context, DefaultCredentialProvider::new(), requests)),
        (Some(id), Some(secret), token) => {
            let mut credentials = StaticCredentialProvider::new(id, secret);
            if let Some(token) = token {
                credentials = credentials.with_session_token(token);
            }
            Ok(Signer::new(context, credentials, requests))
        }
        _ => Err(ConnectError::fatal(format!(
            "the URL of {endpoint} must have both the access key ID and the secret key, or no credentials"
        ))),
    }
}

fn region_of(host: &str) -> Option<&str> {
    let name = host.trim_end_matches(".cn");
    let name = name.strip_suffix(".amazonaws.com").or(name.strip_suffix(".api.aws"))?;
    let mut labels = name
        .split('.')
        .skip_while(|label| !matches!(*label, "sqs" | "sqs-fips"));
    labels.nth(1).or(name.strip_suffix(".queue"))
}

#[cfg(test)]
mod tests {
    use super::region_of;

    #[test]
    fn the_region_is_read_from_each_form_of_host_name() {
        for host in [
            "sqs.eu-west-1.amazonaws.com",
            "sqs.eu-west-1.amazonaws.com.cn",
            "sqs-fips.eu-west-1.amazonaws.com",
            "sqs.eu-west-1.api.aws",
            "vpce-1a2b.sqs.eu-west-1.vpce.amazonaws.com",
            "eu-west-1.queue.amazonaws.com",
        ] {
            assert_eq!(region_of(host), Some("eu-west-1"), "{host}");
        }
        assert_eq!(region_of("sqs.internal.example"), None);
    }
}
