//! A broker connection: version negotiation, authentication, and one request at a time.
use std::{
    sync::{Arc, PoisonError},
    time::{Duration, Instant},
};

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::{
    messages::{ApiVersionsRequest, ApiVersionsResponse, ResponseHeader},
    protocol::{Decodable, StrBytes},
};
use millstream_cluster::{
    ClusterError, Result,
    internal::{
        Throttling,
        codes::{AUTHENTICATION, LOST, NOT_SENT, TIMED_OUT, TLS, UNSUPPORTED_VERSION},
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    select,
    time::{sleep_until, timeout},
};

use super::{
    Address, ApiVersions, Directory, Frame, Request, Settings, Transport, codes, diagnosis,
    errors::{fatal, malformed, retry},
    frame::{encode, encode_frame},
    quota, sasl,
    tls::explain_tls_error,
};

/// A larger response indicates a corrupt stream or a server that is not Kafka.
const MAX_FRAME_BYTES: usize = 64 << 20;
/// The first bytes of a TLS alert, which a TLS listener sends in place of a response length.
const TLS_ALERT: [u8; 2] = [21, 3];
/// The APIs that a broker serves before authentication: ApiVersions, SaslHandshake and SaslAuthenticate.
const HANDSHAKE: [i16; 3] = [18, 17, 36];
/// A connection is not reused if its SASL session expires within this time. For a session shorter than two minutes, the
/// margin is a quarter of the session's lifetime.
const SESSION_EXPIRY_MARGIN: Duration = Duration::from_secs(30);

/// A connection that is ready for requests.
///
/// Drop it after any error other than a broker error code, because the next response could belong to an earlier
/// request.
pub(crate) struct Connection {
    transport: Transport,
    broker: Address,
    address: String,
    client_id: StrBytes,
    correlation: i32,
    settings: Settings,
    /// The value of `Directory::rebootstrap_count` when the connection was opened.
    rebootstrap_count: u64,
    /// `false` if SASL is not configured and the broker has so far responded only to ApiVersions. If the broker closes
    /// the connection in that state, the listener may require SASL.
    is_accepted: bool,
    last_used: Instant,
    /// The end of the broker's quota throttling.
    throttled_until: Option<Instant>,
    reusable_until: Option<Instant>,
    session_end: Option<Instant>,
    pub(crate) api_versions: ApiVersions,
}

/// The parts of an open connection, for a caller that frames its own requests.
pub(crate) struct ConnectionParts {
    pub(crate) transport: Transport,
    pub(crate) api_versions: ApiVersions,
    /// `host:port`, for error messages.
    pub(crate) address: String,
    pub(crate) broker: Address,
    pub(crate) directory: Arc<Directory>,
    /// How long a healthy broker may hold a request.
    pub(crate) max_wait: Duration,
    pub(crate) client_id: StrBytes,
    pub(crate) request_timeout: Duration,
    /// When the SASL session expires. The connection must be replaced before then.
    pub(crate) session_end: Option<Instant>,
    pub(crate) throttling: Throttling,
}

impl Connection {
    /// Connects, negotiates API versions and authenticates.
    pub(crate) async fn open(settings: &Settings, client_id: &str, host: &str, port: u16) -> Result<Self> {
        let (broker, since): (Address, _) = ((host.into(), port), Instant::now());
        let opened = select! {
            opened = Self::establish(settings, client_id, host, port) => opened,
            error = settings.directory.departure(&broker) => Err(retry(NOT_SENT, error.message)),
        };
        let mut rejections = settings.rejections.lock().unwrap_or_else(PoisonError::into_inner);
        match opened {
            Ok(connection) => {
                rejections.record_success(&broker);
                settings.directory.mark_reachable(broker);
                Ok(connection)
            }
            Err(error) => {
                settings.directory.connection_failed(&broker, &error, since);
                Err(rejections.classify(broker, error, Instant::now()))
            }
        }
    }

    async fn establish(settings: &Settings, client_id: &str, host: &str, port: u16) -> Result<Self> {
        // The semaphore is never closed, so this cannot fail.
        let _permit = settings.connect_permits.acquire().await;
        let transport = Transport::connect(settings, host, port).await?;
        let mut connection = Self::new(transport, settings, client_id, host, port);
        // A failure during the handshake means that the caller's request was never sent.
        let prepared = connection.prepare().await;
        prepared.map_err(|mut error| {
            if matches!(error.code, LOST | TIMED_OUT) {
                error.code = NOT_SENT;
            }
            error
        })?;
        Ok(connection)
    }

    /// Wraps a transport on which no request has been sent.
    pub(super) fn new(transport: Transport, settings: &Settings, client_id: &str, host: &str, port: u16) -> Self {
        Self {
            transport,
            broker: (host.into(), port),
            address: format!("{host}:{port}"),
            client_id: StrBytes::from_string(client_id.to_string()),
            correlation: 0,
            settings: settings.clone(),
            rebootstrap_count: settings.directory.rebootstrap_count(),
            is_accepted: true,
            last_used: Instant::now(),
            throttled_until: None,
            reusable_until: None,
            session_end: None,
            api_versions: ApiVersions::default(),
        }
    }

    async fn prepare(&mut self) -> Result<()> {
        self.negotiate().await?;
        let Some(mechanism) = self.settings.sasl.clone() else {
            self.is_accepted = false;
            return Ok(());
        };
        if let Some(session) = sasl::authenticate(self, &mechanism).await? {
            let now = Instant::now();
            self.session_end = Some(now + session);
            self.reusable_until = Some(now + (session - SESSION_EXPIRY_MARGIN.min(session / 4)));
        }
        Ok(())
    }

    pub(super) async fn negotiate(&mut self) -> Result<()> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("millstream"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        // Use the connect timeout, so that a broker that accepts connections but never responds is detected as quickly.
        let limit = self.settings.connect_timeout;
        let mut bytes = self
            .exchange_within(limit, Frame::new::<ApiVersionsRequest>(3), |body| {
                encode(&request, body, 3)
            })
            .await?;
        // A broker that does not support this version responds in version 0, which starts with the error code.
        let too_new = bytes.len() >= 2 && i32::from((&bytes[..2]).get_i16()) == UNSUPPORTED_VERSION;
        let response = if too_new {
            let request = ApiVersionsRequest::default();
            let mut bytes = self
                .exchange(Frame::new::<ApiVersionsRequest>(0), |body| encode(&request, body, 0))
                .await?;
            ApiVersionsResponse::decode(&mut bytes, 0)
        } else {
            ApiVersionsResponse::decode(&mut bytes, 3)
        };
        let response = response.map_err(|_| malformed("ApiVersions"))?;
        let (code, address) = (i32::from(response.error_code), &self.address);
        if codes::is_transient(code) {
            let message = format!("ApiVersions request to {address}: {}", codes::name(code));
            codes::warn_of_retry(&message);
            return Err(retry(NOT_SENT, message));
        }
        if code != 0 {
            let message = format!("{address} rejected the ApiVersions request: {}", codes::name(code));
            return Err(fatal(code, message));
        }
        self.api_versions = ApiVersions::from_response(response);
        Ok(())
    }

    #[cfg(feature = "kerberos")]
    pub(super) fn host(&self) -> &str {
        &self.broker.0
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Returns whether the connection is reusable: it has not been idle too long, its SASL session is valid, and the
    /// broker has not closed it.
    pub(crate) fn is_reusable(&mut self) -> bool {
        self.last_used.elapsed() < self.settings.max_idle
            && self.reusable_until.is_none_or(|until| Instant::now() < until)
            && self.rebootstrap_count == self.settings.directory.rebootstrap_count()
            && !self.settings.directory.has_departed(&self.broker)
            && self.transport.is_open_and_idle()
    }

    /// Hands the socket to a caller that polls it directly. No request may be in flight.
    pub(crate) fn into_parts(self) -> ConnectionParts {
        ConnectionParts {
            transport: self.transport,
            api_versions: self.api_versions,
            address: self.address,
            broker: self.broker,
            directory: self.settings.directory,
            max_wait: self.settings.max_wait,
            client_id: self.client_id,
            request_timeout: self.settings.request_timeout,
            session_end: self.session_end,
            throttling: self.settings.throttling,
        }
    }

    /// Returns the highest version in `ours` that the broker supports, for requests whose shape depends on the version.
    pub(crate) fn version<R: Request>(&self, ours: (i16, i16)) -> Result<i16> {
        self.api_versions.require(R::KEY, ours, &self.address)
    }

    /// Sends a `kafka-protocol` request in the highest version in `ours` that the broker supports.
    pub(crate) async fn request<R: Request>(&mut self, request: &R, ours: (i16, i16)) -> Result<R::Response> {
        self.request_within(self.settings.request_timeout, request, ours).await
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.settings.request_timeout
    }

    /// Like [`Self::request`], with another timeout.
    pub(crate) async fn request_within<R: Request>(
        &mut self,
        limit: Duration,
        request: &R,
        ours: (i16, i16),
    ) -> Result<R::Response> {
        let version = self.version::<R>(ours)?;
        debug_assert!(R::VERSIONS.min <= version && version <= R::VERSIONS.max);
        let mut response = self
            .exchange_within(limit, Frame::new::<R>(version), |body| encode(request, body, version))
            .await?;
        R::Response::decode(&mut response, version).map_err(|_| malformed(&format!("API {}", R::KEY)))
    }

    /// Sends one request and returns the response body.
    pub(crate) async fn exchange(
        &mut self,
        frame: Frame,
        body: impl FnOnce(&mut BytesMut) -> Result<()>,
    ) -> Result<Bytes> {
        self.exchange_within(self.settings.request_timeout, frame, body).await
    }

    async fn exchange_within(
        &mut self,
        limit: Duration,
        frame: Frame,
        body: impl FnOnce(&mut BytesMut) -> Result<()>,
    ) -> Result<Bytes> {
        if let Some(until) = self.throttled_until.take() {
            sleep_until(until.into()).await;
        }
        self.correlation = self.correlation.wrapping_add(1);
        let out = encode_frame(frame, self.correlation, &self.client_id, body)?;
        let (directory, broker) = (self.settings.directory.clone(), self.broker.clone());
        let response = select! {
            response = self.round_trip(&out, limit) => response,
            error = directory.departure(&broker) => Err(error),
        };
        let mut response = match response {
            Ok(response) => response,
            Err(error) => {
                directory.mark_unreachable(broker);
                return Err(self.diagnose_missing_sasl(error).await);
            }
        };
        let header = ResponseHeader::decode(&mut response, frame.response_header).map_err(|_| malformed("header"))?;
        if header.correlation_id != self.correlation {
            return Err(malformed("correlation id"));
        }
        self.last_used = Instant::now();
        self.is_accepted |= !HANDSHAKE.contains(&frame.key);
        let throttle_ms = quota::throttle_ms(frame.key, &response);
        self.throttled_until = quota::record(&self.settings.throttling, frame.key, throttle_ms, self.last_used);
        Ok(response)
    }

    /// Sends a request and reads its response. `limit` bounds the wait for the first bytes, and each later gap.
    async fn round_trip(&mut self, out: &[u8], limit: Duration) -> Result<Bytes> {
        let address = &self.address;
        let lost = |error: std::io::Error| match explain_tls_error(&error) {
            // A broker may reject the client certificate after the client has completed the handshake.
            Some(why) => fatal(TLS, format!("the broker at {address} {why}")),
            None => retry(LOST, format!("connection to {address} lost: {error}")),
        };
        let timed_out = |_| retry(TIMED_OUT, format!("{address} did not respond within {limit:?}"));
        let mut length = [0; 4];
        let start = async {
            self.transport.write_all(out).await?;
            self.transport.flush().await?;
            self.transport.read_exact(&mut length).await
        };
        timeout(limit, start).await.map_err(timed_out)?.map_err(lost)?;
        if length.starts_with(&TLS_ALERT) {
            let message = format!(
                "the broker at {address} speaks TLS there: set security.protocol to SSL or SASL_SSL, or use its port for plain text"
            );
            return Err(fatal(TLS, message));
        }
        let length = usize::try_from(i32::from_be_bytes(length)).ok();
        let length = length.filter(|&length| length <= MAX_FRAME_BYTES).ok_or_else(|| {
            let message = format!("{address} sent a response of impossible length: is this Kafka?");
            retry(LOST, message)
        })?;
        // Allocate as bytes arrive, instead of trusting the declared length.
        let mut response = Vec::with_capacity(length.min(64 << 10));
        let mut rest = (&mut self.transport).take(length as u64);
        while response.len() < length {
            let read = timeout(limit, rest.read_buf(&mut response)).await.map_err(timed_out)?;
            if read.map_err(lost)? == 0 {
                return Err(lost(std::io::ErrorKind::UnexpectedEof.into()));
            }
        }
        Ok(response.into())
    }

    /// Detects missing SASL settings: the broker closes an unauthenticated connection at its first real request.
    async fn diagnose_missing_sasl(&self, error: ClusterError) -> ClusterError {
        if self.is_accepted || error.code != LOST {
            return error;
        }
        match diagnosis::required_sasl_mechanisms(&self.settings, &self.broker.0, self.broker.1).await {
            None => error,
            Some(offers) => {
                let protocol = match self.settings.tls {
                    Some(_) => "SASL_SSL",
                    None => "SASL_PLAINTEXT",
                };
                let message = format!(
                    "the broker at {} wants SASL: set security.protocol to {protocol}, and sasl.mechanism to one of {offers}",
                    self.address
                );
                fatal(AUTHENTICATION, message)
            }
        }
    }
}
