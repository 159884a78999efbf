//! Lists and replays the records that an application could not process.
mod hazard;
mod ledger;
mod letter;
mod list;
mod plan;
mod replay;
pub(crate) mod scan;
mod writer;

use millstream::cluster::Cluster;

use crate::{arguments::DeadLetters, failure::Result, terminal::Terminal};

pub(crate) fn run(cluster: &dyn Cluster, command: &DeadLetters, terminal: &mut Terminal<'_>) -> Result {
    match command {
        DeadLetters::List { filter, values } => list::run(cluster, filter, *values, terminal),
        DeadLetters::Replay {
            filter,
            dry_run,
            yes,
            options,
        } => replay::run(cluster, filter, *options, *dry_run, *yes, terminal),
    }
}
