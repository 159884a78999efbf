//! The scenarios of the benchmark. Each `Row` describes one scenario.

/// What processes the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Engine {
    Default,
    /// Unordered, with a grace period of a day: the baseline for CPU time.
    LongGrace,
    Ordered,
    /// Ordered, with 5 s of slack.
    Slack,
    KafkaStreams,
}

#[derive(Clone, Copy)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    /// The duration in event time.
    pub(crate) seconds: i64,
    /// Records per second of event time.
    pub(crate) rate: i64,
    pub(crate) grace_seconds: u64,
    pub(crate) instances: usize,
    /// Count by the input's key, without a repartition.
    pub(crate) by_card: bool,
    /// A fifth of the payments are on one card.
    pub(crate) hot: bool,
    pub(crate) kill: bool,
    /// If set, the input is written while the application runs. At 60, a minute of event time is written per second.
    pub(crate) live_speed: Option<i64>,
    pub(crate) engines: &'static [Engine],
}

const DAY: Row = Row {
    name: "day",
    seconds: 86_400,
    rate: 10,
    grace_seconds: 10,
    instances: 1,
    by_card: false,
    hot: false,
    kill: false,
    live_speed: None,
    engines: &[Engine::Default, Engine::Ordered],
};

#[rustfmt::skip]
pub(crate) const ROWS: [Row; 12] = [
    Row { name: "by-card", by_card: true, ..DAY },
    Row { name: "live", seconds: 600, live_speed: Some(60), ..DAY },
    Row { engines: &[Engine::Default, Engine::LongGrace, Engine::Ordered, Engine::KafkaStreams], ..DAY },
    Row { name: "two-instances", instances: 2, ..DAY },
    Row { name: "hot", instances: 2, hot: true, ..DAY },
    Row { name: "hot-10x", seconds: 864_000, instances: 2, hot: true, engines: &[Engine::Ordered], ..DAY },
    Row { name: "ten-minutes", seconds: 600, engines: &[Engine::Default, Engine::Ordered, Engine::KafkaStreams], ..DAY },
    Row { name: "dense", seconds: 900, rate: 1_000, ..DAY },
    Row { name: "hour-of-grace", grace_seconds: 3_600, ..DAY },
    Row { name: "day-of-grace", grace_seconds: 86_400, rate: 2, ..DAY },
    Row { name: "kill", instances: 3, kill: true, ..DAY },
    Row { name: "latency", seconds: 10, rate: 200, live_speed: Some(1), engines: &[Engine::Default, Engine::Slack, Engine::Ordered], ..DAY },
];

impl Row {
    pub(crate) fn records(&self) -> i64 {
        self.seconds * self.rate
    }

    /// Multiplies the size of a backlog by `scale`, but keeps at least ten minutes of event time.
    pub(crate) fn scaled(self, scale: f64) -> Self {
        if self.live_speed.is_some() {
            return self;
        }
        let records = (self.records() as f64 * scale) as i64;
        let seconds = (records / self.rate).max(self.seconds.min(600));
        Self {
            seconds,
            rate: (records / seconds).clamp(self.rate.min(10), self.rate),
            ..self
        }
    }
}
