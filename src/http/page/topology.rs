//! `/page/topology`: the topology description, plus the store kinds and topic names that the web UI needs for labels.
use axum::{extract::State, response::IntoResponse};
use serde_json::{Value, json};

use crate::{
    dsl::topology::TopicRef,
    http::{
        json,
        reply::{ErrorResponse, json_text},
        service::Shared,
    },
    state::{StoreBackend, StoreKind},
};

pub(super) async fn get(State(shared): State<Shared>) -> Result<impl IntoResponse, ErrorResponse> {
    let topology = shared.handle.topology()?;
    let description: Value = serde_json::from_str(&topology.describe_json())?;
    let stores = topology.all_stores().map(|store| {
        let (kind, window_ms) = match store.spec.kind {
            StoreKind::Window { window_size_ms, .. } => ("window", Some(window_size_ms)),
            StoreKind::Session { .. } => ("session", None),
            StoreKind::Versioned { .. } => ("versioned", None),
            _ => ("other", None),
        };
        let on_disk = cfg!(feature = "rocksdb") && store.spec.backend == StoreBackend::Persistent;
        json!({ "name": &*store.spec.name, "kind": kind, "window_ms": window_ms, "on_disk": on_disk })
    });
    let sources = topology.subtopologies().iter().flat_map(|part| &part.sources);
    let internal = sources.filter(|topic| matches!(topic, TopicRef::Internal(_)));
    let body = json!({
        "subtopologies": description["subtopologies"],
        "global_joins": topology.plan().global_joins(),
        "stores": stores.collect::<Value>(),
        "repartition_topics": internal.map(|topic| topic.name().to_string()).collect::<Value>(),
    });
    Ok(json_text(json::text(&body)?))
}
