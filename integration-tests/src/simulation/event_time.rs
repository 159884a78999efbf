//! Random topologies with strict ordering. Their results must be those of the test driver on the time-sorted input, whatever the
//! speeds, the number of instances and the faults. Every fold and joiner is sensitive to order.

use std::time::Duration;

use millstream::StreamsConfig;
use millstream::prelude::*;
use millstream::testing::Simulator;

use super::scenarios::{CLASSIC_SEEDS, Draw, REBALANCE_TIMEOUT, in_group, pick};

/// Seeds from this one on are event-time simulations. Even ones use a streams group, odd ones a classic group.
pub const FIRST_SEED: u64 = 3 * CLASSIC_SEEDS;

pub(super) const RESULT_CHECKED: &str = "result compared with the test driver";
pub(super) const MUST_HAPPEN: [&str; 5] = [
    RESULT_CHECKED,
    "abort",
    "record restored",
    "repartition topic purged",
    "session expired",
];

/// An hour before the simulated clock begins.
const START_MS: i64 = 1_699_996_400_000;
const OUTPUT: &str = "out";

type Stream = KStream<i64, i64>;

/// Returns the simulation of a seed.
///
/// # Errors
/// If the topology does not build.
pub fn simulator(seed: u64) -> Result<Simulator, String> {
    let mut draw = Draw::new(seed);
    let partitions = pick(&mut draw, &[2, 2, 3, 4]);
    let mut shape = Shape {
        builder: StreamsBuilder::new(),
        draw,
        partitions,
        sources: Vec::new(),
        fans_out: false,
    };
    shape.builder.event_time(EventTime::ordered().max_delay(millis(100)));
    shape.pipeline();
    let topology = shape.builder.build().map_err(|error| error.to_string())?;
    let draw = &mut shape.draw;
    let config = StreamsConfig::new("app")
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .commit_interval(millis(pick(draw, &[100, 300, 3_000])))
        .rebalance_timeout(REBALANCE_TIMEOUT)
        .repartition_purge_interval(seconds(2))
        .stream_threads(pick(draw, &[1, 1, 2]))
        .buffered_records_per_partition(pick(draw, &[3, 20, 1_000]))
        .record_cache_bytes(pick(draw, &[0, 0, 1 << 20]));
    let protocol = if seed.is_multiple_of(2) {
        GroupProtocol::Streams
    } else {
        GroupProtocol::Classic
    };
    let mut simulator = Simulator::new(in_group(config, protocol, 0), topology)
        .instances(pick(draw, &[1, 2, 3]))
        .lasting(Duration::from_secs(pick(draw, &[1, 5, 8])))
        .topic(OUTPUT, 1)
        .check_event_time_order();
    // Few distinct times make ties, and few keys leave partitions empty.
    let times = pick(draw, &[10, 100, 10_000]);
    for (topic, partitions) in &shape.sources {
        let keys = pick(draw, &[1, 5, 12, 12, 12]);
        let records = (0..pick(draw, &[5, 40, 40, 80])).map(|n| {
            (
                draw.below(keys) as i64,
                n,
                START_MS + (draw.below(times) * 10_000 / times) as i64,
            )
        });
        simulator = simulator
            .topic(topic, *partitions)
            .timed_records(topic, I64Serde, I64Serde, records);
    }
    Ok(simulator)
}

fn mix(a: i64, b: i64) -> i64 {
    (a * 31 + b + 1) % 1_000_003
}

fn updates(table: &KTable<i64, i64>) -> Stream {
    table.to_stream().map_values(|value| value.unwrap_or(0))
}

struct Shape {
    builder: StreamsBuilder,
    draw: Draw,
    /// Of all topics that are joined.
    partitions: i32,
    sources: Vec<(String, i32)>,
    /// One input record may have become several. They have one stamp, so only those that stay together keep the driver's order.
    fans_out: bool,
}

impl Shape {
    fn source(&mut self, partitions: i32) -> Stream {
        let topic = format!("in-{}", self.sources.len());
        self.sources.push((topic.clone(), partitions));
        self.builder.stream(topic.as_str())
    }

    fn rekey(&mut self, stream: &Stream) -> Stream {
        let (keys, weight) = (pick(&mut self.draw, &[2, 5]), i64::from(!self.fans_out));
        let rekeyed = stream.select_key(move |key, value| mix(*key, value * weight) % keys);
        rekeyed.repartition_with(Repartitioned::default().partitions(self.partitions))
    }

    /// Returns another input, read directly or through a repartition topic.
    fn input(&mut self) -> Stream {
        if self.draw.below(2) == 0 {
            return self.source(self.partitions);
        }
        let partitions = pick(&mut self.draw, &[1, 3]);
        let source = self.source(partitions);
        self.rekey(&source)
    }

    fn pipeline(&mut self) {
        let mut stream = self.source(self.partitions);
        if self.draw.below(4) == 0 {
            stream = self.cycle(&stream);
        }
        for _ in 0..pick(&mut self.draw, &[1, 2, 2, 3]) {
            let rekeyed = self.rekey(&stream);
            stream = self.operator(&rekeyed);
        }
        let folded = stream.group_by_key().reduce(|all, value| mix(all, *value));
        updates(&folded).to(OUTPUT);
    }

    /// Sends half of the records through a repartition topic that the same sub-topology reads.
    fn cycle(&mut self, stream: &Stream) -> Stream {
        let detour = self.rekey(&stream.filter(|_, value| value % 2 == 0));
        self.operator(&detour).merge(&stream.filter(|_, value| value % 2 != 0))
    }

    fn operator(&mut self, stream: &Stream) -> Stream {
        match self.draw.below(7) {
            0 => stream.filter(|_, value| value % 5 != 0),
            1 => updates(&stream.group_by_key().reduce(|all, value| mix(all, *value))),
            2 => {
                let windows = stream.group_by_key().windowed_by(TimeWindows::of(seconds(1)));
                let folded = windows.reduce(|all, value| mix(all, *value)).to_stream();
                folded
                    .map(|window, value| (window.key, value.unwrap_or(0)))
                    .repartition_with(Repartitioned::default().partitions(self.partitions))
            }
            3 => stream.merge(&self.input()),
            4 if !self.fans_out => {
                let other = self.input();
                self.fans_out = true;
                stream.join_stream(&other, |a, b| mix(*a, *b), JoinWindows::of(millis(200)))
            }
            _ => {
                let table = self.input().group_by_key().reduce(|all, value| mix(all, *value));
                stream.left_join(&table, |value, row| mix(*value, row.copied().unwrap_or(0)))
            }
        }
    }
}
