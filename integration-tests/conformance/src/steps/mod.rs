//! Builds the topology of a case through the public DSL. A case lists *steps*, each of which is one call of the DSL
//! (`README.md`, sections 3 and 5).
use std::{any::Any, collections::HashMap, sync::Arc};

use millstream_dsl::{
    engine::{Handlers, LogAndContinue},
    stream::{Named, StreamsBuilder},
    topology::{BuildError, Optimizations, StoreFormat, Topology, TopologyConfig, UpgradeFrom, ViolationKind},
};
use millstream_state::StoreBackend;
use serde_json::{Value as Json, json};

use crate::{
    arguments::Args,
    like::{DynConvert, DynSerde},
    recorder::Recorder,
    serdes::SerdeKind,
    value::Dyn,
};

mod catalogue;
mod cogrouped;
mod grouped;
mod joins;
mod low_level;
mod options;
mod sources;
mod stock;
mod stock_stores;
mod stock_values;
mod stores;
mod streams;
mod tables;
mod types;
mod windows;
pub(crate) use catalogue::{Catalogue, StoreSerdes};

pub(crate) enum BuildFailure {
    /// The runner or the DSL does not know a step: the case fails.
    Unsupported(String),
    /// The DSL rejects the topology, which a case may expect.
    Rejected { category: &'static str, message: String },
}

type BuildResult<T> = Result<T, BuildFailure>;

impl From<String> for BuildFailure {
    fn from(why: String) -> Self {
        Self::Unsupported(why)
    }
}

/// The type-erased result of a step, such as a `KStream`, `KTable` or `KGroupedStream`.
pub(crate) trait Handle: Any {
    /// Applies a step whose input is this handle.
    fn step(&self, a: Args<'_>, ctx: &mut StepContext<'_>) -> BuildResult<StepOutput>;
}

impl dyn Handle {
    pub(crate) fn as_any(&self) -> &dyn Any {
        self
    }
}

/// A shared handle, because several steps may have the same input.
pub(crate) type SharedHandle = std::rc::Rc<dyn Handle>;

pub(crate) enum StepOutput {
    Nothing,
    One(SharedHandle),
    /// The branches of a `split` step, each with the ID by which later steps refer to it.
    Several(Vec<(String, SharedHandle)>),
}

impl StepOutput {
    pub(crate) fn one(handle: impl Handle) -> Self {
        Self::One(std::rc::Rc::new(handle))
    }
}

/// The state of a topology that is being built. `handles` holds the result of each earlier step, by step ID.
pub(crate) struct StepContext<'a> {
    pub(crate) case: &'a Json,
    pub(crate) builder: StreamsBuilder,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) catalogue: Catalogue,
    handles: HashMap<String, SharedHandle>,
}

pub(crate) struct BuiltTopology {
    pub(crate) topology: Topology,
    pub(crate) catalogue: Catalogue,
}

pub(crate) fn build(case: &Json, recorder: &Arc<Recorder>) -> BuildResult<BuiltTopology> {
    let config = topology_config(Args(&case["config"]))?;
    if case["api"] == "topology" {
        let mut catalogue = Catalogue::default();
        let topology = low_level::build(case, &mut catalogue)?;
        return Ok(BuiltTopology { topology, catalogue });
    }
    let mut ctx = StepContext {
        case,
        builder: StreamsBuilder::like_kafka_streams_with_config(config),
        recorder: recorder.clone(),
        catalogue: Catalogue::default(),
        handles: HashMap::new(),
    };
    // The application's default serdes are string serdes.
    let text = SerdeKind::parse("string")?;
    ctx.builder.default_serde(DynSerde::<Dyn>::new(text.clone()));
    ctx.builder.default_serde(DynSerde::<Option<Dyn>>::new(text));
    for step in case["topology"].as_array().into_iter().flatten() {
        ctx.step(Args(step))?;
    }
    let topology = ctx.builder.build().map_err(|e| to_build_failure(&e))?;
    ctx.catalogue.resolve(&topology);
    Ok(BuiltTopology {
        topology,
        catalogue: ctx.catalogue,
    })
}

/// Maps a DSL build error to the error category of the case format.
fn to_build_failure(error: &BuildError) -> BuildFailure {
    // Java reports only the first violation.
    let category = match error.violations.first().map(|v| v.kind) {
        Some(ViolationKind::Argument) => "invalid-argument",
        Some(ViolationKind::State) => "illegal-state",
        _ => "invalid-topology",
    };
    BuildFailure::Rejected {
        category,
        message: error.to_string(),
    }
}

/// Returns the topology configuration, rejecting unknown settings.
fn topology_config(config: Args<'_>) -> BuildResult<TopologyConfig> {
    config.allow_fields(&[
        "application_id",
        "cache_bytes",
        "optimization",
        "max_task_idle_ms",
        "timestamp_extractor",
        "deserialization_handler",
        "processing_handler",
        "production_handler",
        "dlq_topic",
        "wall_clock_ms",
        "emit_interval_ms",
        "explicit_names",
        "processing_handler_global",
        "store_kind",
        "store_format",
        "upgrade_from",
    ])?;
    Ok(TopologyConfig {
        optimizations: Optimizations::parse(config.text_or("optimization", "none"))?,
        require_explicit_names: config.flag("explicit_names").unwrap_or(false),
        default_backend: match config.text_or("store_kind", "persistent") {
            "persistent" => StoreBackend::Persistent,
            "in-memory" => StoreBackend::InMemory,
            other => return Err(format!("unknown kind of stores {other}").into()),
        },
        store_format: match config.text_or("store_format", "DEFAULT") {
            "DEFAULT" => StoreFormat::Default,
            "HEADERS" => StoreFormat::Headers,
            other => return Err(format!("unknown format of stores {other}").into()),
        },
        upgrade_from: config.text("upgrade_from").map(UpgradeFrom::parse).transpose()?,
    })
}

pub(crate) fn handlers(config: Args<'_>) -> Result<Handlers, String> {
    let mut handlers = Handlers::default();
    let should_continue = |field: &str| match config.text_or(field, "fail") {
        "fail" => Ok(false),
        "continue" => Ok(true),
        other => Err(format!("unknown handler {other}")),
    };
    if should_continue("deserialization_handler")? {
        handlers.deserialization = Arc::new(LogAndContinue);
    }
    if should_continue("processing_handler")? {
        handlers.processing = Arc::new(LogAndContinue);
    }
    if should_continue("production_handler")? {
        handlers.production = Arc::new(LogAndContinue);
    }
    handlers.processing_of_global_tables = config.flag("processing_handler_global").unwrap_or(false);
    handlers.dead_letter_topic = config.text("dlq_topic").map(Into::into);
    Ok(handlers)
}

/// Returns the serde name of a topic of the case. `part` is `key` or `value`.
pub(crate) fn topic_serde<'a>(case: &'a Json, topic: &str, part: &str) -> &'a str {
    Args(&case["topics"])
        .nested(topic)
        .map_or("string", |t| t.text_or(part, "string"))
}

/// Returns the operator name of a step.
pub(crate) fn named(a: Args<'_>) -> Named {
    a.text("name").map_or_else(Named::generated, Named::new)
}

/// Returns the serde that the step names in `field`. The default is the string serde.
pub(crate) fn serde<T: DynConvert>(a: Args<'_>, field: &str) -> Result<DynSerde<T>, String> {
    SerdeKind::parse(a.text_or(field, "string")).map(DynSerde::new)
}

/// Returns the key or value serde (`part`) that the step names, or else the serde that the case declares for `topic`.
pub(crate) fn serde_of<T: DynConvert>(
    case: &Json,
    a: Args<'_>,
    topic: &str,
    part: &str,
) -> Result<DynSerde<T>, String> {
    let name = a
        .text(&format!("{part}_serde"))
        .unwrap_or_else(|| topic_serde(case, topic, part));
    SerdeKind::parse(name).map(DynSerde::new)
}

impl StepContext<'_> {
    pub(crate) fn handle(&self, id: &str) -> BuildResult<SharedHandle> {
        self.handles
            .get(id)
            .cloned()
            .ok_or_else(|| BuildFailure::Unsupported(format!("no such step: {id}")))
    }

    /// Returns the second input of a join.
    pub(crate) fn other_side(&self, a: Args<'_>) -> BuildResult<SharedHandle> {
        let from = a.list("from");
        self.handle(from.get(1).ok_or_else(|| "a join with itself".to_owned())?)
    }

    fn step(&mut self, a: Args<'_>) -> BuildResult<()> {
        let outcome = match a.list("from").first() {
            Some(from) => self.handle(from)?.step(a, self)?,
            None => self.start(a)?,
        };
        match outcome {
            StepOutput::Nothing => {}
            StepOutput::One(object) => {
                if let Some(id) = a.text("id") {
                    self.handles.insert(id.to_owned(), object);
                }
            }
            StepOutput::Several(handles) => self.handles.extend(handles),
        }
        Ok(())
    }

    pub(crate) fn record_branches(&mut self, a: Args<'_>, mut names: Vec<String>) {
        names.sort();
        self.recorder.record_branches(a.text_or("id", "split"), json!(names));
    }
}

/// Returns the error for a step that the runner or the DSL does not support.
pub(crate) fn unsupported(a: Args<'_>) -> BuildFailure {
    BuildFailure::Unsupported(a.text_or("op", "a step without op").to_owned())
}
