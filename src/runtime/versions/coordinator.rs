//! Takes a promotion through its phases. It runs on the candidate's instance with the first task. Each transition rests on
//! committed offsets and is a compare-and-set, so another instance can continue at any point, even beside this one.
use std::{collections::BTreeMap, time::Duration};

use super::{
    handover::Handover,
    log::Log,
    progress::Progress,
    service::{Follows, Phase, Service, Switch, Version, rejection},
    wait::Wait,
};
use crate::{
    cluster::TopicPartition,
    error::Result,
    log_throttle,
    runtime::{
        io::{
            retry::{AttemptResult, Failure, pending},
            steps::Timer,
        },
        shared::blueprint::Blueprint,
    },
    task::order::version::{SourceOffsets, results_topic},
};

const POLL: Duration = Duration::from_millis(25);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// A clock that is further ahead of the wall clock comes from a wrong timestamp.
const MAX_AHEAD_MS: i64 = 300_000;

/// Returns how long a phase may make no progress before the promotion is cancelled. It is also the most that a candidate may lag.
pub(super) fn phase_timeout(service: &Service) -> Duration {
    let running = service.versions.values().filter(|version| version.retired.is_none());
    let delay = running.map(|version| version.program.max_delay_ms).max();
    Duration::from_secs(5) + Duration::from_millis(delay.unwrap_or(0))
}

struct Coordinator<'a> {
    b: &'a Blueprint,
    log: Log<'a>,
    old: Progress,
    new: Progress,
    handover: Handover<'a>,
    is_prepared: bool,
    /// The offsets that the candidate must reach to count as close.
    targets: BTreeMap<TopicPartition, i64>,
}

/// Returns when the promotion has ended.
pub(super) async fn run(timer: &Timer, b: &Blueprint, name: &str, switch: &Switch) -> Result<()> {
    let log = Log::new(timer, &*b.cluster, &switch.to, name)?;
    let mut coordinator = Coordinator {
        b,
        old: Progress::new(&log, &switch.from)?,
        new: Progress::new(&log, &switch.to)?,
        log,
        handover: Handover::new(b),
        is_prepared: false,
        targets: BTreeMap::new(),
    };
    let mut waits_since: Option<Wait> = None;
    while !coordinator.log.outcomes.contains_key(&switch.request) {
        let Err(failure) = coordinator.advance(switch.request).await else {
            waits_since = None;
            continue;
        };
        let is_slow = (waits_since.as_ref()).is_some_and(|wait| wait.elapsed(&coordinator.log) > PROGRESS_INTERVAL);
        if is_slow
            && coordinator
                .record_progress(switch.request)
                .await
                .is_ok_and(|has_advanced| has_advanced)
        {
            waits_since = None;
        }
        let (log, is_fatal) = (&mut coordinator.log, matches!(failure, Failure::Fatal(_)));
        let (error, waited) = (
            crate::error::Error::from(failure),
            waits_since.get_or_insert_with(|| Wait::begin(log)).elapsed(log),
        );
        if is_fatal || waited > phase_timeout(&log.service) {
            if log.service.switch.as_ref().is_some_and(Switch::can_cancel) {
                log.cancel(switch.request, error.message()).await?;
            } else if is_fatal {
                return Err(error.after("the promotion cannot be completed"));
            } else if log_throttle::left_out(error.message()).is_some() {
                tracing::warn!(
                    "the promotion waits, and no version writes meanwhile: {}",
                    error.message()
                );
            }
        }
        timer.pause((waited / 20).clamp(POLL, 10 * POLL)).await;
    }
    Ok(())
}

impl Coordinator<'_> {
    /// Completes the current phase. `Failure::Pending` says what it waits for.
    async fn advance(&mut self, request: i64) -> AttemptResult {
        self.log.refresh().await?;
        let Some(mut switch) = self
            .log
            .service
            .switch
            .clone()
            .filter(|switch| switch.request == request)
        else {
            return Err(pending("the request has not been read"));
        };
        let (step, mut ends, mut results) = (switch.step, SourceOffsets::new(), Vec::new());
        match switch.phase {
            Phase::Prepare => {
                self.check(&switch).await?;
                if !self.is_prepared {
                    // This can take long, so the candidate is then checked again.
                    self.handover.prepare(&mut self.log, &switch).await?;
                    self.is_prepared = true;
                    self.targets.clear();
                    return Ok(());
                }
            }
            Phase::Pause => self.choose_clock(&mut switch).await?,
            Phase::Drain => {
                if switch.force.is_none() {
                    self.old.require_step(&mut self.log, step, "drained").await?;
                }
                self.new.require_step(&mut self.log, step, "drained").await?;
                switch.in_doubt_from = switch.in_doubt_from.into_iter().chain(self.new.unwritten_from()).min();
                self.handover.save_tables(&mut self.log, &switch).await?;
                ends = self.new.journal_ends(&mut self.log)?;
                let withheld = self.log.bounds(&[results_topic(&switch.from)])?;
                results.extend(withheld.into_iter().map(|(_, range)| range.end));
            }
            Phase::Publish => self.handover.publish(&mut self.log, &switch).await?,
        }
        let now_ms = self.log.timer.now().wall_ms;
        let change = |service: &mut Service| {
            if service.switch.as_ref().is_some_and(|current| current.step == step) {
                enter_next_phase(service, switch.clone(), &ends, &results, now_ms);
            }
            Ok(())
        };
        self.log.update(change).await
    }

    /// A drain includes the backlog that has been fetched. Records that it is advancing, if so, which keeps all instances
    /// from cancelling it.
    async fn record_progress(&mut self, request: i64) -> AttemptResult<bool> {
        let inputs = self.old.inputs.values().chain(self.new.inputs.values());
        let offsets = inputs.map(|input| input.processed()).sum::<i64>();
        let is_outdated = |switch: &Switch| {
            let is_draining = switch.request == request && switch.phase == Phase::Drain && switch.can_cancel();
            is_draining && switch.drained_offsets < offsets
        };
        if !self.log.service.switch.as_ref().is_some_and(is_outdated) {
            return Ok(false);
        }
        let change = |service: &mut Service| {
            if let Some(switch) = service.switch.as_mut().filter(|switch| is_outdated(switch)) {
                switch.drained_offsets = offsets;
            }
            Ok(())
        };
        self.log.update(change).await.map(|()| true)
    }

    async fn check(&mut self, switch: &Switch) -> AttemptResult {
        let now_ms = self.log.timer.now().wall_ms;
        if now_ms > switch.expires_ms {
            return Err(rejection("the request has timed out before the switch began").into());
        }
        if !switch.accepts_incomplete {
            check_coverage(self.b, self.log.service.version(&switch.to)?, now_ms)?;
        }
        if switch.force.is_some() {
            self.old.read(&mut self.log, false).await?;
            return Ok(self.old.require_whole_journals(&self.log)?);
        }
        self.new.read(&mut self.log, false).await?;
        if self.targets.is_empty() {
            self.old.read(&mut self.log, false).await?;
            for (partition, own) in &self.new.inputs {
                let target = self
                    .old
                    .inputs
                    .get(partition)
                    .map_or(own.log.end, |live| live.processed());
                self.targets.insert(partition.clone(), target);
            }
        }
        for (partition, input) in &self.new.inputs {
            let lag = self
                .targets
                .get(partition)
                .map_or(0, |target| target - input.processed());
            let behind = match input.marks.has_position() {
                true if lag <= 0 => continue,
                true => format!("is {lag} offsets behind in"),
                false => "has not reached the records of".to_owned(),
            };
            let TopicPartition { topic, partition } = partition;
            return Err(pending(&format!(
                "{} lags: it {behind} {topic}-{partition}; let it catch up",
                switch.to
            )));
        }
        Ok(())
    }

    async fn choose_clock(&mut self, switch: &mut Switch) -> AttemptResult {
        if switch.force.is_none() {
            self.old
                .require_step(
                    &mut self.log,
                    switch.step,
                    "paused; if that version cannot run, force the promotion",
                )
                .await?;
        } else if self.log.has_members(&switch.from)? {
            return Err(pending(&format!("the group of {} still has members", switch.from)));
        } else {
            // The group fences its former members, and a new one learns that it is retired before it opens a task.
            self.old.read(&mut self.log, true).await?;
            switch.remains = Some((self.old.journal_ends(&mut self.log)?, self.old.offsets(&self.log)));
        }
        self.new.require_step(&mut self.log, switch.step, "paused").await?;
        let own = self.new.clocks().fold(0, i64::max);
        let limit = own.max(self.log.timer.now().wall_ms + MAX_AHEAD_MS);
        if let Some(clock) = self.old.clocks().find(|clock| *clock > limit && switch.force.is_none()) {
            return Err(rejection(format!(
                "a wrong timestamp has moved the clock of {} to {clock}; force the promotion",
                switch.from
            ))
            .into());
        }
        switch.clock = self.old.clocks().filter(|clock| *clock <= limit).fold(own, i64::max);
        if switch.force.is_some() {
            // The offsets are final now, so these end offsets include all that they have caused.
            self.old.read(&mut self.log, true).await?;
            switch.in_doubt_from = self
                .old
                .unfinished_from(&self.log, &self.new)
                .await?
                .filter(|from| *from <= switch.clock);
        }
        Ok(())
    }
}

/// Fails if the candidate's state depends on input that the journal no longer had.
fn check_coverage(b: &Blueprint, version: &Version, now_ms: i64) -> Result<()> {
    for (topic, origin) in &version.origins {
        let (memory_ms, store) = b.topology.memory_of(topic);
        if let Some(lost) = origin
            .lost_before
            .filter(|lost| memory_ms > 0 && lost.saturating_add(memory_ms) > now_ms)
        {
            let need = match lost.saturating_add(memory_ms) {
                i64::MAX => "for ever".to_owned(),
                until => format!("until {until}"),
            };
            return Err(rejection(format!(
                "the journal lacks the records of {topic} from before {lost}, on which the store {store} depends {need}; supply \
                 them as the history of a new follower, or accept incomplete state"
            )));
        }
    }
    Ok(())
}

/// After a drain, `ends` has the ends of the candidate's journals, and `results` those of the other version's results topic.
fn enter_next_phase(service: &mut Service, mut switch: Switch, ends: &SourceOffsets, results: &[i64], now_ms: i64) {
    switch.step = service.generation;
    switch.phase = match switch.phase {
        Phase::Prepare => Phase::Pause,
        Phase::Pause => Phase::Drain,
        Phase::Drain => Phase::Publish,
        Phase::Publish => return service.end_switch(None),
    };
    if switch.force.is_some() {
        service.retire(&switch.from, format!("{} has replaced it by force", switch.to));
    }
    if switch.phase == Phase::Publish {
        service.live.clone_from(&switch.to);
        for (id, version) in &mut service.versions {
            if *id == switch.from {
                let (mut starts, tables) = (ends.clone(), switch.saved_tables.clone());
                starts.retain(|topic, _| version.program.sources.contains(topic));
                version.follows = Some(Follows {
                    version: switch.to.clone(),
                    starts,
                    tables,
                });
                version.first_results = results.to_vec();
                version.retired = version.retired.take().or(version.program.obstacle.clone());
            } else if *id == switch.to {
                version.follows = None;
            } else {
                continue;
            }
            (version.role_since, version.role_since_ms) = (switch.step, now_ms);
        }
    }
    service.switch = Some(switch);
}
