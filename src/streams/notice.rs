//! Tells the other instances why this one has stopped. The group only tells them that it is gone.
use std::time::Duration;

use futures::future::join_all;
use hyper::{Method, body::Bytes};

use crate::{handle::StreamsHandle, queries::rpc};

/// An instance that misses the notice shows an unexplained departure, which is not worth a longer wait.
const TIMEOUT: Duration = Duration::from_millis(500);

pub(super) async fn send(handle: &StreamsHandle) {
    let (Ok(running), Some(notice)) = (handle.running(), handle.notice()) else {
        return;
    };
    let queries = &running.queries;
    let body = Bytes::from(serde_json::to_vec(&notice).unwrap_or_default());
    let mut others = queries.owners.addresses();
    others.remove(&notice.address);
    // Unlike a POST, a browser sends no PUT for another site.
    let put = |address| {
        rpc::send(
            Method::PUT,
            (address, "/instance/departure"),
            queries.token.as_deref(),
            body.clone(),
        )
    };
    let requests = Vec::from_iter(others.iter().map(put));
    if tokio::time::timeout(TIMEOUT, join_all(requests)).await.is_err() {
        tracing::debug!("an instance did not respond to the notice that this one has stopped");
    }
}
