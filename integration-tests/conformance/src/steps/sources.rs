//! Applies the steps (DSL calls) of a test case that have no input step: those that read a topic or add a store.
use millstream_dsl::{
    engine::OffsetReset,
    stream::{Consumed, ExtractInput, Named, TimestampExtractor},
};

use serde_json::Value as Json;

use super::{
    BuildResult, StepContext, StepOutput, StoreSerdes, low_level::StoreWriter, named, serde_of, stores::store,
    unsupported,
};
use crate::{
    arguments::Args,
    like::{DynConvert, Nullable},
    value::Dyn,
};

fn extractor<V: DynConvert>(name: &str) -> Result<TimestampExtractor<Dyn, V>, String> {
    Ok(match name {
        "record" => TimestampExtractor::Record,
        "log-and-skip-on-invalid" => TimestampExtractor::LogAndSkip,
        "use-partition-time-on-invalid" => TimestampExtractor::PartitionTime,
        "from-value" => TimestampExtractor::custom(|input: ExtractInput<'_, Dyn, V>| match input.value.to_dyn() {
            Dyn::Text(text) => text.rsplit('@').next().and_then(|n| n.parse().ok()).unwrap_or(-1),
            _ => -1,
        }),
        "partition-time" => TimestampExtractor::custom(|input| {
            if input.partition_time < 0 {
                input.timestamp
            } else {
                input.partition_time
            }
        }),
        _ => return Err(format!("unknown extractor: {name}")),
    })
}

impl StepContext<'_> {
    /// Applies a step that has no `from` field, and therefore no input.
    pub(crate) fn start(&mut self, a: Args<'_>) -> BuildResult<StepOutput> {
        match a.text_or("op", "") {
            "stream" => {
                let known = [
                    "id",
                    "op",
                    "topic",
                    "topics",
                    "pattern",
                    "extractor",
                    "reset",
                    "name",
                    "key_serde",
                    "value_serde",
                ];
                a.allow_fields(&known)?;
                let consumed = consumed::<Nullable>(self.case, a, true)?;
                Ok(StepOutput::one(self.builder.stream(consumed)))
            }
            "table" | "globalTable" => self.table(a),
            "addStore" => self.add_store(a),
            "addGlobalStore" => self.add_global_store(a),
            _ => Err(unsupported(a)),
        }
    }

    fn add_global_store(&mut self, a: Args<'_>) -> BuildResult<StepOutput> {
        let store = store(a)?.logging(false);
        let serdes = StoreSerdes::of(a)?;
        self.catalogue.register_named(store.name(), serdes);
        let consumed = consumed(self.case, a, true)?;
        self.builder
            .add_global_store(store, consumed, StoreWriter::supplier(a)?);
        Ok(StepOutput::Nothing)
    }
}

/// Returns the `Consumed` options of a step. If `with_name` is set, the step's name becomes the source node's name.
pub(crate) fn consumed<V: DynConvert>(case: &Json, a: Args<'_>, with_name: bool) -> BuildResult<Consumed<Dyn, V>> {
    let topics = a.list("topics");
    let first = a.text("topic").or_else(|| topics.first().copied()).unwrap_or_default();
    let consumed = if let Some(pattern) = a.text("pattern") {
        Consumed::pattern(pattern)
    } else if topics.is_empty() {
        Consumed::topic(first)
    } else {
        Consumed::topics(topics.iter().copied())
    };
    let by_default = Args(&case["config"]).text_or("timestamp_extractor", "record");
    let consumed = consumed
        .with(
            serde_of::<Dyn>(case, a, first, "key")?,
            serde_of::<V>(case, a, first, "value")?,
        )
        .timestamps(extractor(a.text_or("extractor", by_default))?)
        .named(if with_name { named(a) } else { Named::generated() });
    Ok(match a.text("reset") {
        None => consumed,
        Some("earliest") => consumed.offset_reset(OffsetReset::Earliest),
        Some("latest") => consumed.offset_reset(OffsetReset::Latest),
        Some("none") => consumed.offset_reset(OffsetReset::None),
        Some(other) => return Err(format!("unknown reset {other}").into()),
    })
}
