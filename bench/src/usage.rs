//! Reads the CPU time, memory and disk space of a process.
use std::{fs, io, os::unix::fs::MetadataExt, path::Path};

use crate::BoxError;

/// `USER_HZ`, the unit of `/proc/PID/stat` on every Linux.
const TICKS_PER_SECOND: f64 = 100.0;

/// Totals since the start of the process.
#[derive(Debug)]
pub struct Usage {
    /// User and system time of all threads.
    pub cpu_s: f64,
    /// The part of `cpu_s` in the JVM's compiler threads.
    pub jit_s: f64,
    /// How often the threads that still run have blocked, and so been woken.
    pub wake_ups: f64,
    /// Bytes written to disk, or NaN if the kernel has no I/O accounting.
    pub disk_bytes: f64,
    /// Bytes read from disk rather than from the page cache, or NaN.
    pub read_bytes: f64,
}

impl Usage {
    /// Reads the current totals of a process.
    pub fn of(pid: u32) -> Result<Self, BoxError> {
        let (cpu_s, mut jit_s, mut wake_ups) = (process_cpu_s(&pid.to_string())?, 0.0, 0.0);
        for thread in fs::read_dir(format!("/proc/{pid}/task"))?.flatten() {
            let task = format!("task/{}", thread.file_name().display());
            wake_ups += field(pid, &format!("{task}/status"), "voluntary_ctxt_switches:").unwrap_or(0.0);
            // Ignore a failure to read the thread's name, because the thread may have exited since it was listed.
            if fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.contains(" CompilerThre")) {
                jit_s += process_cpu_s(&format!("{pid}/{task}"))?;
            }
        }
        Ok(Self {
            cpu_s,
            jit_s,
            wake_ups,
            disk_bytes: field(pid, "io", "write_bytes:").unwrap_or(f64::NAN),
            read_bytes: field(pid, "io", "read_bytes:").unwrap_or(f64::NAN),
        })
    }
}

/// Returns the CPU seconds used so far. `pid` is a process ID, or `PID/task/TID` for one thread.
fn process_cpu_s(pid: &str) -> Result<f64, BoxError> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The name of the process may contain spaces.
    let (_, fields) = text.rsplit_once(')').ok_or("no name in /proc")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<f64>);
    Ok(ticks.sum::<Result<f64, _>>()? / TICKS_PER_SECOND)
}

/// Returns the highest resident memory since the start of the process.
pub fn peak_mib(pid: u32) -> Result<f64, BoxError> {
    Ok(field(pid, "status", "VmHWM:")? / 1024.0)
}

/// Returns the current resident memory.
pub fn resident_mib(pid: u32) -> Result<f64, BoxError> {
    Ok(field(pid, "status", "VmRSS:")? / 1024.0)
}

/// Sums the allocated size of a directory. Compactions may delete files meanwhile.
pub fn allocated_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.metadata().map_or(0, |file| file.blocks() * 512) + allocated_bytes(&entry.path()))
        .sum()
}

/// Reads all files of a directory into the page cache, from which a host can drop idle ones within minutes.
pub fn preload(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        preload(&entry.path());
        // It may be a directory, or a file that a compaction has just deleted.
        drop(fs::File::open(entry.path()).and_then(|mut file| io::copy(&mut file, &mut io::sink())));
    }
}

fn field(pid: u32, file: &str, name: &str) -> Result<f64, BoxError> {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}"))?;
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    Ok(value.ok_or("the engine has exited")?.parse()?)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_and_memory_are_measured() {
        let (pid, start) = (std::process::id(), std::time::Instant::now());
        let from = Usage::of(pid).unwrap().cpu_s;
        // Other processes may be using the CPU most of the time.
        while Usage::of(pid).unwrap().cpu_s < from + 0.05 {
            assert!(start.elapsed().as_secs() < 60, "no time was seen");
        }
        assert!(peak_mib(pid).unwrap() > 0.5);
    }
}
