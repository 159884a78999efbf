//! Tells the other instances why this one has stopped. The group only tells them that it is gone.
use std::time::Duration;

use futures::future::join_all;
use http_body_util::Full;
use hyper::{Request, body::Bytes, header};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};

use crate::{
    handle::StreamsHandle,
    queries::rpc::{authority, bearer},
};

/// An instance that misses the notice shows an unexplained departure, which is not worth a longer wait.
const TIMEOUT: Duration = Duration::from_millis(500);

pub(super) async fn send(handle: &StreamsHandle) {
    let (Ok(running), Some(notice)) = (handle.running(), handle.notice()) else {
        return;
    };
    let (queries, client) = (&running.queries, Client::builder(TokioExecutor::new()).build_http());
    let body = Bytes::from(serde_json::to_vec(&notice).unwrap_or_default());
    let others = queries
        .owners
        .all()
        .into_iter()
        .map(|endpoint| (endpoint.host, endpoint.port));
    let requests = others
        .filter(|address| *address != notice.address)
        .filter_map(|(host, port)| {
            // Unlike a POST, a browser sends no PUT for another site.
            let mut request = Request::put(format!("http://{}/instance/departure", authority(&host, port)));
            if let Some(token) = &queries.token {
                request = request.header(header::AUTHORIZATION, bearer(token));
            }
            Some(client.request(request.body(Full::new(body.clone())).ok()?))
        });
    let requests = Vec::from_iter(requests);
    if tokio::time::timeout(TIMEOUT, join_all(requests)).await.is_err() {
        tracing::debug!("an instance did not respond to the notice that this one has stopped");
    }
}
