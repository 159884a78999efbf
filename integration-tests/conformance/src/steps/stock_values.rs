//! The predefined fixed-key processors that the `processValues` steps of test cases refer to by name.
use std::sync::Arc;

use millstream_dsl::{
    engine::BoxError,
    processor::{FixedKeyContext, FixedKeyProcessor, FixedKeyRecord},
    store::{KeyValueStore, TimestampedKeyValueStore},
};
use serde_json::Value as Json;

use super::stock::{header_text, position};
use crate::{
    arguments::Args,
    like::{DynConvert, Nullable, nullable},
    value::{Dyn, FunctionFailed},
};

const KNOWN_PROCESSORS: [&str; 9] = [
    "forward",
    "duplicate",
    "count",
    "add-header",
    "read-header",
    "metadata",
    "shift-time",
    "lookup",
    "fail-if",
];

/// An instance of a predefined fixed-key processor in one task. `step` is its JSON definition in the test case.
pub(crate) struct PredefinedValueProcessor {
    step: Arc<Json>,
}

impl PredefinedValueProcessor {
    /// Returns a processor supplier, rejecting unknown processors.
    pub(crate) fn supplier(a: Args<'_>) -> Result<impl Fn() -> Self + Send + Sync + 'static, String> {
        let name = a.required("processor")?;
        if !KNOWN_PROCESSORS.contains(&name) {
            return Err(format!("unknown fixed-key processor: {name}"));
        }
        let step = Arc::new(a.0.clone());
        Ok(move || Self { step: step.clone() })
    }
}

impl<K: DynConvert, V: DynConvert> FixedKeyProcessor<K, V, Nullable> for PredefinedValueProcessor {
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, K, Nullable>,
        record: FixedKeyRecord<'_, K, V>,
    ) -> Result<(), BoxError> {
        let a = Args(&self.step);
        let store = a.list("stores").first().copied().unwrap_or_default();
        let value = record.value().to_dyn();
        let unchanged = nullable(value.clone());
        let same = record.with_value(&unchanged);
        let text = |text: String| Ok(ctx.forward(record.with_value(&nullable(Dyn::Text(text))))?);
        match a.text_or("processor", "") {
            "duplicate" => (0..a.long_or("times", 2)).try_for_each(|_| Ok(ctx.forward(same)?)),
            "count" => {
                let store = ctx.store::<KeyValueStore<Dyn, Dyn>>(store)?;
                let key = record.key().to_dyn();
                let next = Dyn::Long(store.get(&key)?.map_or(Ok(0), |n| n.number())? + 1);
                store.put(&key, &next)?;
                Ok(ctx.forward(record.with_value(&nullable(next)))?)
            }
            "add-header" => {
                record
                    .headers()
                    .add(a.text_or("header", ""), Some(a.text_or("header_value", "").as_bytes()));
                Ok(ctx.forward(same)?)
            }
            "read-header" => text(header_text(record.headers(), a.text_or("header", ""))),
            "metadata" => text(format!("{}/{}", position(ctx.record_metadata()), record.timestamp())),
            "shift-time" => Ok(ctx.forward(same.with_timestamp(record.timestamp() + a.long_or("delta", 0)))?),
            "lookup" => {
                let key = record.key().to_dyn();
                let found = match ctx.store::<TimestampedKeyValueStore<Dyn, Dyn>>(store) {
                    Ok(store) => store.get(&key)?.map(|v| format!("{}@{}", v.value.text(), v.timestamp)),
                    Err(_) => ctx
                        .store::<KeyValueStore<Dyn, Dyn>>(store)?
                        .get(&key)?
                        .map(|v| v.text()),
                };
                text(format!(
                    "{}+{}",
                    value.text(),
                    found.unwrap_or_else(|| "null".to_owned())
                ))
            }
            "fail-if" if a.text("text") == Some(&value.text()) => Err(FunctionFailed("fail-if".into()).into()),
            _ => Ok(ctx.forward(same)?),
        }
    }
}
