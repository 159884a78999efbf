//! Reports the progress of a sequence of steps, with their previous durations.
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::run::Result;
use crate::{activity, paths};

/// Runs steps one after the other and remembers their times in the cache folder.
pub(crate) struct Progress {
    file: PathBuf,
    last: BTreeMap<String, f64>,
}

impl Progress {
    /// Loads the previous durations. `name` selects their file, so that each command can keep its own.
    pub(crate) fn new(name: &str) -> Self {
        let file = paths::cache().join(format!("{name}-times.json"));
        // A missing or unreadable file only disables the estimates.
        let last = fs::read(&file)
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .unwrap_or_default();
        Self { file, last }
    }

    /// Runs the steps, up to the first failure unless `keep_going` is set, and prints the time and result of each.
    pub(crate) fn run<S: Copy + Debug>(&mut self, steps: &[S], keep_going: bool, one: impl Fn(S) -> Result) -> Result {
        let name = |step: &S| format!("{step:?}");
        println!("{}", self.forecast(steps.iter().map(name)));
        let (begin, mut summary, mut failed) = (Instant::now(), String::new(), Vec::new());
        for (index, step) in steps.iter().enumerate() {
            let (name, next, start) = (name(step), steps.get(index + 1).map(name), Instant::now());
            println!("\n== {}", self.heading(index + 1, steps.len(), &name, next.as_deref()));
            let result = activity::reported(&name, || one(*step)).map_err(|error| println!("error: {error}"));
            let verdict = if result.is_ok() { "passed" } else { "FAILED" };
            summary += &format!("  {name:<12} {:>7.1} s  {verdict}\n", start.elapsed().as_secs_f64());
            match result {
                Ok(()) => self.record_duration(name, start.elapsed()),
                Err(()) => failed.push(name),
            }
            if !keep_going && !failed.is_empty() {
                break;
            }
        }
        println!("\n{summary}  {:<12} {:>7.1} s", "total", begin.elapsed().as_secs_f64());
        failed
            .is_empty()
            .then_some(())
            .ok_or(format!("failed steps: {}", failed.join(", ")))
    }

    fn record_duration(&mut self, name: String, time: Duration) {
        self.last.insert(name, time.as_secs_f64());
        // If the file cannot be written, the next run has no estimates.
        if let (Some(folder), Ok(text)) = (self.file.parent(), serde_json::to_vec_pretty(&self.last)) {
            let _ = fs::create_dir_all(folder).and_then(|()| fs::write(&self.file, text));
        }
    }

    fn forecast(&self, names: impl Iterator<Item = String>) -> String {
        let names: Vec<String> = names.collect();
        let known: Vec<f64> = names.iter().filter_map(|name| self.last.get(name).copied()).collect();
        if known.len() < names.len() {
            return format!("{} steps; how long they take is known after the first run", names.len());
        }
        format!(
            "{} steps, {} last time",
            names.len(),
            format_duration(known.iter().sum())
        )
    }

    fn heading(&self, number: usize, of: usize, name: &str, next: Option<&str>) -> String {
        let before = |name: &str| {
            self.last
                .get(name)
                .map_or(String::new(), |time| format!(" ({} last time)", format_duration(*time)))
        };
        let next = next.map_or(String::new(), |next| format!("; next: {next}{}", before(next)));
        format!("{number} of {of}: {name}{}{next}", before(name))
    }
}

fn format_duration(seconds: f64) -> String {
    if seconds < 90.0 {
        format!("{seconds:.0} s")
    } else {
        format!("{:.0} min", seconds / 60.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_is_announced_with_last_duration_and_next_step() {
        let mut progress = Progress {
            file: std::env::temp_dir().join(format!("xtask-times-{}.json", std::process::id())),
            last: BTreeMap::new(),
        };
        assert_eq!(
            progress.heading(1, 2, "lints", Some("tests")),
            "1 of 2: lints; next: tests"
        );
        progress.record_duration("lints".into(), Duration::from_secs(40));
        progress.record_duration("tests".into(), Duration::from_secs(200));
        assert_eq!(
            progress.heading(1, 2, "lints", Some("tests")),
            "1 of 2: lints (40 s last time); next: tests (3 min last time)"
        );
        assert_eq!(
            progress.forecast(["lints", "tests"].map(str::to_owned).into_iter()),
            "2 steps, 4 min last time"
        );
        let kept: BTreeMap<String, f64> = serde_json::from_slice(&fs::read(&progress.file).unwrap()).unwrap();
        assert_eq!(kept, progress.last);
        fs::remove_file(&progress.file).unwrap();
    }
}
