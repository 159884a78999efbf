//! `cargo xtask bench consume`: compares the cost of reading one topic with each Kafka client.
use clap::Args;
use serde_json::Value;

use super::processes::{Broker, Peer, last_json};
use crate::prerequisites::{self, Need};
use crate::run::{Result, built, output, program};

/// Options of `bench consume`.
#[derive(Args)]
pub(crate) struct Options {
    /// The number of records in the topic.
    #[arg(long, default_value_t = 4_000_000)]
    records: u64,
    /// Runs per client. The fastest is reported, because noise only slows a run.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Port of the broker that is started for the run.
    #[arg(long, default_value_t = 19_092)]
    port: u16,
}

const TOPIC: &str = "relay-in";
const CLIENTS: [&str; 2] = ["native", "rdkafka"];

/// A client's best result.
#[derive(Debug, PartialEq)]
struct Best {
    client: &'static str,
    cpu_s_per_million: f64,
    records_per_s: f64,
    peak_mib: f64,
    digest: String,
}

pub(crate) fn run(options: &Options) -> Result {
    prerequisites::ensure(&[
        Need::Compiler,
        Need::Make,
        Need::Libclang,
        Need::Java,
        Need::JavaCompiler,
        Need::Maven,
    ])?;
    program("consume")?;
    let broker = Broker::start(options.port)?;
    println!("loading {} records", options.records);
    Peer::new(&broker).line(&[
        "load",
        "relay",
        "--records",
        &options.records.to_string(),
        "--keys",
        "10000",
    ])?;
    let mut lines: [Vec<Value>; 2] = Default::default();
    for _ in 0..options.rounds.max(1) {
        for (client, lines) in CLIENTS.iter().zip(&mut lines) {
            let mut command = built("consume");
            command.args([TOPIC, "--client", client, "--bootstrap", &broker.bootstrap]);
            lines.push(last_json(&output(&mut command)?)?);
        }
    }
    let [native, other] = [0, 1].map(|index| best(CLIENTS[index], &lines[index]));
    for of in [&native, &other] {
        println!(
            "{:8} {:.3} CPU s per million records, {:.1} M records/s, {:.0} MiB at most",
            of.client,
            of.cpu_s_per_million,
            of.records_per_s / 1e6,
            of.peak_mib
        );
    }
    println!("ratio    {:.2}", native.cpu_s_per_million / other.cpu_s_per_million);
    if native.digest == other.digest {
        Ok(())
    } else {
        Err("the clients have read different records".to_owned())
    }
}

fn best(client: &'static str, lines: &[Value]) -> Best {
    let field = |name: &str| lines.iter().filter_map(|line| line[name].as_f64()).collect::<Vec<_>>();
    let least = |name: &str| field(name).into_iter().fold(f64::INFINITY, f64::min);
    Best {
        client,
        cpu_s_per_million: least("running_to_closed_cpu_s_per_million"),
        records_per_s: field("running_to_closed_records_per_s").into_iter().fold(0.0, f64::max),
        peak_mib: least("peak_rss_mib"),
        digest: lines
            .iter()
            .map(|line| line["digest"].as_str().unwrap_or("?"))
            .collect::<Vec<_>>()
            .join(" "),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::best;

    #[test]
    fn best_round_and_all_digests_are_kept() {
        let line = |cpu: f64, rate: f64| {
            json!({
                "running_to_closed_cpu_s_per_million": cpu, "running_to_closed_records_per_s": rate,
                "peak_rss_mib": 9.0, "digest": "d"
            })
        };
        let found = best("native", &[line(0.2, 5.0), line(0.1, 7.0), line(0.3, 6.0)]);
        assert_eq!((found.cpu_s_per_million, found.records_per_s), (0.1, 7.0));
        assert_eq!(found.digest, "d d d");
    }
}
