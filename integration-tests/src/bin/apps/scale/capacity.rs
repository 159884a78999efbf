//! Runs many instances in the simulator, checks the results, and counts the reports that each instance reads.
use millstream::{
    internal::Stage,
    prelude::*,
    testing::{Faults, Simulator},
};

const PARTITIONS_PER_INSTANCE: u32 = 10;
const RATE: u64 = 10;
/// The simulated seconds before the input begins, before the count begins, and of the count.
const START_S: u64 = 60;
const WARM_UP_S: u64 = 5;
const PERIOD_S: u64 = 10;
const RECORDS: i64 = (RATE * (WARM_UP_S + PERIOD_S)).cast_signed();
const REPORTS: &str = "app-millstream-progress";
const KEYS: i64 = 7;

pub(super) fn run(sizes: &[i32]) -> Result<(), BoxError> {
    println!(
        "| Partitions | Instances | Reports read | kB of reports read | Fetches of reports |\n|---|---|---|---|---|"
    );
    for &partitions in sizes {
        let instances = partitions.unsigned_abs().div_ceil(PARTITIONS_PER_INSTANCE) as usize;
        let builder = StreamsBuilder::exact();
        let groups = builder.stream::<i64, i64>("in").group_by(|_, n| n % KEYS);
        let digests = groups.aggregate_with(
            || 0,
            |_, n, digest| fold(digest, *n),
            Materialized::new().caching(false),
        );
        digests.to_stream().to("out");
        let mut simulator = Simulator::new(
            StreamsConfig::new("app").application_server("shop", 8080),
            builder.build()?,
        )
        .instances(instances)
        .faults(Faults::none())
        .topic("in", partitions)
        .topic("out", 1);
        for n in 0..RECORDS {
            let written = seconds(START_S) + millis(1_000 * n.unsigned_abs() / RATE);
            simulator = simulator
                .timed_records("in", I64Serde, I64Serde, [(n, n, 1_000 + n)])
                .written_at(written);
        }
        let script = |stage: &mut Stage<'_>| measure(stage, (partitions, instances)).map_err(|error| error.to_string());
        simulator.script(0, false, script)?;
    }
    Ok(())
}

/// The result depends on the order of the values.
fn fold(digest: i64, value: i64) -> i64 {
    (digest * 31 + value) % 1_000_003
}

fn measure(stage: &mut Stage<'_>, (partitions, instances): (i32, usize)) -> Result<(), BoxError> {
    advance(stage, START_S + WARM_UP_S)?;
    let before = totals(stage.cluster())?;
    advance(stage, PERIOD_S)?;
    let rates = before.into_iter().zip(totals(stage.cluster())?);
    let rates = Vec::from_iter(rates.map(|(before, after)| (after - before) as f64 / PERIOD_S as f64));
    let mut digests = [0; KEYS as usize];
    let mut expected = Vec::from_iter((0..RECORDS).map(|n| {
        let digest = &mut digests[(n % KEYS) as usize];
        *digest = fold(*digest, n);
        (n % KEYS, *digest)
    }));
    let mut found = Vec::<(i64, i64)>::new();
    for _ in 0..START_S {
        found = stage.cluster().read("out", I64Serde, I64Serde)?;
        if found.len() >= expected.len() {
            break;
        }
        advance(stage, 1)?;
    }
    for results in [&mut found, &mut expected] {
        results.sort_by_key(|(key, _)| *key);
    }
    if found != expected {
        return Err(format!("the {} results differ from the {RECORDS} of the model", found.len()).into());
    }
    let (reports, kilobytes) = (rates[0], rates[1] / 1_000.0);
    println!(
        "| {partitions} | {instances} | {reports:.0} | {kilobytes:.0} | {:.0} |",
        rates[2] / instances as f64
    );
    Ok(())
}

fn advance(stage: &mut Stage<'_>, simulated_s: u64) -> Result<(), BoxError> {
    let errors = stage.advance(seconds(simulated_s))?;
    errors.into_iter().next().map_or(Ok(()), |(_, error)| Err(error.into()))
}

/// Returns the number and the bytes of the reports, each of which every instance reads, and the fetches of all instances.
fn totals(cluster: &MemoryCluster) -> Result<[u64; 3], BoxError> {
    let fetches = millstream::internal::memory::fetches(cluster, REPORTS);
    let reports = cluster.read::<String, String>(REPORTS, StringSerde, StringSerde)?;
    let bytes = reports
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum::<usize>();
    Ok([reports.len() as u64, bytes as u64, fetches])
}
