//! Measures the CPU time for a backlog, in pairs of runs.
use std::time::UNIX_EPOCH;

use millstream::prelude::*;
use millstream_bench::{
    digest::{Digest, Output},
    input::{Data, HOUR, random},
    median_and_range,
    usage::Usage,
};

use crate::{
    Options,
    harness::{Commits, Harness},
    topologies::{Mode, Part},
};

pub(crate) fn compare(harness: &mut Harness, parts: &[Part], options: &Options) -> Result<(), BoxError> {
    let input = write_backlog(harness, options)?;
    let modes = if options.sorting {
        [Mode::Exact, Mode::Sorted]
    } else {
        [Mode::New, Mode::Exact]
    };
    let [first, second] = modes.map(Mode::name);
    let mut table = vec![format!(
        "| Topology | `{first}`, CPU µs (range) | `{second}`, CPU µs (range) | Ratio (range) |\n|---|---|---|---|"
    )];
    for &part in parts {
        let name = format!("{part:?}").to_lowercase();
        // This run also warms up the broker and the allocator.
        let (_, expected) = measure(harness, part, modes[0], &input, options.records)?;
        let mut pairs = Vec::new();
        for number in 0..usize::from(options.pairs) {
            let mut pair = [0.0; 2];
            // Alternate which side is first, so that a drift in the machine's speed favours neither.
            for side in [number % 2, 1 - number % 2] {
                let mode = modes[side];
                let (cpu_us, digest) = measure(harness, part, mode, &input, options.records)?;
                if digest != expected || digest.results == 0 {
                    return Err(
                        format!("{name}, {mode:?}: the output is {digest:?}, and was {expected:?} at first").into(),
                    );
                }
                pair[side] = cpu_us;
            }
            let [before, after] = pair;
            println!(
                "{name}: {first} {before:.2} µs, {second} {after:.2} µs, {} results",
                expected.results
            );
            pairs.push([before, after, after / before]);
        }
        let cells = [0, 1, 2].map(|column| median_and_range(pairs.iter().map(|pair| pair[column])));
        table.push(format!("| `{name}` | {} |", cells.join(" | ")));
    }
    println!("\n{}\n", table.join("\n"));
    Ok(())
}

pub(crate) fn write_backlog(harness: &mut Harness, options: &Options) -> Result<String, BoxError> {
    let topic = harness.create_topic("CreateTime")?;
    let properties = [
        ("compression.type", "lz4"),
        ("batch.size", "65536"),
        ("linger.ms", "1000"),
    ];
    let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let cluster = KafkaCluster::connect(&harness.bootstrap(), &properties)?;
    let mut writer = cluster.writer::<i64, Vec<u8>>(&topic, I64Serde, BytesSerde)?;
    // Even the largest backlog ends in the past.
    let bids = Data::Bids.generate(options.records, UNIX_EPOCH.elapsed()?.as_secs() * 1_000 - 2 * HOUR);
    for (n, record) in (0..).zip(bids) {
        let (auction, value, time) = record?;
        let time = time
            - if options.sorting && n % 3 == 0 {
                random(n) % 3_500
            } else {
                0
            };
        writer.send_at(harness.key_of(auction), value, time.cast_signed())?;
    }
    writer.flush()?;
    Ok(topic)
}

/// Returns the CPU microseconds per input record, and the output.
fn measure(
    harness: &mut Harness,
    part: Part,
    mode: Mode,
    input: &str,
    records: u64,
) -> Result<(f64, Digest), BoxError> {
    let run = harness.start_paused(part, mode, Commits::Default, input)?;
    let before = Usage::of(std::process::id())?.cpu_s;
    run.app.handle().resume()?;
    run.catch_up(if part == Part::Windows { 2 * records } else { records })?;
    let cpu_s = Usage::of(std::process::id())?.cpu_s - before;
    let output = if part == Part::Filter {
        Output::Stream
    } else {
        Output::Table
    };
    let digest = Digest::read(&harness.cluster, &run.close()?, output)?;
    Ok((cpu_s * 1e6 / records as f64, digest))
}
