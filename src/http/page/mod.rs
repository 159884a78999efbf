//! The web UI: static files, and the JSON that they display.
//!
//! - `status`: the state of this instance.
//! - `overview`: the status of every instance, those that have left, and the lag according to the brokers.
//! - `topology`: operators and stores.
//!
//! The scripts in `assets` add up the instances. A total counts as complete only if it covers every input partition
//! that the brokers list.
mod overview;
mod status;
mod topology;

use std::sync::Arc;

use axum::{
    Router,
    extract::State,
    http::header,
    response::{IntoResponse, Response},
    routing::{get, put},
};

use super::service::Shared;

/// The Content Security Policy. It blocks external resources and inline scripts, so a key or name cannot inject code.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; \
                      frame-ancestors 'none'; form-action 'none'; base-uri 'none'";

macro_rules! assets {
    ($($path:literal),* $(,)?) => {
        &[("/", include_str!("assets/index.html")), $(($path, include_str!(concat!("assets", $path)))),*]
    };
}

const ASSETS: &[(&str, &str)] = assets![
    "/page.css",
    "/page.js",
    "/page/api.js",
    "/page/application.js",
    "/page/charts.js",
    "/page/dom.js",
    "/page/format.js",
    "/page/graph.js",
    "/page/health.js",
    "/page/history.js",
    "/page/layout.js",
    "/page/names.js",
    "/page/operators.js",
    "/page/query.js",
    "/page/rows.js",
    "/page/tables.js",
    "/page/threads.js",
    "/page/zoom.js",
];

pub(super) fn routes() -> Router<Shared> {
    let lag = Arc::new(overview::LagCache::default());
    let overview = move |State(shared): State<Shared>| overview::get(shared, lag);
    let data = Router::new()
        .route("/status", get(status::get))
        .route("/instance/departure", put(overview::departed))
        .route("/page/overview", get(overview))
        .route("/page/topology", get(topology::get));
    ASSETS.iter().fold(data, |router, &(path, text)| {
        router.route(path, get(move || async move { asset(path, text) }))
    })
}

fn asset(path: &str, text: &'static str) -> Response {
    let content_type = match path.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        _ => "text/html; charset=utf-8",
    };
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (headers, text).into_response()
}
