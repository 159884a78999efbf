//! The `reset` command.
//!
//! [`plan`] inspects the application, and [`steps`] applies the plan in an order that is safe to interrupt.
mod begin;
mod ownership;
mod plan;
mod steps;

use millstream::{cluster::Cluster, internal::dsl::HistoryPlan};
use serde_json::json;

use self::plan::Plan;
use crate::{
    admin::ClusterAdmin,
    arguments::Reset,
    escape::escape,
    failure::{Exit, Failure, Result},
    terminal::Terminal,
};

pub(crate) fn run(cluster: &dyn Cluster, reset_args: &Reset, terminal: &mut Terminal<'_>) -> Result {
    let mut admin = ClusterAdmin::open(cluster)?;
    let plan = Plan::build(cluster, &mut admin, reset_args)?;
    if plan.is_version {
        let message = "a version of a service cannot be reset; rebuild its state in a follower, promote that, and use `millstream retire`";
        return Err(Failure::new(Exit::Refused, message));
    }
    terminal.print(|| plan.text(), || plan.json())?;
    let rejection = plan.rejection(reset_args.accept_loss).map(|why| escape(&why));
    if reset_args.dry_run {
        if let Some(why) = rejection {
            terminal.line(&format!("this reset would be refused: {why}"))?;
        }
        return terminal.line("nothing was changed (--dry-run)");
    }
    if let Some(why) = rejection {
        return Err(Failure::new(Exit::Refused, format!("nothing was changed: {why}")));
    }
    terminal.confirm(reset_args.yes)?;
    let mut done = Vec::new();
    let outcome = steps::apply(&mut admin, &plan, &mut |step| {
        done.push(step);
        // Finish the reset even if the output has been closed.
        let _ = terminal.line(&format!("done: {step}"));
    });
    if let Err((step, failure)) = outcome {
        let before = if done.is_empty() {
            "nothing".to_owned()
        } else {
            done.join(", ")
        };
        let message = format!(
            "the reset of {} stopped at this step: {step}: {}. Done before: {before}. Run the same command again to finish it, before \
             the application starts",
            reset_args.application, failure.message
        );
        let exit = if failure.exit == Exit::Done {
            Exit::Failed
        } else {
            failure.exit
        };
        return Err(Failure::new(exit, message));
    }
    terminal.print(
        || format!("{} has been reset\n", reset_args.application),
        || json!({"application": reset_args.application, "reset": true}),
    )
}

/// Deletes what a reset deletes, and leaves no group. Returns the topics that may belong to another application.
pub(crate) fn remove(
    cluster: &dyn Cluster,
    admin: &mut ClusterAdmin,
    args: &Reset,
    keeps_positions: bool,
) -> Result<Vec<String>> {
    let mut plan = match Plan::build(cluster, admin, args) {
        Err(failure) if failure.exit == Exit::Missing => return Ok(Vec::new()),
        plan => plan?,
    };
    plan.begin.clear();
    plan.repartition
        .retain(|topic| !keeps_positions || *topic != HistoryPlan::positions_topic(&args.application));
    steps::apply(admin, &plan, &mut |_| {}).map_err(|(step, failure)| failure.during(step))?;
    Ok(plan.left.into_keys().collect())
}
