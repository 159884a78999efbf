//! Rules that tell the test proxy which Kafka requests and responses (*frames*) to disturb, and how.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use super::Shared;
use super::frame::RequestHead;

/// Whether a rule applies to the request or the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The fault affects the request, so the broker applies it late or never.
    Request,
    /// The fault affects the response, so the broker has already applied the request.
    Response,
}

/// The fault to apply to a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Drops the frame and keeps the connection open.
    Drop,
    /// Drops the frame and closes the connection.
    Cut,
    /// Forwards only this many bytes of the frame, then closes the connection.
    CutAfter(usize),
    /// Delays the frame and all frames after it.
    Delay(Duration),
    /// Simulates a slow link, with a delay that varies per frame and grows with its size.
    Slow(SlowLink),
    /// Closes the client's connection and withholds the request. On [`RuleGuard::release`], it is delivered over
    /// the original connection to the broker. Applies only to requests.
    Hold,
    /// Replaces every error code with this one. Applies only to responses.
    Rewrite(i16),
}

/// The properties of a slow link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowLink {
    /// The maximum latency of a frame.
    pub latency: Duration,
    /// The bandwidth.
    pub bytes_per_second: u32,
}

impl SlowLink {
    /// Returns the delay of the `n`-th frame. Multiples of the golden ratio spread latencies evenly and repeatably.
    fn delay(self, n: u64, bytes: usize) -> Duration {
        const GOLDEN_RATIO: f64 = 0.618_033_988_749_895;
        let part = (n as f64 * GOLDEN_RATIO).fract();
        self.latency.mul_f64(part) + Duration::from_secs_f64(bytes as f64 / f64::from(self.bytes_per_second.max(1)))
    }
}

/// A frame filter and the fault to apply to matching frames.
#[derive(Clone, Debug)]
pub struct Rule {
    /// `None` matches any API.
    api_key: Option<i16>,
    side: Side,
    action: Action,
    client: String,
    excludes_start_up: bool,
    broker: Option<usize>,
    commits: Option<bool>,
    skip: u64,
    times: u64,
}

impl Rule {
    /// Matches the next frame of this API from any client.
    pub fn new(api_key: i16, side: Side, action: Action) -> Self {
        Self {
            api_key: Some(api_key),
            side,
            action,
            client: String::new(),
            excludes_start_up: false,
            broker: None,
            commits: None,
            skip: 0,
            times: 1,
        }
    }

    /// Matches every frame of every API on this side, for as long as the rule is active.
    pub fn every(side: Side, action: Action) -> Self {
        Self {
            api_key: None,
            times: u64::MAX,
            ..Self::new(0, side, action)
        }
    }

    /// Matches only clients whose ID starts with `prefix`.
    #[must_use]
    pub fn client(mut self, prefix: &str) -> Self {
        prefix.clone_into(&mut self.client);
        self
    }

    /// Excludes the clients that an instance uses for its checks at start-up. Their IDs end with `-start`.
    #[must_use]
    pub fn after_start_up(mut self) -> Self {
        self.excludes_start_up = true;
        self
    }

    /// Matches only the traffic of the broker with this zero-based index.
    #[must_use]
    pub fn broker(mut self, broker: usize) -> Self {
        self.broker = Some(broker);
        self
    }

    /// Matches only EndTxn requests that commit, or only those that abort.
    #[must_use]
    pub fn commits(mut self, commits: bool) -> Self {
        self.commits = Some(commits);
        self
    }

    /// Skips this many matching frames first.
    #[must_use]
    pub fn skip(mut self, frames: u64) -> Self {
        self.skip = frames;
        self
    }

    /// Applies the fault to at most this many frames (default 1).
    #[must_use]
    pub fn times(mut self, frames: u64) -> Self {
        self.times = frames;
        self
    }

    fn applies_to(&self, side: Side, broker: usize, head: &RequestHead) -> bool {
        self.side == side
            && self.api_key.is_none_or(|key| key == head.api_key)
            && self.broker.is_none_or(|b| b == broker)
            && head.client_id.starts_with(&self.client)
            && !(self.excludes_start_up && head.client_id.ends_with("-start"))
            && self.commits.is_none_or(|c| head.commits == Some(c))
    }
}

/// A rule in use. `candidates` counts the frames that passed its filter, and `matched` those that got the fault.
pub(super) struct ActiveRule {
    rule: Rule,
    candidates: AtomicU64,
    matched: AtomicU64,
    pub(super) released: Notify,
    /// The broker's response to a held request after its release.
    late_response: Mutex<Option<Vec<u8>>>,
}

impl ActiveRule {
    pub(super) fn new(rule: Rule) -> Self {
        Self {
            rule,
            candidates: AtomicU64::new(0),
            matched: AtomicU64::new(0),
            released: Notify::new(),
            late_response: Mutex::default(),
        }
    }

    pub(super) fn action_on(&self, side: Side, broker: usize, head: &RequestHead) -> Option<Action> {
        if !self.rule.applies_to(side, broker, head) {
            return None;
        }
        let candidates = self.candidates.fetch_add(1, Ordering::Relaxed);
        let disturbed = candidates >= self.rule.skip && candidates - self.rule.skip < self.rule.times;
        disturbed.then(|| {
            self.matched.fetch_add(1, Ordering::Relaxed);
            self.rule.action
        })
    }

    /// Decrements `matched`, for a frame to which the fault could not be applied after all.
    pub(super) fn undo_match(&self) {
        self.matched.fetch_sub(1, Ordering::Relaxed);
    }

    /// Returns the delay for a frame of this size.
    pub(super) fn delay(&self, bytes: usize) -> Duration {
        match self.rule.action {
            Action::Delay(time) => time,
            Action::Slow(line) => line.delay(self.matched.load(Ordering::Relaxed), bytes),
            _ => Duration::ZERO,
        }
    }

    pub(super) fn set_late_response(&self, response: Vec<u8>) {
        *self.late_response.lock().unwrap_or_else(PoisonError::into_inner) = Some(response);
    }
}

/// The guard of an active rule. Dropping it removes the rule and releases any request that the rule holds back.
pub struct RuleGuard {
    active: Arc<ActiveRule>,
    shared: Arc<Shared>,
}

impl RuleGuard {
    pub(super) fn new(active: Arc<ActiveRule>, shared: Arc<Shared>) -> Self {
        Self { active, shared }
    }

    /// Returns the number of affected frames. Zero means that the fault was not injected.
    pub fn matched(&self) -> u64 {
        self.active.matched.load(Ordering::Relaxed)
    }

    /// Waits until the rule has affected this many frames. Returns `false` on timeout.
    pub fn wait_matched(&self, frames: u64, limit: Duration) -> bool {
        wait(limit, || self.matched() >= frames)
    }

    /// Delivers a held request to the broker.
    pub fn release(&self) {
        // If the connection's task is not waiting yet, `notify_one` stores a permit, so the release is not lost.
        self.active.released.notify_one();
    }

    /// Waits for the broker's response to a released request. The frame starts with the correlation ID.
    pub fn late_response(&self, limit: Duration) -> Option<Vec<u8>> {
        let taken = || {
            self.active
                .late_response
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clone()
        };
        wait(limit, || taken().is_some());
        taken()
    }
}

impl Drop for RuleGuard {
    fn drop(&mut self) {
        self.shared.remove_rule(&self.active);
        self.release();
    }
}

fn wait(limit: Duration, mut done: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + limit;
    while !done() {
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    true
}

/// A network partition, which blocks the matching connections.
#[derive(Clone, Debug, Default)]
pub struct NetworkPartition {
    /// The client ID prefix to block. Empty blocks all clients.
    pub client: String,
    /// The brokers to block. `None` blocks all.
    pub brokers: Option<Vec<usize>>,
    /// The direction to block. `None` blocks both.
    pub side: Option<Side>,
}

impl NetworkPartition {
    pub(super) fn blocks(&self, side: Side, broker: usize, client_id: &str) -> bool {
        self.side.is_none_or(|s| s == side)
            && self.brokers.as_ref().is_none_or(|all| all.contains(&broker))
            && client_id.starts_with(&self.client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(api_key: i16, client: &str) -> RequestHead {
        RequestHead {
            api_key,
            version: 1,
            correlation: 0,
            client_id: client.to_owned(),
            commits: Some(true),
        }
    }

    #[test]
    fn a_rule_acts_on_the_nth_frame_of_its_client_only() {
        let rule = Rule::new(26, Side::Request, Action::Drop)
            .client("a")
            .broker(1)
            .skip(1)
            .times(2);
        let active = ActiveRule::new(rule);
        let ask = |broker, client| active.action_on(Side::Request, broker, &head(26, client)).is_some();
        let seen = [(1, "a1"), (1, "b"), (0, "a1"), (1, "a2"), (1, "a1"), (1, "a1")].map(|(b, c)| ask(b, c));
        assert_eq!(seen, [false, false, false, true, true, false]);
        assert_eq!(active.matched.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn slow_link_delay_varies_up_to_its_latency_and_grows_with_size() {
        let line = SlowLink {
            latency: Duration::from_millis(400),
            bytes_per_second: 1_000,
        };
        let mut times: Vec<u128> = (0..100).map(|n| line.delay(n, 50).as_millis()).collect();
        times.sort_unstable();
        let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
        assert!(gaps.max() < Some(10), "{times:?}");
        assert!(times[0] == 50 && times[99] < 450);
        let every = ActiveRule::new(Rule::every(Side::Response, Action::Slow(line)).client("a"));
        assert!(every.action_on(Side::Response, 2, &head(1, "a1")).is_some());
        assert!(every.action_on(Side::Response, 0, &head(26, "b")).is_none());
        assert!(every.action_on(Side::Request, 0, &head(1, "a1")).is_none());
        assert_eq!(every.delay(1_000).as_secs(), 1);
    }

    #[test]
    fn rule_distinguishes_commits_from_aborts() {
        let aborts = ActiveRule::new(Rule::new(26, Side::Response, Action::Cut).commits(false));
        assert_eq!(aborts.action_on(Side::Response, 0, &head(26, "a")), None);
    }
}
