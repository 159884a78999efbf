//! The byte stream to a broker: plain TCP or TLS.
use std::{
    io::{Error, ErrorKind, IoSlice, Result},
    pin::Pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use millstream_cluster as cluster;
use millstream_cluster::internal::codes::{NOT_SENT, TLS};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, lookup_host},
    time::timeout,
};
use tokio_rustls::client::TlsStream;

use super::{
    Settings,
    counted::ConnectionGuard,
    diagnosis,
    errors::{fatal, retry},
    tls::{Tls, explain_tls_error},
};

/// TCP keepalive detects a dead peer after this idle time and three probes.
const KEEPALIVE_TIME: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a connection attempt runs before the host's next address is tried concurrently (RFC 8305).
const HEAD_START: Duration = Duration::from_millis(250);

/// A connected byte stream. Any thread may poll it, with any waker. Writes may be buffered until `poll_flush`.
pub(crate) enum Transport {
    Plain(TcpStream, ConnectionGuard),
    Tls(Box<TlsStream<TcpStream>>, ConnectionGuard),
}

impl Transport {
    /// Connects, and performs the TLS handshake if TLS is configured.
    pub(super) async fn connect(settings: &Settings, host: &str, port: u16) -> cluster::Result<Self> {
        let stream = dial(settings, host, port).await?;
        match &settings.tls {
            None => Ok(Self::Plain(stream, ConnectionGuard::new())),
            Some(tls) => Self::start_tls(settings, tls, stream, host, port).await,
        }
    }

    async fn start_tls(
        settings: &Settings,
        tls: &Tls,
        stream: TcpStream,
        host: &str,
        port: u16,
    ) -> cluster::Result<Self> {
        let handshake_error = match timeout(settings.connect_timeout, tls.handshake(host, stream)).await {
            Ok(Ok(stream)) => return Ok(Self::Tls(Box::new(stream), ConnectionGuard::new())),
            Ok(Err(error)) => error,
            Err(_) => {
                let limit = settings.connect_timeout;
                let message =
                    format!("the broker at {host}:{port} did not complete the TLS handshake within {limit:?}");
                return Err(retry(NOT_SENT, message));
            }
        };
        if let Some(why) = explain_tls_error(&handshake_error) {
            return Err(fatal(TLS, format!("the broker at {host}:{port} {why}")));
        }
        // The broker closed the connection. Either the listener is plaintext, or the broker is shutting down. Probe it.
        if diagnosis::accepts_plaintext(settings, host, port).await {
            let message = format!(
                "the broker at {host}:{port} speaks plain text there, not TLS: set security.protocol to PLAINTEXT or \
                 SASL_PLAINTEXT, or use its port for TLS"
            );
            return Err(fatal(TLS, message));
        }
        let message = format!("the broker at {host}:{port} aborted the TLS handshake: {handshake_error}");
        Err(retry(NOT_SENT, message))
    }

    /// Returns whether the connection is open and has no unread bytes.
    pub(super) fn is_open_and_idle(&mut self) -> bool {
        let mut byte = [0];
        let mut context = Context::from_waker(Waker::noop());
        Pin::new(self)
            .poll_read(&mut context, &mut ReadBuf::new(&mut byte))
            .is_pending()
    }
}

pub(super) async fn dial(settings: &Settings, host: &str, port: u16) -> cluster::Result<TcpStream> {
    let unreachable = |why: String| {
        let is_bootstrap_server = settings.bootstrap.iter().any(|(own, at)| own == host && *at == port);
        let advice = match is_bootstrap_server {
            true => "",
            false => "; the cluster itself gave this address (advertised.listeners), it must be reachable from here",
        };
        retry(
            NOT_SENT,
            format!("no connection to the broker at {host}:{port}: {why}{advice}"),
        )
    };
    let limit = settings.connect_timeout;
    let stream = async {
        let addresses = with_timeout(limit, lookup_host((host, port))).await?;
        let attempts: Vec<_> = addresses.map(TcpStream::connect).collect();
        first_success(attempts, limit).await
    };
    let stream = stream.await.map_err(|error| unreachable(error.to_string()))?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_TIME)
        .with_interval(KEEPALIVE_INTERVAL);
    stream
        .set_nodelay(true)
        .and_then(|()| SockRef::from(&stream).set_tcp_keepalive(&keepalive))
        .map_err(|error| unreachable(error.to_string()))?;
    Ok(stream)
}

async fn with_timeout<T>(limit: Duration, operation: impl Future<Output = Result<T>>) -> Result<T> {
    let timed_out = |_| Error::new(ErrorKind::TimedOut, format!("no response within {limit:?}"));
    timeout(limit, operation).await.map_err(timed_out)?
}

/// Returns the first connection attempt that succeeds. The attempts start at most `HEAD_START` apart, each with its own
/// timeout, so that an address that drops packets does not block the other addresses.
async fn first_success<T>(attempts: Vec<impl Future<Output = Result<T>>>, limit: Duration) -> Result<T> {
    let (mut waiting, mut running) = (attempts.into_iter(), FuturesUnordered::new());
    let mut last = Error::new(ErrorKind::NotFound, "the host has no address");
    loop {
        if let Some(attempt) = waiting.next() {
            running.push(with_timeout(limit, attempt));
        }
        match timeout(HEAD_START, running.next()).await {
            Ok(Some(Ok(connected))) => return Ok(connected),
            Ok(Some(Err(error))) => last = error,
            Ok(None) => return Err(last),
            Err(_) => {}
        }
    }
}

impl AsyncRead for Transport {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        match self.get_mut() {
            Self::Plain(stream, _) => Pin::new(stream).poll_read(context, buffer),
            Self::Tls(stream, _) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Transport {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream, _) => Pin::new(stream).poll_write(context, bytes),
            Self::Tls(stream, _) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream, _) => Pin::new(stream).poll_write_vectored(context, parts),
            Self::Tls(stream, _) => Pin::new(stream).poll_write_vectored(context, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream, _) => stream.is_write_vectored(),
            Self::Tls(stream, _) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        match self.get_mut() {
            Self::Plain(stream, _) => Pin::new(stream).poll_flush(context),
            Self::Tls(stream, _) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        match self.get_mut() {
            Self::Plain(stream, _) => Pin::new(stream).poll_shutdown(context),
            Self::Tls(stream, _) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{
        FutureExt,
        future::{pending, ready},
    };

    use super::{Duration, ErrorKind, Result, first_success};

    #[tokio::test]
    async fn unresponsive_address_does_not_block_the_others() {
        let refused = || ready::<Result<u8>>(Err(ErrorKind::ConnectionRefused.into())).boxed();
        for limit in [Duration::from_millis(10), Duration::from_secs(3_600)] {
            let attempts = vec![pending().boxed(), refused(), ready(Ok(7)).boxed()];
            assert_eq!(first_success(attempts, limit).await.unwrap(), 7);
        }
        let none = first_success(vec![refused(), pending().boxed()], Duration::from_millis(10)).await;
        assert_eq!(none.unwrap_err().kind(), ErrorKind::TimedOut);
    }
}
