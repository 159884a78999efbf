//! A *scan* fetches beyond a full buffer only to see the timestamps, and then seeks back.
//!
//! A backlog that is blocked by an idle input waits for the horizon, which advances only to timestamps that some task has
//! fetched. Without a scan, the backlog would therefore advance by only one buffer per `max_delay`.

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Off,
    Started,
    /// Fetched records have been discarded.
    Ahead,
}

#[derive(Default)]
pub(in crate::task::input::order) struct Scan {
    state: State,
    /// The time of the last buffered record.
    buffered_to: i64,
    scanned_to: i64,
}

impl Scan {
    pub(crate) fn is_on(&self) -> bool {
        self.state != State::Off
    }

    pub(crate) fn is_ahead(&self) -> bool {
        self.state == State::Ahead
    }

    /// Starts, unless the horizon or an earlier scan has passed the buffered records.
    pub(crate) fn start(&mut self, horizon_ms: i64) {
        if !self.is_on() && self.buffered_to > horizon_ms && self.buffered_to >= self.scanned_to {
            self.state = State::Started;
        }
    }

    /// Notes a batch that ends at this time. Returns whether to discard it.
    pub(crate) fn on_fetched(&mut self, time: i64) -> bool {
        match self.is_on() {
            true => (self.state, self.scanned_to) = (State::Ahead, time),
            false => self.buffered_to = self.buffered_to.max(time),
        }
        self.is_on()
    }

    /// Returns whether the consumer must seek back.
    pub(crate) fn end(&mut self) -> bool {
        std::mem::take(&mut self.state) == State::Ahead
    }
}
