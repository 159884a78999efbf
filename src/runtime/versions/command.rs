//! Requests a promotion or retires a version. Each is one change of the service's record, so the caller may die at any time.
use std::time::Duration;

use super::{
    log::Log,
    service::{InDoubt, Outcome, Phase, Service, Switch, Version, rejection},
    wait::Wait,
};
use crate::{
    cluster::Cluster,
    dsl::internal::IntoOrdered,
    error::{Error, ErrorKind, Result},
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            retry::{AttemptResult, BACKOFF, Failure},
            steps::Timer,
        },
    },
};

/// How many removed versions the record keeps, beside the first.
const REMOVED_VERSIONS: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) to: String,
    pub(crate) force: Option<InDoubt>,
    pub(crate) accepts_incomplete: bool,
    pub(crate) accepts_doubt: bool,
    pub(crate) timeout: Duration,
}

async fn retry<T>(timer: &Timer, mut attempt: impl AsyncFnMut() -> AttemptResult<T>) -> Result<T> {
    let deadline = timer.now().elapsed + 3 * REQUEST_TIMEOUT;
    loop {
        match attempt().await {
            Err(Failure::Retriable(_) | Failure::Pending(_)) if timer.now().elapsed < deadline => {
                timer.pause(BACKOFF).await
            }
            outcome => return Ok(outcome?),
        }
    }
}

async fn open<'a>(timer: &'a Timer, cluster: &'a dyn Cluster, id: &str) -> Result<Log<'a>> {
    retry(timer, async || Log::find(timer, cluster, id, (id, None)).await).await
}

pub(crate) async fn read(timer: &Timer, cluster: &dyn Cluster, id: &str) -> Result<Service> {
    Ok(open(timer, cluster, id).await?.service)
}

impl Request {
    /// Returns `None` if the version is live already.
    pub(crate) async fn run(&self, timer: &Timer, cluster: &dyn Cluster) -> Result<Option<Outcome>> {
        let (mut log, began) = (open(timer, cluster, &self.to).await?, timer.now());
        let mut planned = log.service.clone();
        self.add_to(&mut planned, began.wall_ms)?;
        if planned.switch != log.service.switch {
            retry(timer, async || self.check_members(&log)).await?;
        }
        // `update` calls the function again after its write. By then, the promotion may have ended.
        let mut awaited: Option<i64> = None;
        let mut change = |service: &mut Service| {
            let has_ended = |outcome: &Outcome| awaited.is_some_and(|request| outcome.request >= request);
            if !service.outcome.as_ref().is_some_and(has_ended) {
                awaited = self.add_to(service, began.wall_ms)?;
            }
            Ok(())
        };
        retry(timer, async || log.update(&mut change).await).await?;
        let Some(request) = awaited else { return Ok(None) };
        let (timeout, wait) = (
            self.timeout.saturating_sub(timer.now().elapsed - began.elapsed),
            Wait::begin(&log),
        );
        while !log.outcomes.keys().any(|ended| *ended >= request) {
            if wait.elapsed(&log) > timeout {
                log.cancel(request, "the command has timed out; see the log of that version")
                    .await?;
                break;
            }
            timer.pause(Duration::from_millis(50)).await;
            retry(timer, async || log.poll()).await?;
        }
        match log.outcomes.range(request..).next().map(|(_, outcome)| outcome) {
            Some(outcome) if outcome.to != self.to => {
                Err(rejection(format!("the promotion of {} came first", outcome.to)))
            }
            Some(Outcome {
                rejection: Some(cause), ..
            }) => Err(rejection(format!("{} was not promoted: {cause}", self.to))),
            Some(outcome) => Ok(Some(outcome.clone())),
            None => Err(Error::new(
                ErrorKind::Timeout,
                format!("the promotion of {} continues in its instances", self.to),
            )
            .advised("see their log for what it waits for, and repeat the command to await its end")),
        }
    }

    fn check_members(&self, log: &Log<'_>) -> AttemptResult {
        let live = &log.service.live;
        if !log.has_members(&self.to)? {
            return Err(rejection(format!("{} has no running instance; start it", self.to)).into());
        }
        if self.force.is_none() && !log.has_members(live)? {
            return Err(rejection(format!(
                "the live version {live} has no running instance; start it, or force the promotion"
            ))
            .into());
        }
        Ok(())
    }

    /// Returns the request to await, which may be an earlier one for the same version.
    pub(crate) fn add_to(&self, service: &mut Service, now_ms: i64) -> Result<Option<i64>> {
        let (to, from, mut copies_replies) = (&self.to, service.live.clone(), true);
        let Version { follows, program, .. } = service.version(to)?.clone();
        match service.switch.clone() {
            None if from == *to => return Ok(None),
            None => {}
            Some(other) if other.phase == Phase::Prepare && other.expires_ms < now_ms => {}
            Some(other)
                if other.to == *to && (self.force.is_none() || other.force.is_some() || !other.can_cancel()) =>
            {
                return Ok(Some(other.request));
            }
            Some(other) if self.force.is_none() => {
                return Err(rejection(format!("the promotion of {} is in progress", other.to)));
            }
            Some(other) if other.can_cancel() => {}
            // That candidate has passed the point of no return, so it can neither follow nor continue.
            Some(other) => {
                copies_replies = other.phase < Phase::Publish;
                service.retire(&other.to, format!("the forced promotion of {to} has replaced its own"));
            }
        }
        if follows.is_none_or(|follows| follows.version != from) {
            return Err(rejection(format!(
                "{to} does not follow the live version {from}; first promote the version that it follows"
            )));
        }
        let saved_tables = match self.force {
            None => service.version(&from)?.program.tables.clone(),
            Some(_) => Vec::new(),
        };
        service.end_switch(Some(format!("a request for {to} has replaced it")));
        service.switch = Some(Switch {
            request: service.generation,
            step: service.generation,
            phase: Phase::Prepare,
            from,
            to: to.clone(),
            force: self.force,
            accepts_incomplete: self.accepts_incomplete,
            accepts_doubt: self.accepts_doubt,
            copies_replies,
            saved_tables,
            published_tables: program.tables,
            expires_ms: now_ms.saturating_add(i64::try_from(self.timeout.as_millis()).unwrap_or(i64::MAX)),
            drained_offsets: 0,
            clock: 0,
            retimed: None,
            old_clock: None,
            leading_source: None,
            finished_until: [None; 2],
            remains: None,
            in_doubt_from: None,
            plan: None,
        });
        Ok(Some(service.generation))
    }
}

/// Marks a version that nothing depends on as retired, which stops its instances.
pub(crate) async fn retire(timer: &Timer, cluster: &dyn Cluster, id: &str) -> Result<()> {
    let mut log = open(timer, cluster, id).await?;
    log.service.check_unused(id)?;
    let is_removed = |version: &Version| version.retired.is_some() && version.program.sources.is_empty();
    let change = |service: &mut Service| {
        service.check_unused(id)?;
        service.retire(id, "it was removed with `millstream retire`".to_owned());
        if let Some(version) = service.versions.get_mut(id).filter(|version| !is_removed(version)) {
            *version = Version {
                retired: version.retired.take(),
                role_since: service.generation,
                ..Version::default()
            };
            // The topic of a forgotten version still names the service, so that ID can only start as a new follower.
            let removed = service
                .versions
                .iter()
                .filter(|(id, version)| is_removed(version) && **id != service.name);
            let by_age = removed.map(|(id, version)| (version.role_since, id.clone())).into_set();
            for (_, id) in by_age.iter().rev().skip(REMOVED_VERSIONS) {
                service.versions.remove(id);
            }
        }
        Ok(())
    };
    retry(timer, async || log.update(change).await).await
}
