//! Takes a promotion through its phases. It runs on the candidate's instance with the first task. Each transition rests on
//! committed offsets and is a compare-and-set, so another instance can continue at any point, even beside this one.
use std::{collections::BTreeMap, time::Duration};

use super::{
    event_times::EventTimes,
    handover::Handover,
    log::Log,
    plan::{Cut, Plan, retimed_source},
    progress::Progress,
    service::{Effect, Follows, InDoubt, Phase, Rows, Service, Switch, Version, rejection},
    sorted_sources::SortedSources,
    wait::Wait,
};
use crate::{
    cluster::TopicPartition,
    dsl::internal::{IntoOrdered, paths::Paths},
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
    log: Log<'a>,
    old: Progress,
    new: Progress,
    handover: Handover<'a>,
    paths: Paths,
    event_times: EventTimes<'a>,
    is_prepared: bool,
    /// The offsets that the candidate must reach to count as close.
    targets: BTreeMap<TopicPartition, i64>,
    sorted: SortedSources,
}

/// Returns when the promotion has ended.
pub(super) async fn run(timer: &Timer, b: &Blueprint, name: &str, switch: &Switch) -> Result<()> {
    let log = Log::new(timer, &*b.cluster, &switch.to, name)?;
    let mut coordinator = Coordinator {
        old: Progress::new(&log, &switch.from)?,
        new: Progress::new(&log, &switch.to)?,
        log,
        handover: Handover::new(b, switch),
        paths: b.topology.plan().paths(),
        event_times: EventTimes::new(&b.topology.plan().history_plan().journal.extracted_times),
        is_prepared: false,
        targets: BTreeMap::new(),
        sorted: SortedSources::default(),
    };
    let mut waits_since: Option<Wait> = None;
    while !coordinator.log.outcomes.contains_key(&switch.request) {
        let step = coordinator.step();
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
        let is_fatal = matches!(failure, Failure::Fatal(_));
        // Another instance may have cancelled or advanced the promotion meanwhile, and then the failure is outdated.
        if is_fatal && coordinator.step() != step {
            continue;
        }
        let log = &mut coordinator.log;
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
    fn step(&self) -> Option<i64> {
        self.log.service.switch.as_ref().map(|switch| switch.step)
    }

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
        let mut rows = BTreeMap::new();
        match switch.phase {
            Phase::Prepare => {
                self.check(&switch).await?;
                self.check_with_offsets(&mut switch).await?;
                if !self.is_prepared {
                    // This can take long, so the candidate is then checked again.
                    switch.clock = self.new.clocks().fold(0, i64::max);
                    let plan = self.plan(&switch);
                    self.handover.prepare(&mut self.log, &switch, &plan).await?;
                    self.is_prepared = true;
                    self.targets.clear();
                    return Ok(());
                }
            }
            Phase::Pause => self.choose_clock(&mut switch).await?,
            Phase::Drain => {
                self.require_drained(&switch)
                    .await
                    .map_err(|failure| self.drain_failure(&switch, failure))?;
                if switch.force.is_some() {
                    // Another instance may have led the earlier phases.
                    self.old.read(&mut self.log, true).await?;
                }
                self.event_times.compare_recent(&mut self.log, &self.old).await?;
                self.compare_event_times(&mut switch).await?;
                switch.in_doubt_from = switch.in_doubt_from.into_iter().chain(self.new.unwritten_from()).min();
                let mut plan = self.plan(&switch);
                self.handover.compare_timers(&mut self.log, &switch, &mut plan).await?;
                if switch.can_cancel() {
                    plan.require_consent(&switch)?;
                    self.handover.read_tables(&mut self.log, &switch, &plan).await?;
                    self.handover.save_tables(&mut self.log, &switch, true).await?;
                }
                switch.plan = Some(plan);
                ends = self.new.journal_ends(&mut self.log)?;
                let withheld = self.log.bounds(&[results_topic(&switch.from)])?;
                results.extend(withheld.into_iter().map(|(_, range)| range.end));
            }
            Phase::Publish => {
                let plan = switch.plan.clone().unwrap_or_else(|| self.plan(&switch));
                rows = self.handover.publish(&mut self.log, &switch, &plan).await?;
            }
        }
        let now_ms = self.log.timer.now().wall_ms;
        let change = |service: &mut Service| {
            if service.switch.as_ref().is_some_and(|current| current.step == step) {
                enter_next_phase(service, switch.clone(), &ends, &results, now_ms);
                if let Some(outcome) = service.outcome.as_mut().filter(|outcome| outcome.request == request) {
                    outcome.rows.clone_from(&rows);
                    outcome
                        .findings
                        .extend(self.handover.lost_calls.iter().flatten().cloned());
                }
            }
            Ok(())
        };
        self.log.update(change).await
    }

    async fn require_drained(&mut self, switch: &Switch) -> AttemptResult {
        let what = match switch.clock > self.log.timer.now().wall_ms {
            true => &format!(
                "drained, because a timestamp is in the future; repeat the promotion after {}",
                switch.clock
            ),
            false => "drained",
        };
        if switch.force.is_none() {
            self.old.require_step(&mut self.log, switch.step, what).await?;
        }
        let drained = self.new.require_step(&mut self.log, switch.step, what).await;
        if drained.is_err() {
            self.extend_drain(switch).await?;
        }
        drained
    }

    /// Returns the cause of an incomplete drain.
    fn drain_failure(&mut self, switch: &Switch, failure: Failure) -> Failure {
        let running = &[&self.old, &self.new][usize::from(switch.force.is_some())..];
        match failure {
            Failure::Pending(_) => self.sorted.review(&self.log, switch, running).unwrap_or(failure),
            _ => failure,
        }
    }

    /// Finds before the pause what only the event times of the versions can show.
    async fn check_with_offsets(&mut self, switch: &mut Switch) -> AttemptResult {
        if !self.is_prepared {
            // A deployment in place may have changed the function of the candidate.
            self.event_times.compare_recent(&mut self.log, &self.new).await?;
        }
        self.event_times.compare_recent(&mut self.log, &self.old).await?;
        self.compare_event_times(switch).await?;
        switch.leading_source = self.leading_source();
        switch.clock = self.old.clocks().chain(self.new.clocks()).fold(0, i64::max);
        Ok(self.plan(switch).require_consent(switch)?)
    }

    /// Adds what the committed offsets say about the event times of the two versions.
    async fn compare_event_times(&mut self, switch: &mut Switch) -> AttemptResult {
        switch.finished_until = [&self.old, &self.new].map(Progress::finished_until);
        self.event_times.compare_newest(&self.log, &self.old, &self.new).await?;
        switch.retimed = switch.retimed.take().or_else(|| self.event_times.retimed.clone());
        Ok(())
    }

    /// See [`Switch::leading_source`].
    fn leading_source(&self) -> Option<(String, i64)> {
        let [old, new] = [&self.old, &self.new].map(|version| version.program(&self.log).sources);
        let times = (self.old.inputs.iter()).map(|(partition, input)| (input.time_ms(), &*partition.topic));
        let shared = times.clone().filter(|(_, topic)| new.contains(*topic));
        let others_ms = shared
            .map(|(ms, _)| ms)
            .chain(self.new.clocks())
            .max()
            .filter(|ms| *ms > 0)?;
        let (ms, topic) = (times.filter(|(_, topic)| old.contains(*topic) && !new.contains(*topic))).max()?;
        Some((topic.to_owned(), ms - others_ms))
    }

    fn is_retimed(&self, switch: &Switch) -> bool {
        let [old, new] = [&switch.from, &switch.to].map(|id| self.log.service.versions.get(id));
        (old.zip(new)).is_some_and(|(old, new)| retimed_source(switch, old, new).is_some())
    }

    /// The candidate learns its own time of the records before the seals only when it fetches them. If that is beyond its clock,
    /// the drain is repeated with a later one. The old version stays where it is.
    async fn extend_drain(&mut self, switch: &Switch) -> AttemptResult {
        let is_retimed = self.is_retimed(switch);
        // After the journal of a dead version, the candidate reads the source, whose time would never stop.
        let is_in_journal = |source: &TopicPartition, processed: i64| match &switch.remains {
            Some((_, offsets)) => {
                let end = offsets
                    .get(&*source.topic)
                    .and_then(|ends| ends.get(source.partition as usize));
                is_retimed && end.is_some_and(|end| processed < *end)
            }
            None => switch.old_clock.is_some(),
        };
        let inputs = self.new.inputs.iter();
        let followed =
            inputs.filter(|(source, input)| input.marks.follows() && is_in_journal(source, input.processed()));
        let Some(clock) = followed.map(|(_, input)| input.marks.clock_ms).max() else {
            return Ok(());
        };
        let step = switch.step;
        let change = |service: &mut Service| {
            if let Some(switch) = service
                .switch
                .as_mut()
                .filter(|switch| switch.step == step && switch.clock < clock)
            {
                (switch.step, switch.clock) = (service.generation, clock);
            }
            Ok(())
        };
        self.log.update(change).await
    }

    fn plan(&self, switch: &Switch) -> Plan {
        Plan::of(&self.log.service, switch, self.log.timer.now().wall_ms)
    }

    /// A drain includes the backlog that has been fetched. Records that it is advancing, if so, which keeps all instances
    /// from cancelling it.
    async fn record_progress(&mut self, request: i64) -> AttemptResult<bool> {
        let inputs = self.old.inputs.values().chain(self.new.inputs.values());
        let offsets = inputs.map(|input| input.processed()).sum::<i64>() + self.sorted.progress;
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
        let mut estimate = Switch {
            clock: now_ms,
            ..switch.clone()
        };
        self.plan(&estimate).require_consent(switch)?;
        if switch.force.is_some() {
            self.old.read(&mut self.log, false).await?;
            self.old.require_whole_journals(&self.log)?;
            let may_lose_calls = switch.force == Some(InDoubt::Repeat) && !self.paths.side_effects.is_empty();
            if may_lose_calls && !switch.accepts_incomplete {
                // Once the live version is retired, it is too late to ask.
                self.new.read(&mut self.log, false).await?;
                estimate.clock = self.old.clocks().chain(self.new.clocks()).fold(0, i64::max);
                let unfinished = self.old.unfinished_from(&self.log, &self.new).await?;
                let unread = self.old.first_unread(&self.log).await?;
                estimate.in_doubt_from =
                    (unfinished.into_iter().chain(unread).min()).filter(|from| *from <= estimate.clock);
                self.plan(&estimate).require_consent(switch)?;
            }
            return Ok(());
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
            // A record that waits for other input, or for a longer bound than the live version's, is no lag.
            let lag = self.targets.get(partition).map_or(0, |target| target - input.read());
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
        switch.leading_source = self.leading_source();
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
        self.compare_event_times(switch).await?;
        if self.is_retimed(switch) {
            // The work in doubt reaches as far back from the clock of the new version as it does from that of the old one.
            let behind_ms = switch.clock - own;
            switch.in_doubt_from = switch.in_doubt_from.map(|from| (from - behind_ms).max(0));
            switch.old_clock = switch.force.is_none().then(|| self.old.clocks().fold(0, i64::max));
            switch.clock = own;
        }
        Ok(())
    }
}

/// Gives the candidate the live role.
fn take_over(version: &mut Version, switch: &Switch) {
    let kept = |table: &String| match version.rows_of(table) {
        Rows::Saved => (table.clone(), Rows::Recent),
        rows => (table.clone(), rows),
    };
    version.rows = version.program.tables.iter().map(kept).into_map();
    let cuts = switch.plan.iter().flat_map(|plan| &plan.cuts);
    let ahead = cuts.filter(|(_, cut)| cut.written_until() > switch.clock);
    let released = |(output, cut): (&String, &Cut)| {
        let store = version.paths_to(output)?.holder.clone()?;
        Some((output.clone(), (store, cut.delayed?.released)))
    };
    version.released = ahead.clone().filter_map(released).into_map();
    version.written_until = ahead
        .map(|(output, cut)| (output.clone(), cut.written_until()))
        .into_map();
    version.follows = None;
    (version.caveats).retain(|own| own.effect == Effect::InDoubt && !own.is_inherited());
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
        let old = service.versions.get(&switch.from).cloned().unwrap_or_default();
        for (id, version) in &mut service.versions {
            if *id == switch.from {
                let (mut starts, tables) = (ends.clone(), &switch.saved_tables);
                version.rows = tables.iter().map(|table| (table.clone(), Rows::All)).into_map();
                starts.retain(|topic, _| version.program.sources.contains(topic));
                version.follows = Some(Follows {
                    version: switch.to.clone(),
                    starts,
                });
                version.first_results = results.to_vec();
                version.retired = version.retired.take().or(version.program.obstacle.clone());
            } else if *id == switch.to {
                take_over(version, &switch);
                let clock = switch.old_clock.unwrap_or(switch.clock);
                version.caveats.extend(old.dropped_by(&version.program, clock));
            } else {
                continue;
            }
            (version.role_since, version.role_since_ms) = (switch.step, now_ms);
        }
    }
    service.switch = Some(switch);
}
