//! Reads what another process has used.
use std::{fs, os::unix::fs::MetadataExt, path::Path};

use millstream_bench::{BoxError, measure::process_cpu_s};

/// Totals since the start of the process.
pub(crate) struct Usage {
    pub(crate) cpu_s: f64,
    /// The part of `cpu_s` in the JVM's compiler threads.
    pub(crate) jit_s: f64,
    /// Not a number if the kernel has no I/O accounting.
    pub(crate) disk_bytes: f64,
}

impl Usage {
    pub(crate) fn of(pid: u32) -> Result<Self, BoxError> {
        let (cpu_s, mut jit_s) = (process_cpu_s(&pid.to_string())?, 0.0);
        for thread in fs::read_dir(format!("/proc/{pid}/task"))?.flatten() {
            // Other threads may exit at any time.
            if fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.contains(" CompilerThre")) {
                jit_s += process_cpu_s(&format!("{pid}/task/{}", thread.file_name().display()))?;
            }
        }
        Ok(Self {
            cpu_s,
            jit_s,
            disk_bytes: field(pid, "io", "write_bytes:").unwrap_or(f64::NAN),
        })
    }
}

pub(crate) fn resident_mib(pid: u32) -> Result<f64, BoxError> {
    Ok(field(pid, "status", "VmRSS:")? / 1024.0)
}

/// Sums the allocated size of a directory. Compactions may delete files meanwhile.
pub(crate) fn allocated_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.metadata().map_or(0, |file| file.blocks() * 512) + allocated_bytes(&entry.path()))
        .sum()
}

fn field(pid: u32, file: &str, name: &str) -> Result<f64, BoxError> {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}"))?;
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    Ok(value.ok_or("the engine has exited")?.parse()?)
}
