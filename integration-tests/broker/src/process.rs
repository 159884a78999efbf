//! Process signals, and a watchdog that kills a broker whose test process was killed.
use std::io;
use std::process::{Child, Command, Stdio};

/// A signal that a test sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGTERM: graceful shutdown.
    Terminate,
    /// SIGKILL: immediate termination.
    Kill,
    /// SIGSTOP: freezes the process and leaves its sockets open.
    Pause,
    /// SIGCONT.
    Resume,
}

/// Sends a signal to a process by its id.
pub fn send_signal(pid: u32, signal: Signal) -> io::Result<()> {
    let name = match signal {
        Signal::Terminate => "TERM",
        Signal::Kill => "KILL",
        Signal::Pause => "STOP",
        Signal::Resume => "CONT",
    };
    // Use the shell builtin, because minimal images have no `kill` binary.
    let status = Command::new("sh")
        .arg("-c")
        .arg(format!("kill -{name} {pid}"))
        .stderr(Stdio::null())
        .status()?;
    if status.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("no process {pid}")))
    }
}

/// Kills a server process if the test process exits without running destructors, for example after `kill -9`.
#[derive(Debug)]
pub(crate) struct Watchdog {
    shell: Child,
}

impl Watchdog {
    /// Starts a shell that kills `pid` when its stdin pipe closes. The pipe closes when the test process exits.
    pub(crate) fn watch(pid: u32) -> io::Result<Self> {
        let shell = Command::new("sh")
            .arg("-c")
            .arg(format!("while read -r _; do :; done; kill -KILL {pid}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { shell })
    }
}

impl Drop for Watchdog {
    /// Kills the shell before its pipe closes, so that a normal drop does not make the shell kill the watched process.
    fn drop(&mut self) {
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    fn sleeper() -> Child {
        Command::new("sleep").arg("60").spawn().unwrap()
    }

    fn ends_within(child: &mut Child, limit: Duration) -> bool {
        let start = Instant::now();
        while start.elapsed() < limit {
            if child.try_wait().unwrap().is_some() {
                return true;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        false
    }

    #[test]
    fn watchdog_kills_the_process_when_its_pipe_closes() {
        let mut child = sleeper();
        let mut watchdog = Watchdog::watch(child.id()).unwrap();
        drop(watchdog.shell.stdin.take());
        assert!(ends_within(&mut child, Duration::from_secs(5)));
    }

    #[test]
    fn a_dropped_watchdog_leaves_the_process_alone() {
        let mut child = sleeper();
        drop(Watchdog::watch(child.id()).unwrap());
        assert!(!ends_within(&mut child, Duration::from_millis(200)));
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn signal_to_a_missing_process_fails() {
        let mut child = sleeper();
        send_signal(child.id(), Signal::Kill).unwrap();
        child.wait().unwrap();
        assert!(send_signal(child.id(), Signal::Kill).is_err());
    }
}
