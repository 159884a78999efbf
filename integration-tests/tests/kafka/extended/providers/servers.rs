//! Loopback stand-ins for a provider: a token endpoint, and a gateway in front of the broker.
use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    process::{Command, Stdio},
    sync::{Arc, Mutex},
    thread,
    time::UNIX_EPOCH,
};

use base64::prelude::*;
use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::{
    messages::{ApiKey, RequestHeader, ResponseHeader, SaslAuthenticateRequest, SaslAuthenticateResponse},
    protocol::{Decodable, Encodable},
};
use rustls::{
    ServerConfig, ServerConnection, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use serde_json::json;

use super::broker::file;
use crate::classic_groups::narrowed::{frame, restrict_versions, write};

/// `(API key, highest version)` for each API of Azure Event Hubs. Users reported keys 0 to 13 in 2024, and the others
/// earlier. The versions of SyncGroup (14), ApiVersions (18), SaslHandshake (17) and InitProducerId (22) are assumed.
#[rustfmt::skip]
const EVENT_HUBS: [(i16, i16); 20] = [
    (0, 7), (1, 6), (2, 8), (3, 5), (8, 8), (9, 8), (10, 4), (11, 9), (12, 4), (13, 5), (14, 5), (15, 1), (17, 1),
    (18, 3), (19, 2), (20, 2), (22, 1), (32, 2), (36, 1), (42, 0),
];
const EVENT_HUBS_REQUEST_BYTES: usize = 1_046_528;

fn openssl(arguments: &[&str], input: &str) -> Vec<u8> {
    let mut command = Command::new("openssl");
    let mut child = command
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap().stdout
}

/// The key set with which the broker verifies [`jwt`].
pub(super) fn jwks() -> String {
    let text = String::from_utf8(openssl(&["rsa", "-noout", "-modulus", "-in", &file("client.key")], "")).unwrap();
    let hex = text.trim().strip_prefix("Modulus=").unwrap();
    let modulus: Vec<u8> = (0..hex.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
        .collect();
    json!({"keys": [{"kty": "RSA", "kid": "1", "e": "AQAB", "n": BASE64_URL_SAFE_NO_PAD.encode(modulus)}]}).to_string()
}

pub(super) fn jwt(audience: &str, seconds: u64) -> String {
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let claims = json!({"sub": "shop", "iss": "test", "aud": audience, "iat": now, "exp": now + seconds});
    let parts = [json!({"alg": "RS256", "kid": "1"}), claims];
    let signed = parts
        .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = openssl(&["dgst", "-sha256", "-sign", &file("client.key")], &signed);
    format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
}

/// Serves each connection on its own thread, and returns the port.
pub(super) fn listen(serve: impl Fn(TcpStream) -> io::Result<()> + Clone + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = serve.clone();
            thread::spawn(move || stream.set_nodelay(true).and_then(|()| serve(stream)));
        }
    });
    port
}

pub(super) fn tls(stream: TcpStream) -> impl Read + Write {
    let chain = vec![CertificateDer::from_pem_file(file("broker.pem")).unwrap()];
    let config = ServerConfig::builder_with_provider(Arc::new(rustls_graviola::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, PrivateKeyDer::from_pem_file(file("broker.key")).unwrap());
    StreamOwned::new(ServerConnection::new(Arc::new(config.unwrap())).unwrap(), stream)
}

/// Issues an OAuth token to the client `shop`. With the scope `short`, the token expires after five seconds.
pub(super) fn token_endpoint(stream: impl Read + Write) -> io::Result<()> {
    let (mut stream, mut head, mut form) = (BufReader::new(stream), String::new(), String::new());
    while stream.read_line(&mut head)? > 2 {}
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.by_ref().take(length.unwrap_or(0)).read_to_string(&mut form)?;
    let seconds = if form.contains("scope=short") { 5 } else { 3_600 };
    let is_known = head.contains(&BASE64_STANDARD.encode("shop:made-up"));
    let (status, body) = match is_known && form.contains("grant_type=client_credentials") {
        true => (
            200,
            json!({"access_token": jwt("kafka", seconds), "expires_in": seconds}).to_string(),
        ),
        false => (401, json!({"error": "invalid_client"}).to_string()),
    };
    write!(
        stream.get_mut(),
        "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )?;
    stream.get_mut().flush()
}

/// A proxy in front of the broker. It emulates the logins and limits of managed services, which Apache Kafka lacks.
#[derive(Default)]
pub(super) struct Gateway {
    pub(super) is_event_hubs: bool,
    /// The SASL messages of all clients.
    pub(super) logins: Mutex<Vec<String>>,
    /// Error messages, each of which rejects one login of a client whose ID starts with `rejected`.
    pub(super) rejections: Mutex<Vec<&'static str>>,
}

impl Gateway {
    pub(super) fn serve(&self, client: TcpStream, broker: u16) -> io::Result<()> {
        let (mut client, mut broker) = (tls(client), TcpStream::connect(("127.0.0.1", broker))?);
        loop {
            let mut request = frame(&mut client)?;
            let (api, version) = (ApiKey::try_from((&request[..]).get_i16()), (&request[2..]).get_i16());
            if self.is_event_hubs && request.len() > EVENT_HUBS_REQUEST_BYTES {
                return Ok(());
            }
            if api == Ok(ApiKey::SaslAuthenticate) {
                match self.login(request, version) {
                    Ok(forwarded) => request = forwarded,
                    Err(rejection) => return write(&mut client, &rejection),
                }
            }
            write(&mut broker, &request)?;
            let mut response = frame(&mut broker)?;
            if self.is_event_hubs && api == Ok(ApiKey::ApiVersions) {
                response = restrict_versions(response, version, &EVENT_HUBS);
            }
            write(&mut client, &response)?;
            client.flush()?;
        }
    }

    /// Rewrites a SaslAuthenticate request for the broker, or returns a rejection response as the error. An IAM token
    /// is replaced with a JWT. Its signature is not verified here: unit tests compare it with that of AWS's library.
    fn login(&self, mut request: Bytes, version: i16) -> Result<Bytes, Bytes> {
        let (api, mut out) = (ApiKey::SaslAuthenticate, BytesMut::new());
        let header = RequestHeader::decode(&mut request, api.request_header_version(version)).unwrap();
        if header.client_id.as_ref().is_some_and(|id| id.starts_with("rejected"))
            && let Some(reason) = self.rejections.lock().unwrap().pop()
        {
            let header = ResponseHeader::default().with_correlation_id(header.correlation_id);
            header.encode(&mut out, api.response_header_version(version)).unwrap();
            let response = SaslAuthenticateResponse::default().with_error_code(58);
            response
                .with_error_message(Some(reason.into()))
                .encode(&mut out, version)
                .unwrap();
            return Err(out.freeze());
        }
        let mut body = SaslAuthenticateRequest::decode(&mut request, version).unwrap();
        let text = String::from_utf8_lossy(&body.auth_bytes).into_owned();
        let token = text
            .split('\x01')
            .find_map(|field| field.strip_prefix("auth=Bearer "))
            .unwrap_or_default();
        let url = BASE64_URL_SAFE_NO_PAD.decode(token).unwrap_or_default();
        if url.starts_with(b"https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect&") {
            body.auth_bytes = text.replace(token, &jwt("kafka", 900)).into();
        }
        self.logins.lock().unwrap().push(text);
        header.encode(&mut out, api.request_header_version(version)).unwrap();
        body.encode(&mut out, version).unwrap();
        Ok(out.freeze())
    }
}
