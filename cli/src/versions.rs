//! The `promote` and `retire` commands, which change the roles of a service's versions.
use std::{
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use millstream::{
    ErrorKind,
    cluster::{Cluster, ClusterError},
    internal::versions::{self, Outcome, Program, RowCounts, Service, Switch},
    versions::{InDoubt, Promotion},
};
use serde_json::json;

use crate::{
    admin::ClusterAdmin,
    arguments::Reset,
    escape::escape,
    failure::{Exit, Failure, Result},
    moment::{Begin, format_time},
    reset,
    terminal::Terminal,
};

/// How long the instances of a retired version may take to leave their group. It exceeds the default session timeout.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn failure(error: millstream::Error) -> Failure {
    let mut causes = std::iter::successors(std::error::Error::source(&error), |cause| cause.source());
    match causes.find_map(|cause| cause.downcast_ref::<ClusterError>()) {
        Some(cause) => cause.clone().into(),
        None if error.kind() == ErrorKind::TopologyChanged => Failure::new(Exit::Refused, error.to_string()),
        None => Failure::new(Exit::Unreachable, error.to_string()),
    }
}

/// Reads the service of a version.
pub(crate) fn service(cluster: &dyn Cluster, id: &str) -> Result<Service> {
    let service = versions::service(cluster, id).map_err(failure)?;
    let message = format!(
        "{} has never started with a journal: check its ID and --bootstrap",
        escape(id)
    );
    service
        .versions
        .contains_key(id)
        .then_some(service)
        .ok_or(Failure::new(Exit::Missing, message))
}

#[derive(Clone, Copy, ValueEnum)]
enum Force {
    /// Write them from the new version; some may then be written twice.
    Repeat,
    /// Do not write them; some may then be missing.
    Omit,
}

#[derive(Args)]
pub(crate) struct Promote {
    /// The application ID of a running follower.
    #[arg(value_name = "APP")]
    application: String,
    /// Replace a live version that cannot run, and say what to do with the results that it may not have written.
    #[arg(long, value_name = "IN_DOUBT")]
    force: Option<Force>,
    /// Promote it even if results near the switch may be repeated or missing.
    #[arg(long)]
    accept_doubt: bool,
    /// Promote it even if it lacks input or rows, or if `--force repeat` cannot repeat its calls.
    #[arg(long)]
    accept_incomplete: bool,
    /// How long to wait.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u32,
    /// Only show what would be done.
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long)]
    yes: bool,
}

impl Promote {
    pub(crate) fn run(&self, cluster: &dyn Cluster, terminal: &mut Terminal<'_>) -> Result {
        let (id, service) = (&self.application, service(cluster, &self.application)?);
        let mut promotion = Promotion::of(id).timeout(Duration::from_secs(self.timeout.into()));
        promotion = match self.force {
            Some(Force::Repeat) => promotion.force(InDoubt::Repeat),
            Some(Force::Omit) => promotion.force(InDoubt::Omit),
            None => promotion,
        };
        if self.accept_incomplete {
            promotion = promotion.accept_incomplete();
        }
        if self.accept_doubt {
            promotion = promotion.accept_doubt();
        }
        let Some(switch) = versions::plan(&promotion, service.clone()).map_err(failure)? else {
            return terminal.print(|| format!("{id} is live already\n"), || json!({"live": id}));
        };
        if !confirm(terminal, &describe(&service, &switch), (self.dry_run, self.yes))? {
            return Ok(());
        }
        let outcome = versions::run(&promotion, cluster).map_err(failure)?;
        let Some(outcome) = outcome else {
            return terminal.print(|| format!("{id} is live already\n"), || json!({"live": id}));
        };
        let in_doubt = outcome.in_doubt().map(|range| [*range.start(), *range.end()]);
        let caveats = Vec::from_iter(outcome.findings.iter().map(ToString::to_string));
        terminal.print(
            || report(&outcome, switch.force),
            || json!({"live": id, "clock": outcome.clock, "in_doubt": in_doubt, "caveats": caveats, "rows": outcome.rows}),
        )
    }
}

fn report(outcome: &Outcome, force: Option<InDoubt>) -> String {
    let (id, to) = (&outcome.to, outcome.clock);
    let summary = match (outcome.in_doubt_from, force) {
        (None, _) if outcome.findings.is_empty() => "no result is repeated or missing".to_owned(),
        (None, _) => format!("it has taken over at the event time {to}, with these caveats:"),
        (Some(from), Some(InDoubt::Repeat)) => format!("results of the event times {from} to {to} may be repeated"),
        (Some(from), _) => format!("results of the event times {from} to {to} may be missing"),
    };
    let mut lines = vec![format!("{id} is live; {summary}")];
    lines.extend(outcome.findings.iter().map(ToString::to_string));
    for (table, counts) in &outcome.rows {
        let RowCounts {
            written,
            deleted,
            left,
            irreversible,
        } = counts;
        lines.push(format!(
            "rows of {table}: {written} written, {deleted} deleted, {left} left because {id} lacks their input"
        ));
        lines.extend((*irreversible > 0).then(|| {
            format!("a rollback cannot restore {irreversible} of them: neither the topic nor the old version had their earlier values")
        }));
    }
    lines.iter().map(|line| escape(line) + "\n").collect()
}

/// Returns a verdict for each output, and what only the switch itself can show.
fn verdicts(new: &Program, switch: &Switch) -> Vec<String> {
    let (Some(plan), Some(paths)) = (&switch.plan, &new.paths) else {
        return Vec::from_iter(
            switch
                .plan
                .iter()
                .flat_map(|plan| &plan.findings)
                .map(ToString::to_string),
        );
    };
    let mut lines = Vec::from_iter(plan.findings.iter().map(ToString::to_string));
    for (output, own) in paths.outputs.iter().filter(|(output, _)| !output.is_empty()) {
        if plan.findings.iter().any(|found| found.output == *output) {
            continue;
        }
        let known_from = plan.tables.get(output).map(|cut| cut.writes_from.max(cut.deletes_from));
        let how = match (plan.cuts.get(output), known_from) {
            (_, Some(time @ 1..)) => format!("; rows from before {} may stay as they are", format_time(time)),
            (_, Some(_)) => String::new(),
            (Some(cut), _) if cut.written_until() > switch.clock => {
                "; results that have been written are not repeated".to_owned()
            }
            (Some(_), _) => format!("; the results that {} still holds are written", switch.from),
            _ if own.timers.is_empty() => String::new(),
            _ => " if the pending timers match, which the switch checks".to_owned(),
        };
        lines.push(format!("{output} is exact{how}"));
    }
    if switch.force.is_some() {
        lines.push(format!("work that {} has not finished is in doubt", switch.from));
        let calls = match switch.force {
            Some(InDoubt::Repeat) => &paths.unrepeatable,
            _ => &paths.side_effects,
        };
        let calls = calls.join(", ");
        lines.extend((!calls.is_empty()).then(|| format!("for that work, the calls of {calls} may be lost")));
    }
    lines
}

fn describe(service: &Service, switch: &Switch) -> Vec<String> {
    let Switch { from, to, .. } = switch;
    let old = service
        .versions
        .get(from)
        .map(|old| old.program.clone())
        .unwrap_or_default();
    let mut plan = vec![match (switch.force, old.obstacle) {
        (Some(_), _) => format!("retire {from} for good, and make {to} live once it has caught up"),
        (None, Some(obstacle)) => format!("make {to} live, and retire {from} for good, because {obstacle}"),
        (None, None) => format!("make {to} live, and {from} its follower"),
    }];
    let tables = switch.published_tables.iter();
    plan.extend(
        tables.map(|topic| format!("write the rows of {to} to the table {topic}, and delete the keys that it lacks")),
    );
    plan.extend(
        service
            .versions
            .get(to)
            .into_iter()
            .flat_map(|new| verdicts(&new.program, switch)),
    );
    if let Some(Err(error)) = switch.plan.as_ref().map(|plan| plan.require_consent(switch)) {
        plan.extend(error.message().rsplit("; ").next().map(str::to_owned));
    }
    let since = |id: &String| service.versions.get(id).map(|version| version.role_since);
    if old.corrects && since(from) == since(to) {
        plan.push(format!("undo the corrections of {from}: {to} still has the records that they dropped or replaced, also of erased keys"));
    }
    plan
}

/// Shows a plan, and returns whether to carry it out.
fn confirm(terminal: &mut Terminal<'_>, plan: &[String], (is_dry_run, yes): (bool, bool)) -> Result<bool> {
    terminal.print(
        || plan.iter().map(|line| escape(line) + "\n").collect(),
        || json!({"plan": plan}),
    )?;
    match is_dry_run {
        true => terminal.line("nothing was changed (--dry-run)").map(|()| false),
        false => terminal.confirm(yes).map(|()| true),
    }
}

#[derive(Args)]
pub(crate) struct Retire {
    /// The application ID of a version that is not live.
    #[arg(value_name = "APP")]
    application: String,
    /// Also delete its local state in this directory.
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Only show what would be done.
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long)]
    yes: bool,
}

impl Retire {
    pub(crate) fn run(&self, cluster: &dyn Cluster, terminal: &mut Terminal<'_>) -> Result {
        let (id, service) = (&self.application, service(cluster, &self.application)?);
        service.check_unused(id).map_err(failure)?;
        let plan = [format!(
            "stop {id} for good, and delete its group, its journals and its other internal topics"
        )];
        if !confirm(terminal, &plan, (self.dry_run, self.yes))? {
            return Ok(());
        }
        versions::retire(cluster, id).map_err(failure)?;
        let args = Reset {
            topic_from: Vec::new(),
            application: id.clone(),
            from: Begin::Earliest,
            state_dir: self.state_dir.clone(),
            internal_topic: Vec::new(),
            accept_loss: true,
            dry_run: false,
            yes: true,
        };
        let (mut admin, began) = (ClusterAdmin::open(cluster)?, Instant::now());
        let kept = loop {
            match reset::remove(cluster, &mut admin, &args, service.name == *id) {
                Err(running) if running.exit == Exit::Refused && began.elapsed() < STOP_TIMEOUT => {
                    thread::sleep(Duration::from_millis(200))
                }
                kept => {
                    break kept.map_err(|failure| {
                        failure.during("the version is retired, but not deleted; repeat the command")
                    })?;
                }
            }
        };
        for topic in &kept {
            terminal.line(&format!(
                "kept {}, which may belong to another application",
                escape(topic)
            ))?;
        }
        terminal.print(
            || format!("{id} is retired; delete its state directory on each host\n"),
            || json!({"retired": id, "kept": kept}),
        )
    }
}
