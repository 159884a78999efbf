//! Keeps a list of what is running, and prints it regularly during a long step.
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(25);

static RUNNING: Mutex<Vec<(String, Instant)>> = Mutex::new(Vec::new());

fn running() -> MutexGuard<'static, Vec<(String, Instant)>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Lists `work` under this name while it runs.
pub(crate) fn named<T>(name: impl Into<String>, work: impl FnOnce() -> T) -> T {
    let entry = (name.into(), Instant::now());
    running().push(entry.clone());
    let result = work();
    running().retain(|other| *other != entry);
    result
}

/// Runs a step, and prints a line about it at each interval.
pub(crate) fn reported<T>(step: &str, work: impl FnOnce() -> T) -> T {
    report_every(INTERVAL, step, |line| eprintln!("{line}"), work)
}

fn report_every<T>(interval: Duration, step: &str, print: impl Fn(String) + Send, work: impl FnOnce() -> T) -> T {
    let (start, (is_working, has_ended)) = (Instant::now(), mpsc::channel::<()>());
    thread::scope(|scope| {
        // Dropped when `work` ends, also by a panic. The scope would otherwise wait for ever.
        let _is_working = is_working;
        scope.spawn(move || {
            while has_ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                let timed = |name: &str, start: &Instant| format!("{name} ({} s)", start.elapsed().as_secs());
                let parts = String::from_iter(
                    running()
                        .iter()
                        .map(|(name, start)| format!("; {}", timed(name, start))),
                );
                print(format!("  ... {}{parts}", timed(step, &start)));
            }
        });
        work()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_step_reports_only_what_is_still_running() {
        let (printed, lines) = mpsc::channel();
        named("an ended program", || ());
        let wait = || lines.iter().find(|line: &String| line.contains("; a slow program ("));
        let print = move |line| drop(printed.send(line));
        let line = report_every(Duration::from_millis(1), "Tests", print, || {
            named("a slow program", wait)
        })
        .unwrap();
        assert!(line.starts_with("  ... Tests (") && !line.contains("ended"), "{line}");
    }
}
