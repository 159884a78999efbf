//! Diagnoses a mismatched `security.protocol`.
//!
//! A broker closes the connection of a client that uses the wrong protocol. These probes find the expected one on a
//! separate connection, without sending credentials.
use futures::{FutureExt, future::BoxFuture};

use super::{Connection, Settings, Transport, counted::ConnectionGuard, sasl, transport::dial};

/// Returns whether the listener responds without TLS.
pub(super) async fn accepts_plaintext(settings: &Settings, host: &str, port: u16) -> bool {
    let Ok(stream) = dial(settings, host, port).await else {
        return false;
    };
    let mut connection = Connection::new(
        Transport::Plain(stream, ConnectionGuard::new()),
        settings,
        "",
        host,
        port,
    );
    connection.negotiate().await.is_ok()
}

/// Returns the SASL mechanisms of the listener, or `None` if it requires none or the probe fails.
pub(super) fn required_sasl_mechanisms<'a>(
    settings: &'a Settings,
    host: &'a str,
    port: u16,
) -> BoxFuture<'a, Option<String>> {
    async move {
        let transport = Transport::connect(settings, host, port).await.ok()?;
        let mut connection = Connection::new(transport, settings, "", host, port);
        connection.negotiate().await.ok()?;
        sasl::offered_mechanisms(&mut connection).await.ok()?
    }
    .boxed()
}
