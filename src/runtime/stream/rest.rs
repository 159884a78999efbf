//! Lets a thread that has caught up sleep until its next commit. Under exactly-once, no output is visible before that.
//!
//! At ordinary rates, waking for each record costs far more than processing it. After a *rest*, the thread *gathers*: it
//! fetches every partition once, processes those records, and commits. It processes nothing until all brokers have responded,
//! so that a task still chooses among its inputs by timestamp.

use std::{rc::Rc, time::Duration};

use super::{context::ThreadContext, tasks::TaskManager};
use crate::{cluster::internal::Fetching, runtime::shared::role::SharedRole, task::order::version::Step};

/// A shorter rest saves nothing.
const MIN_REST: Duration = Duration::from_millis(5);
/// The allowance for one request: a horizon's lookup, or the output that is now sent during the commit instead of before it.
const ROUND_TRIP: Duration = Duration::from_millis(5);
/// After longer gatherings, a thread does not rest for a while: too many records would miss the commit that they could reach.
const LONG_GATHERING: Duration = Duration::from_millis(25);
/// The limit for many tasks. Fetching all the time would gain them less, because they pause between their rounds.
const LONG_GATHERING_PER_TASK: Duration = Duration::from_micros(250);
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// How much longer than planned a rest may wait for a horizon.
const MAX_HORIZON_WAIT: Duration = Duration::from_millis(20);
/// A processor or `until_caught_up` that has requested a commit is likely to request another within this time.
const AFTER_COMMIT_REQUEST: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Phase {
    /// Records are fetched as they arrive.
    Continuous,
    /// It also lasts until the horizon has reached `awaited_ms`.
    Resting {
        until: Duration,
        awaited_ms: i64,
    },
    Fetching {
        since: Duration,
    },
    Processing {
        since: Duration,
        has_begun: bool,
    },
    /// The gathered records are processed, and no others are fetched.
    Gathered {
        at: Duration,
        commit_began: Option<Duration>,
    },
}

pub(super) struct Rest {
    cx: Rc<ThreadContext>,
    is_possible: bool,
    phase: Phase,
    began_at: Duration,
    not_before: Duration,
    backoff: Duration,
    last_gathering: Duration,
    /// How long before a commit the rest ends, so that gathering does not lengthen the commit interval.
    lead: Duration,
}

impl Rest {
    pub(super) fn new(cx: Rc<ThreadContext>) -> Self {
        Self {
            is_possible: cx.only_commits_show(),
            cx,
            phase: Phase::Continuous,
            began_at: Duration::ZERO,
            not_before: Duration::ZERO,
            backoff: Duration::ZERO,
            last_gathering: Duration::ZERO,
            lead: ROUND_TRIP,
        }
    }

    fn long_gathering(tasks: &TaskManager) -> Duration {
        let tasks = u32::try_from(tasks.active().len()).unwrap_or(u32::MAX);
        LONG_GATHERING_PER_TASK
            .saturating_mul(tasks)
            .clamp(LONG_GATHERING, 2 * LONG_GATHERING)
    }

    /// A commit waits no longer for a slow broker or a burst of records.
    fn max_gathering(tasks: &TaskManager) -> Duration {
        2 * Self::long_gathering(tasks)
    }

    /// Returns whether the thread only processes its input and commits on schedule.
    fn is_steady(&self, tasks: &TaskManager) -> bool {
        let stop = &self.cx.stop;
        let runs = |role: &SharedRole| role.is_live() && matches!(role.instruction().step, Step::Run);
        tasks.are_all_running()
            && !tasks.has_preparations()
            && !tasks.is_commit_requested()
            && !stop.is_paused()
            && stop.drains_until().is_none()
            && self.cx.role.as_deref().is_none_or(runs)
    }

    /// Called after a round that found no work. Returns when the rest ends, if one begins. That is `wake_at` at the latest.
    pub(super) fn begin(
        &mut self,
        tasks: &mut TaskManager,
        now: Duration,
        (next_commit, wake_at): (Duration, Duration),
    ) -> Option<Duration> {
        if !self.is_possible {
            return None;
        }
        let last = next_commit.saturating_sub(self.lead);
        if matches!(self.phase, Phase::Gathered { commit_began: None, .. })
            && now < next_commit
            && last < now + MIN_REST
        {
            return Some(next_commit.min(wake_at));
        }
        // Records wait for the horizon that follows their fetch. With a short delay, an earlier gathering lets that horizon
        // come before the commit. The last gathering then reads the partitions up to its end offsets.
        let horizon = &self.cx.updater.horizon;
        let delay = horizon.get().short_delay.map(|delay| delay + ROUND_TRIP);
        let first = (delay.filter(|delay| *delay < self.cx.config.effective_commit_interval()))
            .map(|delay| last.saturating_sub(delay));
        let awaited_ms = if first.is_some() {
            horizon.max_seen_ms()
        } else {
            i64::MIN
        };
        let mut ends = first.into_iter().chain([last]).map(|at| at.min(wake_at));
        let until = (ends.find(|at| *at >= now + MIN_REST))
            .filter(|_| now >= self.not_before && self.is_steady(tasks) && tasks.set_fetching(Fetching::Held));
        match until {
            Some(until) => (self.phase, self.began_at) = (Phase::Resting { until, awaited_ms }, now),
            None => self.end(tasks),
        }
        until
    }

    fn end(&mut self, tasks: &mut TaskManager) {
        if std::mem::replace(&mut self.phase, Phase::Continuous) != Phase::Continuous {
            tasks.set_fetching(Fetching::Continuous);
        }
    }

    /// Returns when to call again, or `None` if a round may run now.
    pub(super) fn step(&mut self, tasks: &mut TaskManager, now: Duration) -> Option<Duration> {
        if let Phase::Resting { mut until, awaited_ms } = self.phase {
            if now >= until && self.cx.updater.horizon.get().common.time < awaited_ms {
                until += MAX_HORIZON_WAIT;
            }
            if now < until && self.is_steady(tasks) {
                return Some(until);
            }
            self.phase = Phase::Fetching { since: now };
        }
        if let Phase::Fetching { since } = self.phase {
            let until = since + Self::max_gathering(tasks);
            if !tasks.set_fetching(Fetching::Once) && now < until {
                return Some(until);
            }
            let has_begun = false;
            self.phase = Phase::Processing { since, has_begun };
        }
        None
    }

    /// Returns how much earlier the thread could have seen its latest records without a rest.
    pub(super) fn delay(&self, now: Duration) -> Duration {
        match self.phase {
            Phase::Continuous => Duration::ZERO,
            _ => now.saturating_sub(self.began_at),
        }
    }

    pub(super) fn is_resting(&self) -> bool {
        matches!(self.phase, Phase::Resting { .. })
    }

    pub(super) fn is_gathering(&self) -> bool {
        matches!(self.phase, Phase::Processing { .. })
    }

    /// Returns whether the commit that is scheduled for `next_commit` may begin.
    pub(super) fn is_on_schedule(&self, now: Duration, next_commit: Duration) -> bool {
        match self.phase {
            Phase::Processing { .. } => false,
            // Nothing more is fetched for this commit, so waiting for its exact time would only delay the results.
            Phase::Gathered { commit_began: None, .. } => now + self.lead >= next_commit,
            _ => now >= next_commit,
        }
    }

    pub(super) fn after_round(&mut self, tasks: &mut TaskManager, made_progress: bool, now: Duration) {
        if tasks.is_commit_requested() {
            self.not_before = now + AFTER_COMMIT_REQUEST;
        }
        let (long, max) = (Self::long_gathering(tasks), Self::max_gathering(tasks));
        match self.phase {
            Phase::Processing { since, .. } if now >= since + max => {
                self.record_gathering(max, long, now);
                self.end(tasks);
            }
            // A horizon is applied at the end of a round, so even an empty first round can release records.
            Phase::Processing { since, has_begun } if made_progress || !has_begun => {
                self.phase = Phase::Processing { since, has_begun: true };
            }
            Phase::Processing { since, .. } => {
                self.record_gathering(now.saturating_sub(since), long, now);
                self.phase = Phase::Gathered {
                    at: now,
                    commit_began: None,
                };
            }
            Phase::Gathered { at, .. } if made_progress && now >= at + max => self.end(tasks),
            _ => {}
        }
    }

    /// Called during a commit. Returns until when there is nothing to process. Once the commit outlasts its interval, the
    /// thread processes the records of the next one meanwhile.
    pub(super) fn during_commit(&mut self, tasks: &mut TaskManager, now: Duration) -> Option<Duration> {
        let Phase::Gathered { at, commit_began } = &mut self.phase else {
            return None;
        };
        *at = now;
        let until = (commit_began.get_or_insert(now)).saturating_add(self.cx.config.effective_commit_interval());
        if now >= until {
            self.end(tasks);
        }
        (now < until).then_some(until)
    }

    /// A busy thread or a distant broker needs an earlier start. One slow gathering, as in a broker's pause, changes nothing.
    fn record_gathering(&mut self, gathering: Duration, long: Duration, now: Duration) {
        let usual = gathering.min(std::mem::replace(&mut self.last_gathering, gathering));
        self.lead = usual.min(long) + ROUND_TRIP;
        self.backoff = match usual > long {
            true => (2 * self.backoff).clamp(BACKOFF.0, BACKOFF.1),
            false => Duration::ZERO,
        };
        self.not_before = self.not_before.max(now + self.backoff);
    }
}
