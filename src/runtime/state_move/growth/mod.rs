//! Implements `move_state_from`: moves the state of a stopped application to this one, which has more partitions.
//!
//! Records are copied from the old changelogs to the new changelogs, so the move needs no local disk. The old
//! application's data is only read. Everything that can prevent the move is checked before the first write. The input
//! offsets are committed last, after the copy has been verified.

mod copy;
mod digest;
mod offsets;
mod plan;
mod rows;

use std::time::Duration;

use copy::{Progress, Writer};
use plan::Plan;

use super::reader::Reader;
use crate::{
    cluster::{Admin, Cluster, GroupAdmin},
    config::StreamsConfig,
    dsl::{engine::Topology, operators::request_headers::METADATA_MAX_AGE, topology::growth::Obstacle},
    error::{Error, ErrorKind, Result},
    runtime::{
        deployment::{AttemptResult, ClusterAdmin, Failure},
        startup::Startup,
    },
};

const POLL: Duration = Duration::from_millis(2);
const BACKOFF: Duration = Duration::from_millis(100);
const RESTART_ADVICE: &str = "the old state is unchanged; start the move again under an unused application ID";

struct StateMove<'a> {
    reader: Reader<'a>,
    groups: Box<dyn GroupAdmin>,
    topology: &'a Topology,
    /// The ID of the old application.
    from: &'a str,
    has_connectors: bool,
    /// In a dry run, the first error that would disappear if the old application were drained and stopped.
    not_ready: Option<Error>,
    /// Whether the current attempt has fenced other instances.
    has_claimed: bool,
}

/// Moves the state if `move_state_from` is set, and blocks until it has moved. A dry run ends with `ShutdownRequested`.
pub(crate) fn run(
    startup: &Startup<'_>,
    (cluster, admin): (&dyn Cluster, &mut dyn Admin),
    topology: &Topology,
    config: &StreamsConfig,
    has_connectors: bool,
) -> Result<()> {
    let Some(from) = &config.move_state_from else {
        return Ok(());
    };
    // The old application may have used transactions, and the copy always does.
    let config = &config.clone().read_committed(true);
    let reader = Reader {
        startup,
        cluster,
        admin,
        config,
    };
    let Some(groups) = cluster.group_admin(&reader.client_id())? else {
        let message = "move_state_from needs a cluster that implements Cluster::group_admin";
        return Err(Error::new(ErrorKind::Configuration, message));
    };
    let mut mover = StateMove {
        reader,
        groups,
        topology,
        from,
        has_connectors,
        not_ready: None,
        has_claimed: false,
    };
    let mut stalled: Option<(Duration, Option<Progress>)> = None;
    startup.repeat(|_| {
        let Err(failure) = mover.attempt() else { return Ok(None) };
        let is_temporary = !matches!(failure, Failure::Fatal(_));
        let is_contested = std::mem::take(&mut mover.has_claimed) && is_temporary;
        // The failure may mean that another instance has taken over or completed the move, so check its progress.
        let timeout = is_contested.then_some(config.transaction_timeout);
        let progress = mover.await_progress(timeout.unwrap_or_default()).ok().flatten();
        if progress.as_ref().is_some_and(|progress| progress.is_done) && !config.move_dry_run {
            return Ok(None);
        }
        let now = startup.clock.now().elapsed;
        stalled.take_if(|(_, known)| progress.is_some() && *known != progress);
        let in_time = now < stalled.get_or_insert((now, progress)).0 + config.startup_timeout;
        match failure {
            Failure::Retriable(error) | Failure::Pending(error) if in_time => {
                tracing::warn!("the move of the state will be retried: {}", error.message());
                Ok(Some(super::BACKOFF))
            }
            Failure::Retriable(error) | Failure::Pending(error) | Failure::Fatal(error) => Err(error),
            Failure::Unfinished(pause) => Ok(Some(pause)),
        }
    })
}

impl StateMove<'_> {
    fn attempt(&mut self) -> AttemptResult {
        let (config, from) = (self.reader.config, self.from);
        let dry_run = |report: &str| {
            tracing::info!("dry run: {report}");
            let error = Error::new(ErrorKind::ShutdownRequested, format!("dry run: {report}"));
            Failure::Fatal(error.advised("start without move_dry_run"))
        };
        let progress = match Progress::read(&mut self.reader)? {
            Some(progress) if progress.from != from => {
                let cause = format!("this application has state from {}", progress.from);
                return Err(rejection(cause, RESTART_ADVICE));
            }
            Some(progress) if progress.is_done && config.move_dry_run => return Err(dry_run("the state has moved")),
            Some(progress) if progress.is_done => return Ok(()),
            progress => progress,
        };
        self.not_ready = None;
        let mut plan = self.plan()?;
        self.check_target(&plan, progress.as_ref())?;
        let mut report = Vec::new();
        for store in &mut plan.stores {
            report.push(store.check_rows(&mut self.reader)?);
        }
        if config.move_dry_run {
            let report = report.join("; ");
            return Err(match self.not_ready.take() {
                Some(error) => {
                    tracing::info!("dry run: all rows of {from} can move: {report}");
                    Failure::Fatal(error)
                }
                None => dry_run(&format!("the state of {from} can move: {report}")),
            });
        }
        self.execute(&plan)
    }

    fn execute(&mut self, plan: &Plan) -> AttemptResult {
        let clock = self.reader.startup.clock;
        let began = clock.now().elapsed;
        self.create_topics(plan)?;
        for (index, store) in plan.stores.iter().enumerate() {
            self.has_claimed = true;
            Writer::claim(self, plan, &store.target)?.copy(&mut self.reader, index, store)?;
        }
        for store in &plan.stores {
            store.verify(&mut self.reader)?;
        }
        if self.topology.has_requests() {
            // A client that still partitions by the old count sends its request to a task without the state. Wait until
            // clients have refreshed their metadata, so that the next `plan` finds all such requests.
            clock.sleep_until(began + 2 * METADATA_MAX_AGE);
        }
        // Plan again, to learn the IDs of the new topics and to detect whether the old application ran meanwhile.
        let current = self.plan()?;
        let Some(first) = current.offsets.first() else {
            return Ok(());
        };
        let mut writer = Writer::claim(self, &current, &first.partition.topic)?;
        self.check_target(&current, Some(&writer.progress))?;
        writer.finish(&self.reader, &current.offsets)?;
        tracing::info!(
            from = self.from,
            "the state has moved; the old application must stay stopped"
        );
        Ok(())
    }

    /// Returns the stored progress once the move is done, or once the progress has not changed for `timeout`.
    fn await_progress(&mut self, timeout: Duration) -> AttemptResult<Option<Progress>> {
        let (startup, mut known) = (self.reader.startup, Progress::read(&mut self.reader)?);
        let mut since = startup.clock.now().elapsed;
        while !known.as_ref().is_some_and(|known| known.is_done) && startup.clock.now().elapsed < since + timeout {
            std::thread::sleep(BACKOFF);
            let current = Progress::read(&mut self.reader)?;
            if current != known {
                (known, since) = (current, startup.clock.now().elapsed);
            }
        }
        Ok(known)
    }

    fn cluster_admin(&mut self) -> ClusterAdmin<'_> {
        ClusterAdmin {
            groups: self.groups.as_mut(),
            topics: self.reader.admin,
        }
    }

    /// Reports that the old application is not drained and stopped. A dry run only records this and continues, so that
    /// it can check the rows of a running application.
    fn fail_unless_dry_run(&mut self, failure: Failure) -> AttemptResult {
        match failure {
            Failure::Fatal(error) | Failure::Retriable(error) if self.reader.config.move_dry_run => {
                self.not_ready.get_or_insert(error);
                Ok(())
            }
            failure => Err(failure),
        }
    }
}

/// Polls an operation until it ends, or makes no progress within the start-up timeout.
fn poll_to_completion<T>(
    startup: &Startup<'_>,
    config: &StreamsConfig,
    mut poll: impl FnMut() -> AttemptResult<T>,
) -> AttemptResult<T> {
    let (mut result, mut since) = (Err(Failure::Unfinished(POLL)), startup.clock.now().elapsed);
    let polled = startup.repeat(|now| {
        result = poll();
        Ok(match result {
            Err(Failure::Unfinished(pause)) => {
                since = now.elapsed;
                Some(pause)
            }
            Err(Failure::Pending(_)) => (now.elapsed < since + config.startup_timeout).then_some(POLL),
            _ => None,
        })
    });
    polled.map_err(Failure::Fatal).and(result)
}

/// Classifies an error of the [`Reader`].
fn failure(error: Error) -> Failure {
    match error.kind() {
        ErrorKind::Retry => Failure::Retriable(error),
        _ => Failure::Fatal(error),
    }
}

fn rejection(cause: impl std::fmt::Display, remedy: &'static str) -> Failure {
    let message = format!("the state cannot move: {cause}");
    Failure::Fatal(Error::new(ErrorKind::TopologyChanged, message).advised(remedy))
}

fn store_rejection(store: &str, Obstacle(cause, remedy): Obstacle) -> Failure {
    rejection(format_args!("store {store}: {cause}"), remedy)
}
