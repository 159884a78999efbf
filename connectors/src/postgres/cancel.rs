//! Cancels a statement, and waits until the server closes the connection of that request, as libpq does. The client library
//! would close it first, and PgBouncer then discards a request that it has not forwarded yet.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::{MapOk, TryFutureExt, join_all};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, lookup_host};
use tokio_postgres::CancelToken;
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::endpoint::Endpoint;

/// The session's address is unknown, so each address of the host gets the request. Other servers ignore it.
pub(super) async fn cancel(token: &CancelToken, endpoint: &Endpoint, tls: Option<&MakeRustlsConnect>) {
    let send = |address| async move {
        let socket = TcpStream::connect(address).await.ok()?;
        match tls.cloned() {
            Some(mut tls) => {
                let tls = MakeTlsConnect::<TcpStream>::make_tls_connect(&mut tls, &endpoint.host).ok()?;
                token.cancel_query_raw(socket, Lingering(tls)).await.ok()
            }
            None => token
                .cancel_query_raw(Lingering(socket), tokio_postgres::NoTls)
                .await
                .ok(),
        }
    };
    if let Ok(addresses) = lookup_host((endpoint.host.as_str(), endpoint.port)).await {
        join_all(addresses.map(send)).await;
    }
}

/// A stream whose shutdown waits for the peer's, or a TLS connector that returns one.
struct Lingering<T>(T);

impl<T: AsyncRead + Unpin> AsyncRead for Lingering<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Lingering<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    /// A cancel request has no response, so the read ends with the stream.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_read(cx, &mut ReadBuf::new(&mut [0]))
    }
}

impl<T: TlsStream + Unpin> TlsStream for Lingering<T> {
    fn channel_binding(&self) -> ChannelBinding {
        self.0.channel_binding()
    }
}

impl<T: TlsConnect<TcpStream>> TlsConnect<TcpStream> for Lingering<T> {
    type Stream = Lingering<T::Stream>;
    type Error = T::Error;
    type Future = MapOk<T::Future, fn(T::Stream) -> Self::Stream>;

    fn connect(self, socket: TcpStream) -> Self::Future {
        self.0.connect(socket).map_ok(Lingering)
    }
}
