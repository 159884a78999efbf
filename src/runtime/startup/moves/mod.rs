//! Implements `move_state_from`: moves the state of a stopped application to this one, which has more partitions.
//!
//! Records are copied from the old changelogs to the new changelogs, so the move needs no local disk. The old
//! application's data is only read. Everything that can prevent the move is checked before the first write. The input
//! offsets are committed last, after the copy has been verified.

mod copy;
mod digest;
mod offsets;
mod plan;
mod requests;
mod rows;

use std::time::Duration;

use copy::{Progress, Writer};
use plan::Plan;

use super::session::{Session, poll_to_completion};
use crate::{
    dsl::{
        internal::{moves::Obstacle, request_headers::METADATA_MAX_AGE},
        topology::Topology,
    },
    error::{Error, ErrorKind, Result},
    runtime::{
        connectors::ConnectorSetup,
        io::retry::{AttemptResult, Failure},
    },
};

const BACKOFF: Duration = Duration::from_millis(100);
const RESTART_ADVICE: &str = "the old state is unchanged; start the move again under an unused application ID";

struct StateMove<'a> {
    session: Session<'a>,
    topology: &'a Topology,
    /// The ID of the old application.
    from: &'a str,
    connectors: Option<&'a ConnectorSetup>,
    /// Whether to return before the first write.
    checks_only: bool,
    /// In a dry run, the first error that would disappear if the old application were drained and stopped.
    not_ready: Option<Error>,
    /// Whether the current attempt has fenced other instances.
    has_claimed: bool,
}

/// Moves the state if `move_state_from` is set. With `checks_only`, describes the move instead, if one is due.
/// `move_dry_run` ends with `ShutdownRequested`.
pub(crate) async fn run<'a>(
    session: Session<'a>,
    topology: &'a Topology,
    connectors: Option<&'a ConnectorSetup>,
    checks_only: bool,
) -> Result<Option<String>> {
    let (timer, config) = (session.timer, session.config);
    let Some(from) = &config.move_state_from else {
        return Ok(None);
    };
    let mut mover = StateMove {
        session,
        topology,
        from,
        connectors,
        checks_only,
        not_ready: None,
        has_claimed: false,
    };
    let mut stalled: Option<(Duration, Option<Progress>)> = None;
    loop {
        let failure = match mover.attempt().await {
            Ok(report) => return Ok(report),
            Err(failure) => failure,
        };
        let is_temporary = !matches!(failure, Failure::Fatal(_));
        let is_contested = std::mem::take(&mut mover.has_claimed) && is_temporary;
        // The failure may mean that another instance has taken over or completed the move, so check its progress.
        let timeout = is_contested.then_some(config.transaction_timeout);
        let progress = mover.await_progress(timeout.unwrap_or_default()).await.ok().flatten();
        if progress.as_ref().is_some_and(|progress| progress.is_done) && !config.move_dry_run {
            return Ok(None);
        }
        let now = timer.now().elapsed;
        stalled.take_if(|(_, known)| progress.is_some() && *known != progress);
        let in_time = now < stalled.get_or_insert((now, progress)).0 + config.startup_timeout;
        match failure {
            Failure::Retriable(error) | Failure::Pending(error) if in_time => {
                tracing::warn!("the move of the state will be retried: {}", error.message());
                timer.pause(5 * BACKOFF).await;
            }
            Failure::Retriable(error) | Failure::Pending(error) | Failure::Fatal(error) => return Err(error),
            Failure::Unfinished(pause) => timer.pause(pause).await,
        }
    }
}

impl StateMove<'_> {
    async fn attempt(&mut self) -> AttemptResult<Option<String>> {
        let (config, from) = (self.session.config, self.from);
        let dry_run = |report: &str| {
            tracing::info!("dry run: {report}");
            let error = Error::new(ErrorKind::ShutdownRequested, format!("dry run: {report}"));
            Failure::Fatal(error.advised("start without move_dry_run"))
        };
        let progress = match Progress::read(&mut self.session).await? {
            Some(progress) if progress.from != from => {
                let cause = format!("this application has state from {}", progress.from);
                return Err(rejection(cause, RESTART_ADVICE));
            }
            Some(progress) if progress.is_done && config.move_dry_run => return Err(dry_run("the state has moved")),
            Some(progress) if progress.is_done => return Ok(None),
            progress => progress,
        };
        self.not_ready = None;
        let mut plan = self.plan().await?;
        self.check_target(&plan, progress.as_ref()).await?;
        let mut report = Vec::new();
        for store in &mut plan.stores {
            report.push(store.check_rows(&mut self.session).await?);
        }
        for (topic, requests) in std::mem::take(&mut plan.resent) {
            report.push(format!(
                "{} waiting requests are written to {topic} again",
                requests.len()
            ));
        }
        let report = report.join("; ");
        if config.move_dry_run {
            return Err(match self.not_ready.take() {
                Some(error) => {
                    tracing::info!("dry run: all rows of {from} can move: {report}");
                    Failure::Fatal(error)
                }
                None => dry_run(&format!("the state of {from} can move: {report}")),
            });
        }
        match self.checks_only {
            true => Ok(Some(format!("move the state of {from}: {report}"))),
            false => self.execute(&plan).await.map(|()| None),
        }
    }

    async fn execute(&mut self, plan: &Plan) -> AttemptResult {
        let timer = self.session.timer;
        let began = timer.now().elapsed;
        self.create_topics(plan)?;
        for (index, store) in plan.stores.iter().enumerate() {
            self.has_claimed = true;
            Writer::claim(self, plan, &store.target)
                .await?
                .copy(&mut self.session, index, store)
                .await?;
        }
        for store in &plan.stores {
            store.verify(&mut self.session).await?;
        }
        if self.topology.plan().has_requests() {
            // A client that still partitions by the old count sends its request to a task without the state. Wait until
            // clients have refreshed their metadata, so that the next `plan` finds all such requests.
            timer
                .pause((began + 2 * METADATA_MAX_AGE).saturating_sub(timer.now().elapsed))
                .await;
        }
        // Plan again, to learn the IDs of the new topics and to detect whether the old application ran meanwhile.
        let mut current = self.plan().await?;
        for (topic, requests) in std::mem::take(&mut current.resent) {
            tracing::info!(
                topic,
                count = requests.len(),
                "sending the waiting requests to their new partitions"
            );
            Writer::claim(self, &current, &topic)
                .await?
                .append(&self.session, requests)
                .await?;
        }
        let Some(first) = current.offsets.first() else {
            return Ok(());
        };
        let mut writer = Writer::claim(self, &current, &first.partition.topic).await?;
        self.check_target(&current, Some(&writer.progress)).await?;
        self.copy_sink_offsets()?;
        writer.finish(&self.session, &current.offsets).await?;
        tracing::info!(
            from = self.from,
            "the state has moved; the old application must stay stopped"
        );
        Ok(())
    }

    /// Returns the stored progress once the move is done, or once the progress has not changed for `timeout`.
    async fn await_progress(&mut self, timeout: Duration) -> AttemptResult<Option<Progress>> {
        let (timer, mut known) = (self.session.timer, Progress::read(&mut self.session).await?);
        let mut since = timer.now().elapsed;
        while !known.as_ref().is_some_and(|known| known.is_done) && timer.now().elapsed < since + timeout {
            timer.pause(BACKOFF).await;
            let current = Progress::read(&mut self.session).await?;
            if current != known {
                (known, since) = (current, timer.now().elapsed);
            }
        }
        Ok(known)
    }

    /// Reports that the old application is not drained and stopped. A dry run only records this and continues, so that
    /// it can check the rows of a running application.
    fn fail_unless_dry_run(&mut self, failure: Failure) -> AttemptResult {
        match failure {
            Failure::Fatal(error) | Failure::Retriable(error) if self.session.config.move_dry_run => {
                self.not_ready.get_or_insert(error);
                Ok(())
            }
            failure => Err(failure),
        }
    }
}

fn rejection(cause: impl std::fmt::Display, remedy: &'static str) -> Failure {
    let message = format!("the state cannot move: {cause}");
    Failure::Fatal(Error::new(ErrorKind::TopologyChanged, message).advised(remedy))
}

fn store_rejection(store: &str, Obstacle(cause, remedy): Obstacle) -> Failure {
    rejection(format_args!("store {store}: {cause}"), remedy)
}
