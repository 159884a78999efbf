//! Code shared by the benchmark programs.
pub mod bids;
pub mod broker;
pub mod digest;
pub mod input;
pub mod process;
pub mod recommendations;
pub mod usage;

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::{Duration, Instant},
};

pub use millstream::prelude::BoxError;

/// JVM options for measuring latency. With its initial heap, a broker pauses for 30 ms or more every second, which alone
/// would decide the 99th percentile.
pub const BROKER_HEAP: [&str; 4] = ["-Xms2g", "-Xmx2g", "-Xmn1536m", "-XX:+AlwaysPreTouch"];

/// Ends this process when its parent ends, which closes its standard input.
pub fn exit_with_parent() {
    std::thread::spawn(|| std::process::exit(std::io::stdin().read_line(&mut String::new()).map_or(1, |_| 0)));
}

/// Polls a condition.
///
/// # Errors
/// The error of the condition, or a timeout after three minutes.
pub fn until(what: &str, mut holds: impl FnMut() -> Result<bool, BoxError>) -> Result<(), BoxError> {
    let start = Instant::now();
    while !holds()? {
        if start.elapsed() > Duration::from_secs(180) {
            return Err(format!("timed out waiting until {what}").into());
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}

/// Returns the median of one or more values.
pub fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}

/// Formats the median, the lowest and the highest of one or more values.
pub fn median_and_range(values: impl Iterator<Item = f64> + Clone) -> String {
    let low = values.clone().fold(f64::INFINITY, f64::min);
    let high = values.clone().fold(0.0, f64::max);
    format!("{:.2} ({low:.2} to {high:.2})", median(values))
}

/// Returns percentiles of `latencies` in seconds, or `None` if there are no latencies.
pub fn percentiles<const N: usize>(mut latencies: Vec<Duration>, percents: [usize; N]) -> Option<[f64; N]> {
    latencies.sort_unstable();
    let last = latencies.len().checked_sub(1)?;
    Some(percents.map(|percent| latencies[last * percent / 100].as_secs_f64()))
}

/// Returns whether a GET request to a port on loopback gets the status 200 and its whole body.
pub fn http_succeeds(port: u16, path: &str, timeout: Duration) -> bool {
    let get = || {
        let (mut stream, mut status) = (TcpStream::connect(("127.0.0.1", port))?, [0; 12]);
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n").as_bytes())?;
        stream.read_exact(&mut status)?;
        stream.read_to_end(&mut Vec::new()).map(|_| status.ends_with(b" 200"))
    };
    get().unwrap_or(false)
}
