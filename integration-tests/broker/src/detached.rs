//! Background brokers for manual use, started and stopped by separate commands.
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use super::config::ServerConfig;
use super::error::{Context, HarnessError, Result};
use super::jars::cache_dir;
use super::jvm::{ClusterSpec, bootstrap, prepare};
use super::ports::is_free;
use super::process::{Signal, send_signal};

const STOP_LIMIT: Duration = Duration::from_secs(20);
/// The file with the process ID of ZooKeeper, which is stopped after the brokers.
const ZOOKEEPER_PID_FILE: &str = "zookeeper-pid";

/// A cluster that outlives this process.
#[derive(Debug)]
pub struct DetachedCluster {
    /// The bootstrap servers, as `host:port,...`.
    pub bootstrap: String,
    /// The directory with the logs and data.
    pub dir: PathBuf,
    /// Process ids of the brokers.
    pub pids: Vec<u32>,
}

fn cluster_dir() -> Result<PathBuf> {
    Ok(cache_dir()?.join("broker"))
}

/// Starts brokers that outlive this process. Each user can run only one such cluster.
pub fn start_detached(config: &ServerConfig) -> Result<DetachedCluster> {
    if cfg!(windows) {
        return Err(HarnessError::Unsupported(
            "the test broker needs Linux or macOS; use WSL".to_owned(),
        ));
    }
    let dir = cluster_dir()?;
    if !running_pids(&dir).is_empty() {
        return Err(HarnessError::Unsupported(
            "a broker is running already; `cargo xtask broker stop` ends it".to_owned(),
        ));
    }
    for port in (config.first_port.unwrap_or(0)..)
        .take(config.brokers)
        .filter(|p| *p != 0)
    {
        if !is_free(port) {
            return Err(HarnessError::Unsupported(format!(
                "port {port} is in use; choose another with --port"
            )));
        }
    }
    if dir.exists() {
        fs::remove_dir_all(&dir).context(|| format!("removing {}", dir.display()))?;
    }
    let ClusterSpec { zookeeper, brokers } = prepare(config, &dir)?;
    if let Some(zookeeper) = zookeeper {
        spawn_detached(zookeeper.command()?, "ZooKeeper", &dir.join(ZOOKEEPER_PID_FILE))?;
        zookeeper.wait_for_port()?;
    }
    let mut children = Vec::with_capacity(brokers.len());
    for spec in &brokers {
        let (name, pid_file) = (format!("broker {}", spec.id), dir.join(format!("{}.pid", spec.id)));
        children.push(spawn_detached(spec.command()?, &name, &pid_file)?);
    }
    for (spec, child) in brokers.iter().zip(&mut children) {
        spec.wait_for_port(child)?;
    }
    Ok(DetachedCluster {
        bootstrap: bootstrap(&brokers),
        dir,
        pids: children.iter().map(Child::id).collect(),
    })
}

/// Spawns a process in its own process group, so that Ctrl-C in the terminal does not reach it.
fn spawn_detached(mut command: Command, name: &str, pid_file: &Path) -> Result<Child> {
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let child = command.spawn().context(|| format!("starting {name}"))?;
    fs::write(pid_file, child.id().to_string()).context(|| "writing a pid".to_owned())?;
    Ok(child)
}

/// Stops the brokers of [`start_detached`] and removes their data. Returns how many were running.
pub fn stop_detached() -> Result<usize> {
    let dir = cluster_dir()?;
    let pids = running_pids(&dir);
    for pid in &pids {
        // The process may have exited already.
        let _ = send_signal(*pid, Signal::Terminate);
    }
    let start = Instant::now();
    while !running_pids(&dir).is_empty() && start.elapsed() < STOP_LIMIT {
        std::thread::sleep(Duration::from_millis(50));
    }
    for pid in running_pids(&dir) {
        let _ = send_signal(pid, Signal::Kill);
    }
    let zookeeper = fs::read_to_string(dir.join(ZOOKEEPER_PID_FILE)).ok();
    if let Some(pid) = zookeeper
        .and_then(|pid| pid.trim().parse().ok())
        .filter(|pid| is_process_of_cluster(*pid, &dir))
    {
        let _ = send_signal(pid, Signal::Kill);
    }
    if dir.exists() {
        fs::remove_dir_all(&dir).context(|| format!("removing {}", dir.display()))?;
    }
    Ok(pids.len())
}

/// Returns the process IDs of the running brokers, from the pid files in `dir`. Ignores IDs reused by other programs.
fn running_pids(dir: &Path) -> Vec<u32> {
    let Ok(entries) = fs::read_dir(dir) else {
        return Vec::new();
    };
    let pid_files = entries
        .flatten()
        .map(|e| e.path())
        .filter(|p| p.extension().is_some_and(|e| e == "pid"));
    let pids = pid_files.filter_map(|p| fs::read_to_string(p).ok()?.trim().parse::<u32>().ok());
    pids.filter(|pid| is_process_of_cluster(*pid, dir)).collect()
}

fn is_process_of_cluster(pid: u32, dir: &Path) -> bool {
    let ours = dir.display().to_string();
    // Minimal Linux images have no `ps`, and macOS has no `/proc`.
    let line = match cfg!(target_os = "linux") {
        true => fs::read(format!("/proc/{pid}/cmdline")),
        false => Command::new("ps")
            .args(["-ww", "-o", "command=", "-p", &pid.to_string()])
            .output()
            .map(|ps| ps.stdout),
    };
    line.is_ok_and(|line| String::from_utf8_lossy(&line).contains(&ours))
}
