//! Builds the state stores that a test case declares for its custom processors.
use std::time::Duration;

use millstream_dsl::store::Store;

use super::{BuildResult, StepContext, StepOutput, StoreSerdes, serde};
use crate::{arguments::Args, value::Dyn};

pub(crate) fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

pub(crate) fn store(a: Args<'_>) -> BuildResult<Store<Dyn, Dyn>> {
    let spec = a.nested("store").ok_or_else(|| "a step without store".to_owned())?;
    spec.allow_fields(&[
        "name",
        "type",
        "kind",
        "caching",
        "logging",
        "retention_ms",
        "size_ms",
        "duplicates",
        "history_ms",
        "segment_ms",
        "max_entries",
    ])?;
    let name = spec.required("name")?;
    let span = |field: &str| millis(spec.long_or(field, 0));
    let max_entries = usize::try_from(spec.long_or("max_entries", 10)).unwrap_or(0);
    let mut store = match spec.text_or("type", "kv") {
        "kv" if spec.text("kind") == Some("lru") => Store::lru(name, max_entries),
        "kv" => Store::key_value(name),
        "timestamped-kv" => Store::timestamped_key_value(name),
        "versioned-kv" => Store::versioned(name, span("history_ms")),
        "headers-kv" => Store::key_value_with_headers(name),
        kind @ ("window" | "timestamped-window" | "headers-window") => {
            let make = match kind {
                "window" => Store::window,
                "timestamped-window" => Store::timestamped_window,
                _ => Store::window_with_headers,
            };
            let duplicates = spec.flag("duplicates").unwrap_or(false);
            make(name, span("retention_ms"), span("size_ms"), duplicates)
        }
        "headers-session" => Store::session_with_headers(name, span("retention_ms")),
        "session" => Store::session(name, span("retention_ms")),
        other => return Err(format!("unknown store type: {other}").into()),
    };
    if spec.text("kind") == Some("in-memory") {
        store = store.in_memory();
    }
    if spec.has("segment_ms") {
        store = store.segments(span("segment_ms"));
    }
    if let Some(caching) = spec.flag("caching") {
        store = store.caching(caching);
    }
    if let Some(logging) = spec.flag("logging") {
        store = store.logging(logging);
    }
    Ok(store.with(serde::<Dyn>(a, "key_serde")?, serde::<Dyn>(a, "value_serde")?))
}

impl StepContext<'_> {
    pub(crate) fn add_store(&mut self, a: Args<'_>) -> BuildResult<StepOutput> {
        a.allow_fields(&["id", "op", "store", "key_serde", "value_serde"])?;
        let store = store(a)?;
        let serdes = StoreSerdes::of(a)?;
        self.catalogue.register_named(store.name(), serdes);
        self.builder.add_state_store(store);
        Ok(StepOutput::Nothing)
    }
}
