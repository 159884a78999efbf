//! Brokers hang up on clients that speak otherwise than they expect. What they expect is found out by asking in that way, without
//! any secret, on a connection of its own.
use futures::{FutureExt, future::BoxFuture};

use super::{Connection, Settings, Transport, counted::Counted, sasl, transport::dial};

/// Whether a broker answers there without TLS.
pub(super) async fn speaks_plain_text(settings: &Settings, host: &str, port: u16) -> bool {
    let Ok(stream) = dial(settings, host, port).await else {
        return false;
    };
    let mut connection = Connection::over(Transport::Plain(stream, Counted::new()), settings, "", host, port);
    connection.negotiate().await.is_ok()
}

/// The SASL mechanisms a broker wants there; None: it wants none, or does not say.
pub(super) fn wants_sasl<'a>(settings: &'a Settings, host: &'a str, port: u16) -> BoxFuture<'a, Option<String>> {
    async move {
        let transport = Transport::connect(settings, host, port).await.ok()?;
        let mut connection = Connection::over(transport, settings, "", host, port);
        connection.negotiate().await.ok()?;
        sasl::offered(&mut connection).await.ok()?
    }
    .boxed()
}
