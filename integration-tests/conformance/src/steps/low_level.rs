//! Builds the topology of a test case that uses the Processor API instead of the DSL (`README.md`, section 5).
use millstream_dsl::{
    engine::BoxError,
    engine::Record,
    processor::{Processor, ProcessorContext},
    store::{KeyValueStore, TimestampedKeyValueStore},
    stream::{Consumed, Produced},
    topology::TopologyBuilder,
};

use super::{
    BuildResult, Catalogue, StoreSerdes, sources::consumed, stock::PredefinedProcessor, stores::store,
    to_build_failure, topic_serde, unsupported,
};
use crate::{
    arguments::Args,
    expression::Expr,
    like::{DynConvert, DynSerde, Nullable},
    serdes::SerdeKind,
    value::{Dyn, FunctionFailed},
};
use millstream_dsl::topology::Topology;
use serde_json::Value as Json;

/// The processor that writes the records of a source topic to a global or read-only store.
pub(crate) struct StoreWriter {
    store: String,
    kind: StoreWriterKind,
}

#[derive(Clone)]
enum StoreWriterKind {
    Put,
    PutTimestamped(i64),
    FailIf(String),
}

impl StoreWriter {
    pub(crate) fn supplier(a: Args<'_>) -> Result<impl Fn() -> Self + Send + Sync + 'static, String> {
        let kind = match a.required("processor")? {
            "store-put" => StoreWriterKind::Put,
            "store-put-timestamped" => StoreWriterKind::PutTimestamped(a.long_or("delta", 0)),
            "fail-if" => StoreWriterKind::FailIf(a.required("text")?.to_owned()),
            other => return Err(format!("the processor {other} on a global store")),
        };
        let named = a.text_or("store_name", "");
        let store = a.list("stores").first().copied().unwrap_or(named).to_owned();
        Ok(move || Self {
            store: store.clone(),
            kind: kind.clone(),
        })
    }
}

impl Processor<Dyn, Dyn, (), ()> for StoreWriter {
    fn process(&mut self, ctx: &ProcessorContext<'_, (), ()>, r: Record<'_, Dyn, Dyn>) -> Result<(), BoxError> {
        match &self.kind {
            StoreWriterKind::Put => Ok(ctx.store::<KeyValueStore<Dyn, Dyn>>(&self.store)?.put(r.key, r.value)?),
            StoreWriterKind::PutTimestamped(delta) => {
                let store = ctx.store::<TimestampedKeyValueStore<Dyn, Dyn>>(&self.store)?;
                if r.value.is_null() {
                    store.delete(r.key)?;
                } else {
                    store.put(r.key, r.value, r.timestamp + delta)?;
                }
                Ok(())
            }
            StoreWriterKind::FailIf(text) if *text == r.value.text() => Err(FunctionFailed("fail-if".into()).into()),
            StoreWriterKind::FailIf(_) => Ok(()),
        }
    }
}

fn topic_serdes<V: DynConvert>(case: &Json, topic: &str) -> Result<(DynSerde<Dyn>, DynSerde<V>), String> {
    let kind = |part| SerdeKind::parse(topic_serde(case, topic, part));
    Ok((DynSerde::new(kind("key")?), DynSerde::new(kind("value")?)))
}

/// Builds the topology of a test case with `TopologyBuilder`, and registers the serdes of its stores in `catalogue`.
pub(crate) fn build(case: &Json, catalogue: &mut Catalogue) -> BuildResult<Topology> {
    let mut builder = TopologyBuilder::new();
    for step in case["topology"].as_array().into_iter().flatten() {
        add(case, &mut builder, Args(step), catalogue)?;
    }
    builder.build().map_err(|e| to_build_failure(&e))
}

fn add(case: &Json, builder: &mut TopologyBuilder, a: Args<'_>, catalogue: &mut Catalogue) -> BuildResult<()> {
    if let Some(name) = a.nested("store").and_then(|s| s.text("name")) {
        let serdes = StoreSerdes::of(a)?;
        catalogue.register_named(name, serdes);
    }
    let parents = a.list("parents");
    match a.text_or("op", "") {
        "addSource" => builder.add_source(a.required("name")?, consumed::<Nullable>(case, a, false)?),
        "addProcessor" => builder.add_processor(
            a.required("name")?,
            PredefinedProcessor::<Dyn, Nullable>::supplier(a)?,
            &parents,
        ),
        "addSink" => match a.text("topic_fn") {
            Some(topic_fn) => {
                let expr = Expr::parse(topic_fn)?;
                let choose = move |k: &Dyn, v: &Nullable| {
                    // A null result becomes an empty, invalid topic name, instead of the text `null`.
                    let topic = expr.apply(k, &v.to_dyn()).ok().filter(|topic| !topic.is_null());
                    topic.map_or_else(String::new, |topic| topic.text())
                };
                let (key, value) = (
                    super::serde::<Dyn>(a, "key_serde")?,
                    super::serde::<Nullable>(a, "value_serde")?,
                );
                builder.add_dynamic_sink(
                    a.required("name")?,
                    choose,
                    Produced::options().with(key, value),
                    &parents,
                );
            }
            None => {
                let topic = a.required("topic")?;
                let (key, value) = topic_serdes::<Nullable>(case, topic)?;
                builder.add_sink(a.required("name")?, Produced::topic(topic).with(key, value), &parents);
            }
        },
        "addStateStore" => builder.add_state_store(store(a)?, &a.list("processors")),
        "connect" => builder.connect(a.required("name")?, &a.list("stores")),
        "addGlobalStore" | "addReadOnlyStore" => {
            let topic = a.required("topic")?;
            let (store, source, name) = (store(a)?.logging(false), a.required("source")?, a.required("name")?);
            if a.text("op") == Some("addGlobalStore") {
                let (key, value) = topic_serdes(case, topic)?;
                let consumed = Consumed::topic(topic).with(key, value);
                builder.add_global_store(store, source, consumed, name, StoreWriter::supplier(a)?);
            } else {
                builder.add_read_only_store(
                    store,
                    source,
                    consumed(case, a, false)?,
                    name,
                    StoreWriter::supplier(a)?,
                );
            }
        }
        _ => return Err(unsupported(a)),
    }
    Ok(())
}
