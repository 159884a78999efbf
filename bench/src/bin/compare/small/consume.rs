//! Compares the cost of reading one topic with each Kafka client.
use clap::{Parser, value_parser};
use millstream_bench::BoxError;

use super::{common_options, options::Row};
use crate::{
    broker::Broker,
    engine::{Client, Engine},
    harness::Harness,
    report::Sample,
};

/// Reads a topic to its end with the native consumer and with librdkafka.
#[derive(Parser)]
struct Options {
    /// The number of records in the topic.
    #[arg(long, default_value_t = 4_000_000, value_parser = value_parser!(u64).range(1..))]
    records: u64,
    /// Runs per client. The fastest is reported, because noise only slows a run.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Port of the broker that is started for the run.
    #[arg(long, default_value_t = 19_092)]
    port: u16,
}

pub(crate) fn run() -> Result<(), BoxError> {
    let (options, common) = (Options::parse_from(std::env::args().skip(1)), common_options(1));
    let broker = Broker::start(1, 1, |config| config.first_port(options.port))?;
    let mut harness = Harness::start(&common, &[], broker)?;
    let (mut workload, mut bare) = (Row::Relay.workload(Some(options.records), None), common.clone());
    (workload.topology, bare.bare) = ("consume", true);
    let mut clients = [
        ("native", Client::Native, Vec::new()),
        ("rdkafka", Client::Rdkafka, Vec::new()),
    ];
    for _ in 0..options.rounds.max(1) {
        for (_, client, samples) in &mut clients {
            bare.client = *client;
            samples.extend(
                harness
                    .run(&bare, &workload, Engine::Millstream, options.records)?
                    .samples,
            );
        }
    }
    let [native, rdkafka] = clients.each_ref().map(|(name, _, samples)| {
        let least = |of: fn(&Sample) -> f64| samples.iter().map(of).fold(f64::NAN, f64::min);
        let (cpu, mib) = (least(Sample::cpu_us), least(|sample| sample.peak_mib));
        let rate = options.records as f64 / 1e6 / least(|sample| sample.seconds);
        println!("{name:8} {cpu:.3} CPU s per million records, {rate:.1} M records/s, {mib:.0} MiB at most");
        cpu
    });
    println!("ratio    {:.2}", native / rdkafka);
    let checksums: Vec<_> = clients.iter().flat_map(|of| &of.2).map(|sample| &sample.note).collect();
    if checksums.windows(2).any(|pair| pair[0] != pair[1]) {
        return Err("the clients have read different records".into());
    }
    Ok(())
}
