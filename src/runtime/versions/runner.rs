//! The thread of a version that follows the record of its service. On the instance with the first task, it also coordinates
//! a promotion and deletes expired journal entries.
use std::{
    cell::{Cell, RefCell},
    ops::ControlFlow,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use super::{
    coordinator::{self, phase_timeout},
    expiry,
    log::Log,
    service::{Phase, Service, Switch},
    wait::Wait,
};
use crate::{
    clock::{Now, millis, unthrottled},
    cluster::internal::{Stopwatch, Waker},
    error::{Error, Result},
    log_throttle,
    runtime::{
        Next, State,
        io::{
            retry::{AttemptResult, Failure},
            steps::{Steps, Timer},
        },
        shared::{blueprint::Blueprint, role::SharedRole},
    },
};

const INTERVAL: Duration = Duration::from_millis(100);
/// Shorter delays by quotas are not reported to the other instances.
const MIN_DELAY_MS: i64 = 1_000;

pub(crate) struct VersionRunner {
    b: Arc<Blueprint>,
    now: Rc<Cell<Now>>,
    watcher: Steps<'static, ()>,
    /// The promotion of this version, as the watcher has last seen it.
    promotion: Rc<RefCell<Option<Switch>>>,
    /// With the request that is being coordinated.
    coordinator: Option<(i64, Job)>,
    expiry: Option<Job>,
}

struct Job {
    steps: Steps<'static, ()>,
    due: Duration,
}

impl Job {
    fn new(
        b: &Arc<Blueprint>,
        now: &Rc<Cell<Now>>,
        code: impl AsyncFnOnce(&Timer, &Blueprint) -> Result<()> + 'static,
    ) -> Self {
        let (clock, own) = (now.clone(), b.clone());
        let clock = unthrottled(&*b.cluster, move || clock.get());
        Self {
            steps: Steps::new(clock, async move |timer| code(timer, &own).await),
            due: Duration::ZERO,
        }
    }

    /// Returns when the next step is due.
    fn step(&mut self, now: Duration) -> Result<Duration> {
        if now >= self.due {
            let pause = self.steps.step()?.continue_value();
            self.due = pause.map_or(Duration::MAX, |pause| now + pause);
        }
        Ok(self.due)
    }
}

impl VersionRunner {
    pub(crate) fn new(b: Arc<Blueprint>, role: Arc<SharedRole>, waker: Arc<dyn Waker>, now: Now) -> Self {
        let (now, promotion) = (Rc::new(Cell::new(now)), Rc::<RefCell<Option<Switch>>>::default());
        let (clock, own, seen) = (now.clone(), b.clone(), promotion.clone());
        role.set_reader(waker.clone());
        let watcher = Steps::new(unthrottled(&*b.cluster, move || clock.get()), async move |timer| {
            watch(timer, &own, &role, waker, &seen).await
        });
        Self {
            b,
            now,
            watcher,
            promotion,
            coordinator: None,
            expiry: None,
        }
    }

    pub(crate) fn step(&mut self, now: Now) -> Next {
        if self.b.stop.requested()
            || self.b.stop.is_kill_requested()
            || matches!(self.b.state.state(), State::PendingShutdown | State::PendingError)
        {
            return Next::Stopped;
        }
        self.now.set(now);
        self.try_step(now.elapsed).unwrap_or_else(|error| {
            tracing::error!(%error, "stopping the instance");
            self.b.state.fail(error.that_ends());
            self.b.stop.request();
            Next::Stopped
        })
    }

    fn try_step(&mut self, now: Duration) -> Result<Next> {
        let ControlFlow::Continue(pause) = self.watcher.step()? else {
            return Ok(Next::Stopped);
        };
        let first = self.b.topology.subtopologies().first().map_or(0, |part| part.id);
        let has_first_task = (self.b.owners.assignment().partitions(first, false)).any(|partition| partition == 0);
        if !has_first_task {
            (self.coordinator, self.expiry) = (None, None);
            return Ok(Next::WaitUntil(now + pause));
        }
        let expiry = || Job::new(&self.b, &self.now, async |timer, b| expiry::run(timer, b).await);
        let due = self.expiry.get_or_insert_with(expiry).step(now)?.min(now + pause);
        let Some(switch) = self.promotion.borrow().clone() else {
            self.coordinator = None;
            return Ok(Next::WaitUntil(due));
        };
        self.coordinator.take_if(|(request, _)| *request != switch.request);
        let (_, job) = self.coordinator.get_or_insert_with(|| {
            let request = switch.request;
            let run =
                async move |timer: &Timer, b: &Blueprint| coordinator::run(timer, b, b.service_name(), &switch).await;
            (request, Job::new(&self.b, &self.now, run))
        });
        Ok(Next::WaitUntil(job.step(now)?.min(due)))
    }
}

async fn watch(
    timer: &Timer,
    b: &Blueprint,
    role: &SharedRole,
    waker: Arc<dyn Waker>,
    promotion: &RefCell<Option<Switch>>,
) -> Result<()> {
    let id = &b.config.application_id;
    let mut log = Log::new(timer, &*b.cluster, id, &role.service)?;
    log.waker = waker;
    let (mut generation, mut progress, mut wait, mut delays) = (0, None, Wait::begin(&log), None);
    loop {
        let ticket = role.unconfirmed();
        let read: AttemptResult = if ticket.is_some() {
            log.refresh().await
        } else {
            log.poll()
        };
        match read {
            Err(Failure::Fatal(error)) => return Err(error),
            Err(failure) if log_throttle::left_out(id).is_some() => {
                tracing::warn!(error = %Error::from(failure), "the role of this version cannot be read, so no task opens; retrying");
            }
            Err(_) => {}
            Ok(()) => {
                if std::mem::replace(&mut generation, log.service.generation) < generation {
                    let latest = (log.service.switch.as_ref()).map(|switch| (switch.step, switch.drained_offsets));
                    if std::mem::replace(&mut progress, latest) != latest {
                        (wait, delays) = (Wait::begin(&log), None);
                    }
                    publish(&log.service, b, role)?;
                    promotion.replace(log.service.switch.clone().filter(|switch| switch.to == *id));
                }
                ticket.into_iter().for_each(|ticket| role.confirm(ticket));
            }
        }
        if let Some(switch) = (log.service.switch.as_ref()).filter(|switch| [&switch.from, &switch.to].contains(&id)) {
            let (step, stopwatch) = (switch.step, b.cluster.throttling().stopwatch());
            let since = delays.get_or_insert((switch.expires_ms, stopwatch));
            report_delays(&mut log, step, since).await?;
        }
        // The coordinator gives a better reason, so it gets a head start. A dead candidate must not keep the service paused.
        if let Some(switch) = log
            .service
            .switch
            .as_ref()
            .filter(|switch| switch.phase > Phase::Prepare && switch.can_cancel())
            && wait.elapsed(&log) > phase_timeout(&log.service) + Duration::from_secs(2)
        {
            let (request, cause) = (
                switch.request,
                format!("{} has not completed the switch in time; see its log", switch.to),
            );
            log.cancel(request, &cause).await?;
        }
        timer.pause(INTERVAL).await;
    }
}

/// Postpones the expiry of a promotion by the delays that quotas have imposed on this instance since it was `expires_ms`.
async fn report_delays(log: &mut Log<'_>, step: i64, (expires_ms, delays): &(i64, Stopwatch)) -> Result<()> {
    let postponed_ms = expires_ms.saturating_add(millis(delays.imposed()));
    let is_outdated = |switch: &Switch| switch.step == step && postponed_ms - switch.expires_ms >= MIN_DELAY_MS;
    if !log.service.switch.as_ref().is_some_and(is_outdated) {
        return Ok(());
    }
    let change = |service: &mut Service| {
        if let Some(switch) = service.switch.as_mut().filter(|switch| is_outdated(switch)) {
            switch.expires_ms = postponed_ms;
        }
        Ok(())
    };
    match log.update(change).await {
        Err(Failure::Fatal(error)) => Err(error),
        _ => Ok(()),
    }
}

/// Passes the role to the other threads. Fails if the version is retired.
fn publish(service: &Service, b: &Blueprint, role: &SharedRole) -> Result<()> {
    let (id, switch) = (&b.config.application_id, service.switch.as_ref());
    let version = service.version(id)?;
    let (live, phase) = (&service.live, switch.map(|switch| switch.phase));
    tracing::info!(
        live,
        candidate = switch.map(|switch| &switch.to),
        ?phase,
        "this version {}",
        if live == id { "is live" } else { "follows" }
    );
    // The clock of a drain may need the watermarks of sources that a dead version no longer runs.
    let runs_sources = live == id || switch.is_some_and(|switch| switch.to == *id && switch.remains.is_some());
    let program = service
        .versions
        .get(live)
        .map(|version| version.program.clone())
        .unwrap_or_default();
    let sources = b.connectors.sources.iter().map(|source| &source.endpoint);
    let own = sources
        .filter(|s| runs_sources || !(program.connectors.contains(&s.name) || program.sources.contains(&s.topic)));
    role.publish(
        service.instruction(id, version),
        own.map(|source| source.name.clone()).collect(),
    );
    Ok(())
}
