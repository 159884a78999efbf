//! Converts the arguments of a step (one DSL call in a test case) to `Materialized`, `Grouped` or `Suppressed`.
use millstream_dsl::options::{BufferConfig, Eager, Grouped, Materialized, Strict, Suppressed};

use super::{BuildResult, StepContext, StoreSerdes, serde, stores::millis, types::Key};
use crate::{
    arguments::Args,
    like::{DynConvert, DynSerde},
    serdes::SerdeKind,
};

impl StepContext<'_> {
    /// Returns the store options of a step, with the serdes that the step names.
    pub(crate) fn store_of<K: DynConvert, V: DynConvert>(
        &mut self,
        a: Args<'_>,
        prefix: &str,
    ) -> BuildResult<Materialized<K, V>> {
        let (key, value) = a.serde_names();
        self.materialized(a, prefix, key, value)
    }

    /// Returns the store options of a `count` step, whose values are longs.
    pub(crate) fn count_store<K: DynConvert>(
        &mut self,
        a: Args<'_>,
        prefix: &str,
    ) -> BuildResult<Materialized<K, i64>> {
        self.materialized(a, prefix, a.serde_names().0, "long")
    }

    /// Returns the store options of a step, and registers the store in the catalogue. `key` and `value` are serde
    /// names. `prefix` is the start of the generated store name.
    pub(crate) fn materialized<K: DynConvert, V: DynConvert>(
        &mut self,
        a: Args<'_>,
        prefix: &str,
        key: &str,
        value: &str,
    ) -> BuildResult<Materialized<K, V>> {
        self.catalogue.register(a, prefix, StoreSerdes::parse(key, value)?);
        let spec = a.nested("store");
        let mut store = spec
            .and_then(|s| s.text("name"))
            .map_or_else(Materialized::new, Materialized::named);
        if let Some(spec) = spec {
            spec.allow_fields(&[
                "name",
                "kind",
                "caching",
                "logging",
                "topic_config",
                "retention_ms",
                "history_ms",
                "segment_ms",
                "max_entries",
            ])?;
            if let Some(history) = spec.long("history_ms") {
                store = store.versioned(millis(history));
            }
            if let Some(segment) = spec.long("segment_ms") {
                store = store.segments(millis(segment));
            }
            match spec.text("kind") {
                Some("in-memory") => store = store.in_memory(),
                Some("lru") => store = store.lru(usize::try_from(spec.long_or("max_entries", 10)).unwrap_or(0)),
                Some("persistent") | None => {}
                Some(other) => return Err(format!("unknown store kind {other}").into()),
            }
            if let Some(caching) = spec.flag("caching") {
                store = store.caching(caching);
            }
            if let Some(logging) = spec.flag("logging") {
                store = store.logging(logging);
            }
            // A test case sets `topic_config` only if it also sets `logging`.
            if spec.flag("logging") == Some(true) {
                for (name, value) in spec
                    .get("topic_config")
                    .and_then(|c| c.as_object())
                    .into_iter()
                    .flatten()
                {
                    store = store.topic_config(name.clone(), value.as_str().unwrap_or_default());
                }
            }
            if let Some(retention) = spec.long("retention_ms") {
                store = store.retention(millis(retention));
            }
        }
        if let Some(name) = a.text("name") {
            store = store.operator(name);
        }
        if spec.is_none() {
            store = store.not_stored();
        }
        let serdes = (SerdeKind::parse(key)?, SerdeKind::parse(value)?);
        Ok(store.with(DynSerde::<K>::new(serdes.0), DynSerde::<V>::new(serdes.1)))
    }
}

pub(crate) fn grouped<K: DynConvert, V: DynConvert>(a: Args<'_>) -> BuildResult<Grouped<K, V>> {
    let grouped = a.text("name").map_or_else(Grouped::new, Grouped::named);
    Ok(grouped.with(serde::<K>(a, "key_serde")?, serde::<V>(a, "value_serde")?))
}

pub(crate) fn suppressed<K: Key>(a: Args<'_>) -> BuildResult<Suppressed<K>> {
    a.allow_step_fields(&["mode", "wait_ms", "max_records", "max_bytes", "full", "logging", "name"])?;
    // `Err` is not an error here. `Ok` holds a `Strict` buffer and `Err` an `Eager` buffer, which are different types.
    let strict = match a.text_or("full", "unbounded") {
        "unbounded" => Ok(BufferConfig::unbounded()),
        "shut-down" => Ok(with_size_limits(a, BufferConfig::unbounded())),
        "emit-early" => Err(with_size_limits(a, BufferConfig::unbounded().emit_early_when_full())),
        other => return Err(format!("unknown rule for a full buffer: {other}").into()),
    };
    let logging = a.flag("logging").unwrap_or(true);
    let suppression = match (a.required("mode")?, strict) {
        ("until-window-closes", Ok(strict)) => K::until_window_closes(strict.logging(logging))?,
        ("until-time-limit", Ok(strict)) => time_limit_suppression::<K, Strict>(a, strict.logging(logging)),
        ("until-time-limit", Err(eager)) => time_limit_suppression::<K, Eager>(a, eager.logging(logging)),
        (mode, _) => return Err(format!("no suppression {mode} with such a buffer").into()),
    };
    Ok(match a.text("name") {
        Some(name) => suppression.named(name),
        None => suppression,
    })
}

fn with_size_limits<F>(a: Args<'_>, mut buffer: BufferConfig<F>) -> BufferConfig<F> {
    let bound = |field: &str| a.long(field).and_then(|n| u64::try_from(n).ok());
    if let Some(records) = bound("max_records") {
        buffer = buffer.with_max_records(records);
    }
    if let Some(bytes) = bound("max_bytes") {
        buffer = buffer.with_max_bytes(bytes);
    }
    buffer
}

fn time_limit_suppression<K: Key, F>(a: Args<'_>, buffer: BufferConfig<F>) -> Suppressed<K> {
    Suppressed::until_time_limit(millis(a.long_or("wait_ms", 0)), buffer)
}
