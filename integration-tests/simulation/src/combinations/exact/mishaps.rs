//! Mistakes that only a run reveals. Each is made in a copy of an accepted plan, and then corrected as its error advises.

use millstream::dsl::topology::Risk;
use millstream::prelude::*;

use super::super::build;
use super::super::case::BACKLOG_ORIGIN_MS as ORIGIN;
use super::super::plan::{OUTPUT, Plan};
use super::super::warm_start::WarmStart;
use super::rejections::errors_of_start;

#[derive(Clone, Copy, Debug)]
pub(super) enum Mishap {
    DynamicTopic,
    CutOverInSeconds,
    HistoryInSeconds,
}

impl Mishap {
    pub(super) const ALL: [Self; 3] = [Self::DynamicTopic, Self::CutOverInSeconds, Self::HistoryInSeconds];

    /// Returns the name of the correction, or `None` if the plan cannot have this mistake.
    pub(super) fn make_and_correct(self, plan: &Plan) -> Result<Option<&'static str>, String> {
        let (advice, name) = match self {
            Self::DynamicTopic => ("builder.accept(Risk::OutputOrder)", "accept a dynamic topic"),
            Self::CutOverInSeconds => ("pass a later cut-over", "convert a cut-over"),
            Self::HistoryInSeconds => ("give the rows times in milliseconds", "convert a history"),
        };
        let errors = |is_corrected| match self {
            Self::DynamicTopic => choose_output(plan, is_corrected),
            _ => self.load_history(plan, is_corrected),
        };
        let Some((before, after)) = errors(false)?.zip(errors(true)?) else {
            return Ok(None);
        };
        if !before.contains(advice) || !before.contains("src/combinations/") {
            return Err(format!("{self:?} is not rejected with its remedy and line: {before}"));
        }
        match after.is_empty() {
            true => Ok(Some(name)),
            false => Err(format!("the remedy of {self:?} does not help: {after}")),
        }
    }

    fn load_history(self, plan: &Plan, is_corrected: bool) -> Result<Option<String>, String> {
        let in_seconds = |time: i64| (ORIGIN + time) / 1_000 - ORIGIN;
        let mut plan = plan.clone();
        let mut cut_over = 1 + plan.input.iter().map(|row| plan.kafka_time(row)).max().unwrap_or(0);
        match self {
            _ if is_corrected => {}
            Self::CutOverInSeconds => cut_over = in_seconds(cut_over),
            _ => plan.input.iter_mut().for_each(|row| row.time = in_seconds(row.time)),
        }
        plan.warm_start = Some(WarmStart::of_all_sources(&plan, cut_over));
        // Not every operator can have a history.
        if build::topology(&plan, ORIGIN).is_err() {
            return Ok(None);
        }
        let errors = errors_of_start(plan)?.into_iter();
        let of_history = errors.filter(|error| error.kind() == millstream::ErrorKind::Configuration);
        Ok(Some(of_history.map(|error| error.to_string()).collect()))
    }
}

/// Lets another source choose the plan's output topic.
fn choose_output(plan: &Plan, is_corrected: bool) -> Result<Option<String>, String> {
    let builder = build::declare(plan, plan.nodes.len(), Some(plan.output_node()), ORIGIN)?;
    (builder.stream::<i64, i64>("stray")).to_dynamic(|_, _| OUTPUT.to_owned());
    if is_corrected {
        builder.accept(Risk::OutputOrder);
    }
    // `build()` itself rejects a second `to_dynamic`.
    let Some(topology) = builder.build().ok().filter(|_| !plan.accepts(Risk::OutputOrder)) else {
        return Ok(None);
    };
    let driver = TopologyTestDriver::new(&topology).map_err(|error| error.to_string())?;
    // A topology that sorts holds the record until the input ends.
    let piped = (driver.pipe_at("stray", 0_i64, 0_i64, ORIGIN)).and_then(|_| driver.finish());
    Ok(Some(piped.err().map(|error| error.to_string()).unwrap_or_default()))
}
