//! Tests SQS behaviour that ElasticMQ lacks against a scripted local server: signatures, throttling and partial
//! failures.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, mpsc};

use hmac::{Hmac, KeyInit, Mac};
use millstream::connect::ConnectErrorKind::{Fatal, Rejected, Unavailable};
use millstream::connect::Sink;
use millstream_connectors::Sqs;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use sha2::{Digest, Sha256};

use crate::application::log_clients_at;
use crate::support::{Certificates, assert_fails, rerun_in_child};
use crate::system::{CHILD_URL, bytes, ca_param, record, write};

const ATTRIBUTES: (u16, &str) = (200, r#"{"Attributes": {"MaximumMessageSize": "1024"}}"#);
const SENT: (u16, &str) = (200, r#"{"Successful": [{"Id": "0"}]}"#);

struct Request {
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

struct MockSqs {
    certificates: Certificates,
    port: u16,
    requests: mpsc::Receiver<Request>,
}

impl MockSqs {
    /// Sends each response on a connection of its own.
    fn serve(responses: Vec<(u16, &'static str)>) -> Self {
        let (certificates, listener) = (Certificates::create(), TcpListener::bind("127.0.0.1:0").unwrap());
        let key = PrivateKeyDer::from_pem_file(certificates.path("server.key")).unwrap();
        let chain = vec![CertificateDer::from_pem_file(certificates.path("server.crt")).unwrap()];
        let config = ServerConfig::builder_with_provider(millstream::internal::crypto_provider().unwrap());
        let config = config
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let config = Arc::new(config.with_single_cert(chain, key).unwrap());
        let (port, (sender, requests)) = (listener.local_addr().unwrap().port(), mpsc::channel());
        std::thread::spawn(move || {
            for ((status, body), stream) in responses.into_iter().zip(listener.incoming()) {
                let mut stream = StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream.unwrap());
                let Some(request) = read_request(&mut stream) else {
                    continue;
                };
                let _ = sender.send(request);
                let head = format!(
                    "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}",
                    body.len()
                );
                write!(stream, "{head}\r\n\r\n{body}").unwrap();
            }
        });
        Self {
            certificates,
            port,
            requests,
        }
    }

    fn url(&self, credentials: &str) -> String {
        format!(
            "https://{credentials}127.0.0.1:{}/1/q?{}",
            self.port,
            ca_param(&self.certificates, "ca.crt")
        )
    }

    fn queue(&self) -> Sqs {
        Sqs::queue(self.url("dummy:s3cret@") + "&region=eu-west-1&session_token=s3cret-token")
    }
}

fn read_request(stream: &mut StreamOwned<ServerConnection, TcpStream>) -> Option<Request> {
    let mut reader = BufReader::new(stream);
    let lines = (&mut reader)
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty());
    let pair = |line: String| {
        line.split_once(": ")
            .map(|(name, value)| (name.to_lowercase(), value.into()))
    };
    let headers: BTreeMap<String, String> = lines.filter_map(pair).collect();
    let mut body = vec![0; headers.get("content-length")?.parse().ok()?];
    reader.read_exact(&mut body).ok()?;
    Some(Request { headers, body })
}

/// Verifies Signature Version 4 as its specification describes, without the adapter's library.
fn assert_signed(request: &Request) {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let sign = |key: Vec<u8>, text: &str| {
        let mac = Hmac::<Sha256>::new_from_slice(&key).unwrap().chain_update(text);
        mac.finalize().into_bytes().to_vec()
    };
    let (time, found) = (&request.headers["x-amz-date"], &request.headers["authorization"]);
    let names = "content-type;host;x-amz-content-sha256;x-amz-date;x-amz-security-token;x-amz-target";
    let headers: String = names
        .split(';')
        .map(|name| format!("{name}:{}\n", request.headers[name]))
        .collect();
    let canonical = format!("POST\n/\n\n{headers}\n{names}\n{}", hex(&Sha256::digest(&request.body)));
    let scope = format!("{}/eu-west-1/sqs/aws4_request", &time[..8]);
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hex(&Sha256::digest(canonical)));
    let signature = hex(&sign(scope.split('/').fold(b"AWS4s3cret".to_vec(), sign), &text));
    let expected = format!("AWS4-HMAC-SHA256 Credential=dummy/{scope}, SignedHeaders={names}, Signature={signature}");
    assert_eq!(*found, expected);
    assert_eq!(request.headers["x-amz-security-token"], "s3cret-token");
}

#[tokio::test]
async fn requests_are_signed_and_retried_while_throttled() {
    let throttled = (400, r#"{"__type": "com.amazonaws.sqs#RequestThrottled"}"#);
    let script = MockSqs::serve(vec![ATTRIBUTES, throttled, (503, ""), SENT]);
    write(&script.queue(), &[record(0, None, bytes("a"))]).await.unwrap();
    assert_eq!(script.requests.try_iter().inspect(assert_signed).count(), 4);
}

#[tokio::test]
async fn credentials_and_region_come_from_the_environment() {
    if let Ok(url) = std::env::var(CHILD_URL) {
        return Sqs::queue(url).check().await.unwrap();
    }
    let script = MockSqs::serve(vec![ATTRIBUTES]);
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args([
        "--exact",
        "sqs_protocol::credentials_and_region_come_from_the_environment",
    ]);
    // No variable names another source of credentials, so the chain cannot reach any address.
    child.env_clear().env(CHILD_URL, script.url("")).envs([
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
        ("AWS_ACCESS_KEY_ID", "dummy"),
        ("AWS_SECRET_ACCESS_KEY", "s3cret"),
        ("AWS_SESSION_TOKEN", "s3cret-token"),
        ("AWS_REGION", "eu-west-1"),
    ]);
    child.envs(std::env::var_os("LD_LIBRARY_PATH").map(|path| ("LD_LIBRARY_PATH", path)));
    let output = child.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_signed(&script.requests.try_recv().unwrap());
}

#[tokio::test]
async fn an_untrusted_certificate_is_fatal() {
    let script = MockSqs::serve(vec![ATTRIBUTES]);
    let url = script.url("dummy:s3cret@").replace("ca.crt", "other.crt");
    assert_fails(Sqs::queue(url + "&region=a").check().await, Fatal, "ca_file");
    assert!(script.requests.try_recv().is_err());
}

#[tokio::test]
async fn errors_are_classified_without_quoting_the_server() {
    for (response, kind, text) in [
        (
            (403, r#"{"__type": "a#InvalidSignatureException", "message": "s3cret"}"#),
            Fatal,
            "credentials",
        ),
        (
            (403, r#"{"__type": "a#AccessDeniedException"}"#),
            Fatal,
            "`sqs:SendMessage`",
        ),
        (
            (403, r#"{"__type": "a#ExpiredTokenException"}"#),
            Unavailable,
            "ExpiredToken",
        ),
        (
            (200, r#"{"Failed": [{"Code": "InternalError"}]}"#),
            Unavailable,
            "InternalError",
        ),
        (
            (
                200,
                r#"{"Failed": [{"Code": "InvalidMessageContents", "Message": "s3cret"}]}"#,
            ),
            Rejected,
            "Contents",
        ),
        ((200, "{}"), Unavailable, "incomplete"),
        ((200, r#"{"Failed": "s3cret"}"#), Unavailable, "invalid response"),
    ] {
        let script = MockSqs::serve(vec![ATTRIBUTES, response]);
        assert_fails(write(&script.queue(), &[record(0, None, bytes("a"))]).await, kind, text);
    }
}

#[tokio::test]
async fn the_size_limit_of_the_queue_applies() {
    let (script, large) = (
        MockSqs::serve(vec![ATTRIBUTES]),
        record(0, None, Some(vec![b'a'; 1000])),
    );
    assert_fails(write(&script.queue(), &[large]).await, Rejected, "limit of 1024");
}

#[tokio::test]
async fn start_up_fails_if_the_client_would_log_the_session_token() {
    if rerun_in_child(&[]) {
        log_clients_at(log::LevelFilter::Trace);
        let script = MockSqs::serve(vec![ATTRIBUTES]);
        assert_fails(script.queue().check().await, Fatal, "`ureq_proto::util=debug`");
        assert!(script.requests.try_recv().is_err());
    }
}

#[tokio::test]
async fn a_failed_entry_leaves_the_others_written() {
    let response = r#"{"Successful": [{"Id": "4"}, {"Id": "6"}], "Failed": [{"Id": "5", "Code": "InternalError"}]}"#;
    let script = MockSqs::serve(vec![ATTRIBUTES, (200, response)]);
    let mut writer = script.queue().open(&Default::default()).await.unwrap();
    let records = [4, 5, 6].map(|offset| record(offset, None, bytes("a")));
    assert_fails(writer.write(&records).await, Unavailable, "InternalError");
    assert_eq!(writer.partly_written(), [4, 6]);
}
