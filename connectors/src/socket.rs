//! Opens a TCP connection, with TLS if the URL asks for it.

use std::fmt::Debug;

use millstream::connect::ConnectError;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::endpoint::Endpoint;
use crate::tls::is_tls_failure;

pub(crate) trait Socket: AsyncRead + AsyncWrite + Debug + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Debug + Send + Unpin> Socket for T {}

/// Connects to the endpoint. The caller must apply a timeout, which should also cover its own handshake. `on_open` sees the
/// socket before TLS starts.
pub(crate) async fn connect(
    endpoint: &Endpoint,
    on_open: impl FnOnce(&TcpStream) -> std::io::Result<()>,
) -> Result<Box<dyn Socket>, ConnectError> {
    let config = endpoint.tls.as_ref().map(|files| files.client_config()).transpose()?;
    let failed = |error: std::io::Error| match is_tls_failure(&error) {
        true => ConnectError::fatal(format!(
            "TLS with {endpoint} failed: {error}; check the port, the host name and the URL's parameter `ca_file`. A \
             self-signed certificate needs `basicConstraints=CA:FALSE`"
        )),
        false => ConnectError::unavailable(format!("cannot connect to {endpoint}: {error}")),
    };
    let stream = TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await;
    let stream = stream.map_err(failed)?;
    stream.set_nodelay(true).map_err(failed)?;
    on_open(&stream).map_err(failed)?;
    let Some(config) = config else {
        return Ok(Box::new(stream));
    };
    let name = ServerName::try_from(endpoint.host.clone())
        .map_err(|_| ConnectError::fatal(format!("the host of {endpoint} is not a valid name for TLS")))?;
    let stream = TlsConnector::from(config).connect(name, stream).await;
    Ok(Box::new(stream.map_err(failed)?))
}
