//! The list of workloads. Sizes are chosen so that Kafka Streams needs several seconds for each.
use crate::{
    digest::Output::{self, Stream, Table},
    engine::Engine,
    input::Data::{self, Auctions, Bids, Clicks, Lookups, Orders, Payments, Persons, Profiles, Ticks, Visits},
    options::Options,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Measure {
    /// The processing of a backlog.
    Processing,
    /// The processing of records that are written meanwhile, at this rate.
    Live(u32),
    Latency,
}

pub(crate) struct Workload {
    pub(crate) name: &'static str,
    pub(crate) topology: &'static str,
    pub(crate) inputs: &'static [Data],
    /// Records in all inputs together.
    pub(crate) records: u64,
    /// The name and input of a second measurement, on the state that the first has built.
    pub(crate) second_stage: Option<(&'static str, Data)>,
    pub(crate) compression: &'static str,
    pub(crate) output: Output,
    pub(crate) measure: Measure,
    /// Computes the expected number of results from the number of input records. If set, only Millstream runs the
    /// workload, and its output is checked by this count.
    pub(crate) expected_results: Option<fn(u64) -> u64>,
    /// The name of another workload. The report shows CPU time and throughput relative to that workload.
    pub(crate) baseline: Option<&'static str>,
    /// Whether the workload runs only once by default, because it takes long or mostly waits.
    pub(crate) runs_once: bool,
    /// Whether the report lists the records in each internal topic.
    pub(crate) counts_records: bool,
    /// Overrides options. Only Millstream runs such a workload.
    pub(crate) vary: Option<fn(&mut Options)>,
}

pub(crate) const fn workload(name: &'static str, inputs: &'static [Data], records: u64, output: Output) -> Workload {
    Workload {
        name,
        topology: name,
        inputs,
        records,
        second_stage: None,
        compression: "lz4",
        output,
        measure: Measure::Processing,
        expected_results: None,
        baseline: None,
        runs_once: false,
        counts_records: false,
        vary: None,
    }
}

const FILTER: Workload = Workload {
    compression: "zstd",
    ..workload("filter", &[Bids], 1_000_000, Stream)
};
const WINDOWS: Workload = workload("windows", &[Bids], 300_000, Table);
const TABLE: Workload = Workload {
    second_stage: Some(("table-join", Lookups)),
    ..workload("table", &[Profiles], 320_000, Stream)
};
const FOREIGN_KEY: Workload = workload("foreign-key", &[Persons, Auctions], 80_000, Table);
const SESSIONS: Workload = workload("sessions", &[FEW_VISITORS], 80_000, Table);
const FEW_VISITORS: Data = Visits {
    bids: 20_000,
    visitors: 1_000,
};
const MANY_VISITORS: Data = Visits {
    bids: 55_556,
    visitors: 5_000,
};

pub(crate) const REAL: &[Workload] = &[
    workload("q1", &[Bids], 1_000_000, Stream),
    workload("q3", &[Persons, Auctions], 400_000, Stream),
    workload("q5", &[Bids], 400_000, Table),
    workload("q7", &[Bids], 600_000, Table),
    workload("q8", &[Persons, Auctions], 300_000, Table),
    workload("q11", &[Bids], 150_000, Table),
    workload("q20", &[Bids, Auctions], 250_000, Stream),
    FILTER,
    WINDOWS,
    TABLE,
    FOREIGN_KEY,
    SESSIONS,
    Workload {
        topology: "sessions",
        ..workload("many-sessions", &[MANY_VISITORS], 500_000, Table)
    },
];

pub(crate) const SUSTAINED: &[Workload] = &[
    Workload {
        records: 5_000_000,
        ..FILTER
    },
    Workload {
        topology: "minute-windows",
        ..workload("windows", &[Data::Bidders(20_000)], 1_500_000, Table)
    },
    Workload {
        records: 3_000_000,
        second_stage: Some(("table-join", Data::FewerLookups)),
        ..TABLE
    },
    Workload {
        records: 500_000,
        ..FOREIGN_KEY
    },
    workload("sessions", &[MANY_VISITORS], 500_000, Table),
];

pub(crate) const FEATURES: &[Workload] = &[
    Workload {
        runs_once: true,
        ..workload("async", &[Payments(1)], 1_500, Stream)
    },
    Workload {
        topology: "async",
        expected_results: Some(|records| records),
        runs_once: true,
        ..workload("async-sustained", &[Payments(1)], 200_000, Stream)
    },
    workload("rolling", &[Payments(200)], 60_000, Stream),
    Workload {
        topology: "rolling",
        expected_results: Some(|records| records),
        ..workload("rolling-100", &[Payments(100)], 300_000, Stream)
    },
    Workload {
        topology: "rolling",
        expected_results: Some(|records| records),
        baseline: Some("rolling-100"),
        ..workload("rolling-hot", &[Payments(1_000_000)], 1_000_000, Stream)
    },
    Workload {
        second_stage: Some(("timers-fire", Ticks)),
        ..workload("timers", &[Orders], 400_000, Stream)
    },
    workload("ttl", &[Clicks], 300_000, Table),
    Workload {
        expected_results: Some(|records| crate::input::clicked_keys(records, 0)),
        ..workload("count", &[Clicks], 4_000_000, Table)
    },
    Workload {
        topology: "long-ttl",
        expected_results: Some(|records| crate::input::clicked_keys(records, 0)),
        baseline: Some("count"),
        ..workload("count-long-ttl", &[Clicks], 4_000_000, Table)
    },
    Workload {
        topology: "ttl",
        expected_results: Some(|records| crate::input::clicked_keys(records, 50)),
        baseline: Some("count"),
        ..workload("count-ttl", &[Clicks], 4_000_000, Table)
    },
    Workload {
        topology: "timers",
        second_stage: Some(("many-timers-fire", Ticks)),
        expected_results: Some(|records| records / 2),
        runs_once: true,
        ..workload("many-timers", &[Orders], 10_000_000, Stream)
    },
];

const fn neighbours(inputs: &'static [Data], copies: u64) -> Workload {
    workload("neighbours", inputs, copies * 116_285, Table)
}

pub(crate) const RECOMMENDATIONS: &[Workload] = &[
    Workload {
        counts_records: true,
        ..neighbours(&[Data::Shop { copies: 1, shops: 1 }], 1)
    },
    neighbours(&[Data::Shop { copies: 10, shops: 1 }], 10).varied("10x-visits", Some("neighbours"), |_| {}),
    neighbours(&[Data::Shop { copies: 10, shops: 10 }], 10).varied("10x-items", Some("10x-visits"), |_| {}),
];

const LONG_FILTER: Workload = Workload {
    records: 3_000_000,
    ..FILTER
};
const LONG_WINDOWS: Workload = Workload {
    records: 2_000_000,
    ..WINDOWS
};
const LARGE_TABLE: Workload = Workload {
    records: 10 * TABLE.records,
    second_stage: Some(("table-10x-join", Lookups)),
    runs_once: true,
    ..TABLE
};

pub(crate) const SCALING: &[Workload] = &[
    // 64 MiB is Millstream's default budget for state. Even the smaller table exceeds it.
    TABLE.varied("table", None, |o| o.state_mib = 64),
    LARGE_TABLE.varied("table-10x", Some("table"), |o| o.state_mib = 64),
    LONG_FILTER.varied("filter-0ms", None, |o| o.round_trip_ms = Some(0)),
    LONG_FILTER.varied("filter-20ms", Some("filter-0ms"), |o| o.round_trip_ms = Some(20)),
    LONG_WINDOWS.varied("windows-0ms", None, |o| o.round_trip_ms = Some(0)),
    LONG_WINDOWS.varied("windows-20ms", Some("windows-0ms"), |o| o.round_trip_ms = Some(20)),
    LONG_WINDOWS.varied("windows", None, |_| {}),
    LONG_WINDOWS.varied("two-threads", Some("windows"), |o| o.threads = 2),
    LONG_WINDOWS.varied("600-partitions", Some("windows"), |o| {
        (o.partitions, o.memory_mib) = (600, o.memory_mib.or(Some(1_400)))
    }),
];

const SHUFFLED: Workload = Workload {
    compression: "none",
    ..workload("shuffle", &[Data::Random], 2_000_000, Output::Keys)
};

pub(crate) const SHUFFLE: &[Workload] = &[
    SHUFFLED,
    Workload {
        name: "shuffle-live",
        records: 200_000,
        measure: Measure::Live(10_000),
        ..SHUFFLED
    },
];

const BACKLOG_WINDOWS: Workload = Workload {
    records: 1_500_000,
    ..WINDOWS
};

pub(crate) const BACKLOG: &[Workload] = &[
    BACKLOG_WINDOWS.varied("windows", None, |_| {}),
    BACKLOG_WINDOWS.varied("windows-when-idle", Some("windows"), |o| o.commit_when_idle = true),
];

impl Workload {
    const fn varied(self, name: &'static str, baseline: Option<&'static str>, vary: fn(&mut Options)) -> Self {
        Self {
            name,
            baseline,
            vary: Some(vary),
            ..self
        }
    }

    /// Returns the options that this workload runs with.
    pub(crate) fn options(&self, common: &Options) -> Options {
        let mut options = common.clone();
        if let Some(vary) = self.vary {
            vary(&mut options);
        }
        options
    }

    /// Returns whether both workloads do the same work, so that their outputs must be equal.
    pub(crate) fn has_same_work_as(&self, other: &Self) -> bool {
        (self.topology, self.inputs, self.records) == (other.topology, other.inputs, other.records)
    }

    pub(crate) fn runs_on(&self, engine: Engine) -> bool {
        match engine {
            Engine::Millstream | Engine::OtherBuild => true,
            Engine::Bare => self.topology == "filter",
            Engine::KafkaStreams | Engine::KafkaStreamsTransactional => {
                self.expected_results.is_none() && self.vary.is_none()
            }
        }
    }

    /// Divides the records among the inputs so that all cover the same period.
    pub(crate) fn records_per_input(&self, records: u64) -> impl Iterator<Item = (Data, u64)> {
        let total: u64 = self.inputs.iter().map(|data| data.proportion()).sum();
        (self.inputs.iter()).map(move |&data| (data, records * data.proportion() / total))
    }
}
