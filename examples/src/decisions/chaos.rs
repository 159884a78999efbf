//! Runs additional instances of this program as child processes. Every ten seconds, one is killed and restarted.
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::BoxError;

const INSTANCES: usize = 2;
const KILL_INTERVAL: Duration = Duration::from_secs(10);

/// Kills and restarts instances in the background until it is dropped.
pub(super) struct Chaos {
    stop: Sender<()>,
    kills: Arc<AtomicU32>,
    thread: Option<JoinHandle<()>>,
}

impl Chaos {
    /// Starts the child processes with `arguments`. Each instance keeps its own state directory across restarts, so it
    /// rejoins the group as the same member.
    pub(super) fn start(arguments: Vec<String>) -> Result<Self, BoxError> {
        let program = std::env::current_exe()?;
        let folder = std::env::temp_dir().join(format!("millstream-decisions-{}", std::process::id()));
        let instances: Result<Vec<Child>, BoxError> = (0..INSTANCES)
            .map(|n| spawn_instance(&program, &arguments, folder.join(n.to_string())))
            .collect();
        let mut instances = instances?;
        let (stop, stopped) = mpsc::channel();
        let kills = Arc::new(AtomicU32::new(0));
        let kill_count = kills.clone();
        let thread = thread::spawn(move || {
            let mut next = 0;
            while stopped.recv_timeout(KILL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(victim) = instances.get_mut(next) {
                    // Use SIGKILL, so that the instance has no chance to leave the group.
                    let _ = victim.kill();
                    let _ = victim.wait();
                    kill_count.fetch_add(1, Ordering::Relaxed);
                    match spawn_instance(&program, &arguments, folder.join(next.to_string())) {
                        Ok(restarted) => *victim = restarted,
                        Err(error) => tracing::error!(%error, "an instance failed to restart"),
                    }
                }
                next = (next + 1) % INSTANCES;
            }
            for mut instance in instances {
                let _ = instance.kill();
                let _ = instance.wait();
            }
            let _ = std::fs::remove_dir_all(folder);
        });
        Ok(Self {
            stop,
            kills,
            thread: Some(thread),
        })
    }

    /// Returns the number of kills.
    pub(super) fn kills(&self) -> u32 {
        self.kills.load(Ordering::Relaxed)
    }
}

impl Drop for Chaos {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn spawn_instance(program: &PathBuf, arguments: &[String], state: PathBuf) -> Result<Child, BoxError> {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .arg("--state-dir")
        .arg(state)
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    Ok(command.spawn()?)
}
