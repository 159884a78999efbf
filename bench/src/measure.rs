//! Measures process CPU time, memory and rates in the same way as the Java peer.
use std::fs;
use std::time::Instant;

use serde_json::{Map, Value, json};

use crate::BoxError;

/// `USER_HZ`, the unit of `/proc/PID/stat` on every Linux.
const TICKS_PER_SECOND: f64 = 100.0;

/// A sample of the clocks.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    at: Instant,
    own_cpu_s: f64,
    broker_cpu_s: Option<f64>,
}

impl Reading {
    /// Takes a sample.
    pub fn take() -> Result<Self, BoxError> {
        let broker = std::env::var("BROKER_PID").ok().filter(|pid| !pid.is_empty());
        Ok(Self {
            at: Instant::now(),
            own_cpu_s: process_cpu_s("self")?,
            broker_cpu_s: broker.and_then(|pid| process_cpu_s(&pid).ok()),
        })
    }
}

/// CPU seconds of this process, before `main` included. Granularity: 10 ms.
pub fn own_cpu_s() -> Result<f64, BoxError> {
    process_cpu_s("self")
}

/// User and system time of all threads of a process, or of one thread given as `PID/task/TID`.
pub fn process_cpu_s(pid: &str) -> Result<f64, BoxError> {
    let fields = stat(pid)?;
    let field = |index: usize| {
        fields
            .get(index)
            .and_then(|f| f.parse::<f64>().ok())
            .ok_or("no CPU time in /proc")
    };
    Ok((field(11)? + field(12)?) / TICKS_PER_SECOND)
}

/// Returns the fields after the process name, which may contain spaces.
fn stat(pid: &str) -> Result<Vec<String>, BoxError> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = text.rsplit_once(')').ok_or("no name in /proc")?;
    Ok(fields.split_whitespace().map(str::to_owned).collect())
}

/// Milliseconds since the process was started, before `main` included. Granularity: 10 ms.
pub fn since_process_start_ms() -> Result<f64, BoxError> {
    let started: f64 = stat("self")?.get(19).ok_or("no start time in /proc")?.parse()?;
    let uptime = fs::read_to_string("/proc/uptime")?;
    let now: f64 = uptime.split_whitespace().next().ok_or("no uptime")?.parse()?;
    Ok((now - started / TICKS_PER_SECOND) * 1000.0)
}

/// A line of `/proc/self/status` in MiB: `VmHWM` (peak resident memory), `VmRSS`.
pub fn status_mib(field: &str) -> Result<f64, BoxError> {
    let text = fs::read_to_string("/proc/self/status")?;
    let line = text
        .lines()
        .find_map(|l| l.strip_prefix(field)?.strip_prefix(':'))
        .ok_or("no such line in /proc")?;
    let kib: f64 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(kib / 1024.0)
}

/// The results that a program prints as one JSON line.
#[derive(Debug, Default)]
pub struct Results(Map<String, Value>);

impl Results {
    /// Adds a field.
    pub fn put(&mut self, name: &str, value: impl Into<Value>) {
        self.0.insert(name.to_owned(), value.into());
    }

    /// Adds a number, rounded as the peer does.
    pub fn number(&mut self, name: &str, value: f64) {
        self.put(name, json!((value * 1000.0).round() / 1000.0));
    }

    /// Time and CPU between two readings.
    pub fn span(&mut self, name: &str, from: &Reading, to: &Reading) {
        self.number(&format!("{name}_s"), (to.at - from.at).as_secs_f64());
        self.number(&format!("{name}_cpu_s"), to.own_cpu_s - from.own_cpu_s);
    }

    /// Rates between two readings, under names that start with the phase's.
    pub fn phase(&mut self, name: &str, records: u64, from: &Reading, to: &Reading) {
        let seconds = (to.at - from.at).as_secs_f64();
        let (cpu_s, records) = (to.own_cpu_s - from.own_cpu_s, records as f64);
        self.span(name, from, to);
        self.number(&format!("{name}_records_per_s"), (records / seconds).round());
        self.number(&format!("{name}_cpu_s_per_million"), cpu_s / records * 1e6);
        if let (Some(begin), Some(end)) = (from.broker_cpu_s, to.broker_cpu_s) {
            self.number(
                &format!("{name}_broker_cpu_s_per_million"),
                (end - begin) / records * 1e6,
            );
        }
    }

    /// Prints the line, including the peak memory of this process.
    #[expect(clippy::print_stdout, reason = "the output of the programs")]
    pub fn print(mut self) -> Result<(), BoxError> {
        self.number("peak_rss_mib", status_mib("VmHWM")?);
        println!("{}", self.line());
        Ok(())
    }

    /// Returns the JSON line.
    pub fn line(self) -> String {
        Value::Object(self.0).to_string()
    }
}

/// Measures state restoration.
#[derive(Debug)]
pub struct Restoration {
    records: u64,
    before: Reading,
    after: Option<Reading>,
}

impl Restoration {
    /// Starts before any record is restored.
    pub fn start() -> Result<Self, BoxError> {
        Ok(Self {
            records: 0,
            before: Reading::take()?,
            after: None,
        })
    }

    /// Reports the number of records restored so far.
    pub fn see(&mut self, records: u64) -> Result<(), BoxError> {
        if records == 0 {
            self.before = Reading::take()?;
        } else if records > self.records {
            self.records = records;
            self.after = Some(Reading::take()?);
        }
        Ok(())
    }

    /// Adds the results under the peer's field names.
    pub fn put(&self, results: &mut Results) {
        results.put("restored_records", self.records);
        if let Some(after) = &self.after {
            results.phase("restore", self.records, &self.before, after);
        }
    }
}

/// Takes readings at the first record, halfway and at the last record.
#[derive(Debug)]
pub struct Stopwatch {
    total: u64,
    running: Reading,
    first: Option<(u64, Reading)>,
    half: Option<(u64, Reading)>,
    last: Option<(u64, Reading)>,
}

impl Stopwatch {
    /// Starts when the application is RUNNING, for `total` records.
    pub fn start(total: u64) -> Result<Self, BoxError> {
        Ok(Self {
            total,
            running: Reading::take()?,
            first: None,
            half: None,
            last: None,
        })
    }

    /// Reports the number of processed records. Returns `false` once all are processed.
    pub fn record_progress(&mut self, done: u64) -> Result<bool, BoxError> {
        if self.first.is_none() && done > 0 {
            self.first = Some((done, Reading::take()?));
        }
        if self.half.is_none() && done >= self.total / 2 {
            self.half = Some((done, Reading::take()?));
        }
        if done >= self.total {
            self.last = Some((done, Reading::take()?));
        }
        Ok(done < self.total)
    }

    /// Adds the results, after the final commit and close.
    pub fn finish(&self, results: &mut Results) -> Result<(), BoxError> {
        let closed = Reading::take()?;
        let (Some((first, at_first)), Some((half, at_half)), Some((last, at_last))) =
            (&self.first, &self.half, &self.last)
        else {
            return Err("the workload did not finish".into());
        };
        results.put("processed", *last);
        results.phase("whole", last - first, at_first, at_last);
        results.phase("steady", last - half, at_half, at_last);
        results.phase("steady_to_closed", last - half, at_half, &closed);
        results.phase("running_to_closed", *last, &self.running, &closed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_memory_and_process_age_are_measured() {
        let from = Reading::take().unwrap().own_cpu_s;
        let start = Instant::now();
        // Other processes may be using the CPU most of the time.
        while Reading::take().unwrap().own_cpu_s < from + 0.05 || start.elapsed().as_millis() < 100 {
            assert!(start.elapsed().as_secs() < 60, "no time was seen");
        }
        assert!(status_mib("VmHWM").unwrap() > 0.5);
        assert!(since_process_start_ms().unwrap() >= 90.0);
    }

    #[test]
    fn half_and_last_are_taken_once() {
        let mut watch = Stopwatch::start(10).unwrap();
        assert!(
            watch.record_progress(0).unwrap() && watch.record_progress(4).unwrap() && watch.record_progress(6).unwrap()
        );
        assert!(!watch.record_progress(10).unwrap());
        let mut results = Results::default();
        watch.finish(&mut results).unwrap();
        let line: Value = serde_json::from_str(&results.line()).unwrap();
        assert_eq!(line["processed"], 10);
        assert!(line["steady_s"].is_number());
    }

    #[test]
    fn restoration_spans_from_last_empty_poll_to_last_progress() {
        let mut watch = Restoration::start().unwrap();
        for records in [0, 0, 5, 9, 9] {
            watch.see(records).unwrap();
        }
        let mut results = Results::default();
        watch.put(&mut results);
        let line: Value = serde_json::from_str(&results.line()).unwrap();
        assert_eq!(line["restored_records"], 9);
        assert!(line["restore_s"].is_number());
        let mut nothing = Results::default();
        Restoration::start().unwrap().put(&mut nothing);
        assert_eq!(nothing.line(), r#"{"restored_records":0}"#);
    }

    #[test]
    fn unfinished_run_has_no_results() {
        let mut watch = Stopwatch::start(10).unwrap();
        assert!(watch.record_progress(5).unwrap());
        assert!(watch.finish(&mut Results::default()).is_err());
    }
}
