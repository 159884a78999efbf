//! The `reset` command.
//!
//! [`plan`] inspects the application, and [`steps`] applies the plan in an order that is safe to interrupt.
mod begin;
mod plan;
mod steps;

use millstream::cluster::Cluster;
use serde_json::json;

use self::plan::Plan;
use crate::{
    admin::ClusterAdmin,
    arguments::Reset,
    failure::{Exit, Failure, Result},
    invocation::ResetOptions,
    terminal::Terminal,
};

pub(crate) fn run(
    cluster: &dyn Cluster,
    wanted: &Reset,
    options: &ResetOptions,
    terminal: &mut Terminal<'_>,
) -> Result {
    let mut admin = ClusterAdmin::open(cluster)?;
    let plan = Plan::make(cluster, &mut admin, wanted, options)?;
    terminal.print(|| plan.text(), || plan.json())?;
    if wanted.dry_run {
        return terminal.line("nothing was changed (--dry-run)");
    }
    terminal.confirm(wanted.yes)?;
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
            wanted.application, failure.message
        );
        let exit = if failure.exit == Exit::Done {
            Exit::Failed
        } else {
            failure.exit
        };
        return Err(Failure::new(exit, message));
    }
    terminal.print(
        || format!("{} has been reset\n", wanted.application),
        || json!({"application": wanted.application, "reset": true}),
    )
}
