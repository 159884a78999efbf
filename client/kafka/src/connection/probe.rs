//! Asks the cluster for its brokers while any request is overdue, so that the directory learns which have left.
use std::time::Duration;

use futures::{FutureExt, future::select_ok};
use millstream_cluster::Result;
use tokio::time::{sleep, timeout};

use super::{
    Address, Connection, Settings,
    directory::{CHECK_INTERVAL, OVERDUE},
    metadata,
};

const CLIENT_ID: &str = "millstream-probe";
/// Any broker may be the silent one, so the first probe goes to several. The next ones go to the fastest.
const CANDIDATES: usize = 3;
/// How long that connection stays open without an overdue request.
const MAX_IDLE: Duration = Duration::from_secs(10);

pub(super) async fn run(settings: Settings) {
    let (directory, mut open) = (&settings.directory, None);
    loop {
        if open.is_none() {
            directory.doubt.notified().await;
        } else if timeout(MAX_IDLE, directory.doubt.notified()).await.is_err() {
            open = None;
            continue;
        }
        open = match open.take() {
            Some(connection) => timeout(OVERDUE, ask(&settings, connection))
                .await
                .ok()
                .and_then(Result::ok),
            None => {
                let candidates = directory.candidates().into_iter().take(CANDIDATES);
                let probes = candidates.map(|address| connect_and_ask(&settings, address).boxed());
                select_ok(probes).await.ok().map(|(connection, _)| connection)
            }
        };
        sleep(CHECK_INTERVAL).await;
    }
}

async fn connect_and_ask(settings: &Settings, (host, port): Address) -> Result<Connection> {
    ask(settings, Connection::open(settings, CLIENT_ID, &host, port).await?).await
}

async fn ask(settings: &Settings, mut connection: Connection) -> Result<Connection> {
    let response = connection.request(&metadata::request([]), metadata::VERSIONS).await?;
    settings.directory.update(&response).map(|()| connection)
}
