//! Measures the time from the scheduled send of a record until a `read_committed` consumer has its copy.
use std::{
    ops::Range,
    thread,
    time::{Duration, Instant},
};

use millstream::prelude::*;
use millstream_bench::{
    input::{Data, schedule},
    percentiles,
};
use nexmark::event::Bid;

use crate::{
    Options,
    harness::{Commits, Harness, PARTITIONS, Run, TIMEOUT},
    topologies::{Mode, Part},
};

/// Unmeasured load before and after the measured period. It exceeds `max_delay`.
const MARGIN: Duration = Duration::from_millis(1_200);
const HEADER: &str = "| Commits | Records/s | Builder | Timestamps | Samples | p50 ms | p99 ms | Max ms | p50 ratio | \
                      Out of order |\n|---|---|---|---|---|---|---|---|---|---|";

/// A builder, and the `message.timestamp.type` of its input.
type Case = (Mode, &'static str);

const UNORDERED: Case = (Mode::New, "CreateTime");
const BROKER_TIME: Case = (Mode::Exact, "LogAppendTime");
const ORDERED: Case = (Mode::Exact, "CreateTime");

struct Load {
    /// Send times, keys and values. The `date_time` of a bid is its index, which identifies its copy.
    records: Vec<(Duration, i64, Bid)>,
    measured: Range<Duration>,
}

#[derive(Default)]
struct Samples {
    latencies: Vec<Duration>,
    /// The measured records that follow one with a higher timestamp in their output partition.
    out_of_order: usize,
}

pub(crate) fn compare(harness: &mut Harness, options: &Options) -> Result<(), BoxError> {
    if options.warm_up_seconds > 0 {
        let load = Load::new(harness, 500, options.warm_up_seconds / 2)?;
        for case in [UNORDERED, BROKER_TIME] {
            measure(
                harness,
                case,
                (Commits::WhenIdle, options),
                &load,
                &mut Samples::default(),
            )?;
        }
    }
    println!("{HEADER}");
    for &commits in &options.commits {
        for &rate in &options.rates {
            compare_cases(harness, commits, rate, options)?;
        }
    }
    println!();
    Ok(())
}

fn compare_cases(harness: &mut Harness, commits: Commits, rate: u32, options: &Options) -> Result<(), BoxError> {
    let load = Load::new(harness, rate, options.seconds)?;
    let cases = match (options.sorting, options.table) {
        (true, _) => &[ORDERED, (Mode::Sorted, "CreateTime")][..],
        (_, true) => &[UNORDERED, ORDERED],
        _ => &[UNORDERED, ORDERED, BROKER_TIME],
    };
    let mut cases = Vec::from_iter(cases.iter().map(|case| (*case, Samples::default())));
    for _ in 0..options.runs {
        // The baseline runs last, so that a broker that is still warming up does not lower the ratios.
        for (case, samples) in cases.iter_mut().rev() {
            measure(harness, *case, (commits, options), &load, samples)
                .map_err(|error| format!("{case:?}: {error}"))?;
        }
    }
    let commits = match commits {
        Commits::WhenIdle => "when idle",
        Commits::Default => "default",
    };
    let mut baseline = None;
    for ((mode, timestamps), samples) in cases {
        let (builder, count) = (mode.name(), samples.latencies.len());
        let times = percentiles(samples.latencies, [50, 99, 100]).ok_or("no record was measured; raise --seconds")?;
        let [p50, p99, max] = times.map(|seconds| seconds * 1e3);
        let ratio = p50 / *baseline.get_or_insert(p50);
        println!(
            "| {commits} | {rate} | `{builder}` | `{timestamps}` | {count} | {p50:.1} | {p99:.1} | {max:.0} | \
             {ratio:.2} | {} |",
            samples.out_of_order
        );
    }
    Ok(())
}

fn measure(
    harness: &mut Harness,
    (mode, timestamps): Case,
    (commits, options): (Commits, &Options),
    load: &Load,
    samples: &mut Samples,
) -> Result<(), BoxError> {
    let input = harness.create_topic(timestamps)?;
    let runs = match options.table {
        true => harness.start_join(mode, commits, &input, options.instances)?,
        false => vec![harness.start_paused(Part::Latency, mode, commits, &input)?],
    };
    runs[0].app.handle().resume()?;
    let (cluster, start) = (&harness.cluster, Instant::now());
    thread::scope(|scope| {
        let sender = scope.spawn(|| load.send(cluster, &input, start));
        let received = load.receive(cluster, &runs[0], start, samples);
        sender.join().map_err(|_| "the producer has panicked")??;
        received
    })?;
    runs.into_iter().try_for_each(|run| run.close().map(drop))
}

impl Load {
    fn new(harness: &Harness, rate: u32, length: u16) -> Result<Self, BoxError> {
        let (measured, mut records) = (MARGIN..MARGIN + seconds(length.into()), Vec::new());
        for ((index, at), record) in schedule(rate, measured.end + MARGIN).zip(Data::Bids.generate(u64::MAX, 0)) {
            let (auction, value, _) = record?;
            let bid = Bid {
                date_time: index,
                ..serde_json::from_slice(&value)?
            };
            records.push((at, harness.key_of(auction), bid));
        }
        Ok(Self { records, measured })
    }

    fn send(&self, cluster: &KafkaCluster, topic: &str, start: Instant) -> millstream::Result<()> {
        let mut writer = cluster.writer::<i64, Bid>(topic, I64Serde, json::<Bid>())?;
        for (at, key, bid) in &self.records {
            // Records that are already due share a request, so that the producer keeps up with the schedule.
            if *at > start.elapsed() {
                writer.flush()?;
                thread::sleep(at.saturating_sub(start.elapsed()));
            }
            writer.send(*key, bid.clone())?;
        }
        writer.flush()
    }

    /// Fails unless each bid arrives once, unchanged, and keyed by its bidder.
    fn receive(
        &self,
        cluster: &KafkaCluster,
        run: &Run,
        start: Instant,
        samples: &mut Samples,
    ) -> Result<(), BoxError> {
        let mut reader = cluster.reader::<i64, Bid>(&run.output, I64Serde, json::<Bid>(), StartOffset::Earliest)?;
        let mut pending = Vec::from_iter(self.records.iter().map(Some));
        let mut newest_ms = [0; PARTITIONS as usize];
        for missing in (1..=pending.len()).rev() {
            let timeout = || format!("{missing} records have not arrived; error: {:?}", run.app.error());
            let (copy, now) = (reader.next(TIMEOUT)?.ok_or_else(timeout)?, start.elapsed());
            let sent = pending.get_mut(copy.value.date_time as usize).and_then(Option::take);
            let sent = sent.filter(|(_, _, bid)| *bid == copy.value && bid.bidder as i64 == copy.key);
            let (at, ..) = sent.ok_or("a record has changed or arrived twice")?;
            let newest_ms = &mut newest_ms[copy.partition as usize];
            *newest_ms = copy.timestamp_ms.max(*newest_ms);
            if self.measured.contains(at) {
                samples.latencies.push(now.saturating_sub(*at));
                samples.out_of_order += usize::from(copy.timestamp_ms < *newest_ms);
            }
        }
        run.catch_up(0)?;
        let mut excess = 0;
        reader.read_to_end(|_| excess += 1)?;
        match excess {
            0 => Ok(()),
            _ => Err(format!("{excess} records have arrived twice").into()),
        }
    }
}
