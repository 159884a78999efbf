//! Builds and starts an exact plan without faults, and returns the messages with which it is rejected.

use std::time::Duration;

use millstream::ErrorKind;
use millstream::prelude::*;
use millstream::testing::{Faults, Simulator};

use super::super::build;
use super::super::case::{BACKLOG_ORIGIN_MS as ORIGIN, with_topics};
use super::super::plan::{APPLICATION, Input, Op, Plan, partition, source_topic};
use super::producers;

/// The model must know every topic. One that `exact()` adds to a direct branch therefore counts as a rejection, whose edit
/// puts it into the plan.
pub(super) const ADDED_TOPIC: &str = "the model lacks an added topic";

/// Returns the rejections of `build()`, or else that of a processor's `init` or of the first row of a table.
pub(super) fn of_topology(plan: &Plan) -> Result<Vec<String>, String> {
    let topology = match build::declare(plan, plan.nodes.len(), Some(plan.output_node()), ORIGIN)?.build() {
        Ok(topology) => topology,
        Err(error) => return Ok(error.violations.iter().map(ToString::to_string).collect()),
    };
    if let [warning, ..] = topology.warnings() {
        return Err(format!("an exact topology has a warning: {warning}"));
    }
    let sources = topology.plan().source_topics();
    let added = sources
        .iter()
        .filter(|source| source.topic.name().ends_with("-direct-repartition"));
    let added =
        Vec::from_iter(added.map(|source| format!("combinations/build/: {ADDED_TOPIC}: {}", source.topic.name())));
    if !added.is_empty() && plan.exact.iter().all(|exact| !exact.keeps_added_topics) {
        return Ok(added);
    }
    let has_punctuation = plan.nodes.iter().any(|node| matches!(node.op, Op::Punctuate { .. }));
    if has_punctuation && let Err(error) = TopologyTestDriver::new(&topology) {
        return Ok(vec![error.to_string()]);
    }
    of_first_row(plan)
}

/// Returns the error of a row whose time is in seconds.
fn of_first_row(plan: &Plan) -> Result<Vec<String>, String> {
    let Some(table) = plan.sources().find(|source| plan.has_time_in_seconds(*source)) else {
        return Ok(Vec::new());
    };
    let mut plan = plan.clone();
    plan.exact_mut().has_default_handler = true;
    let driver = TopologyTestDriver::new(&build::topology(&plan, ORIGIN)?).map_err(|error| error.to_string())?;
    let piped = driver.pipe_at(&source_topic(table), 0_i64, 0_i64, ORIGIN);
    match piped.and_then(|()| driver.finish()) {
        Ok(_) => Err("a time in seconds is accepted".to_owned()),
        Err(error) => Ok(vec![error.to_string()]),
    }
}

/// Returns the rejection of a start on the whole input, if that has misplaced records.
pub(super) fn of_input(plan: &Plan) -> Result<Option<String>, String> {
    let is_placed = |record: &Input| {
        plan.producers(record.source).is_repartitioned
            || plan.source_partition(record) == partition(record.key, plan.partitions)
    };
    if plan.input.iter().all(is_placed) {
        return Ok(None);
    }
    // The runs that follow report any other error.
    let mut errors = errors_of_start(plan.clone())?.into_iter();
    let rejection = errors.find(|error| error.kind() == ErrorKind::IncorrectlyPartitioned);
    Ok(rejection.map(|error| error.to_string()))
}

/// Starts one instance on the whole input.
pub(super) fn errors_of_start(mut plan: Plan) -> Result<Vec<millstream::Error>, String> {
    // Start-up leaves a few misplaced keys to a handler that continues, and a plan has only a few keys.
    plan.ingress = Default::default();
    plan.exact_mut().has_default_handler = true;
    let simulator = Simulator::new(StreamsConfig::new(APPLICATION), build::topology(&plan, ORIGIN)?);
    let mut simulator = with_topics(simulator, &plan, std::slice::from_ref(&plan), ORIGIN);
    for record in &plan.input {
        simulator = producers::feed(simulator, &plan, record, (ORIGIN, Duration::ZERO));
    }
    let mut errors = Vec::new();
    let run = simulator.instances(1).faults(Faults::none()).script(0, false, |stage| {
        for _ in 0..60_000 {
            errors = stage.advance(millis(1))?;
            if !errors.is_empty() || stage.has_started(0) {
                return Ok(());
            }
        }
        Err("start-up does not end".to_owned())
    });
    run.map_err(|failure| failure.to_string())?;
    Ok(errors.into_iter().map(|(_, error)| error).collect())
}
