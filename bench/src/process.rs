//! An instance in a child process, which can be killed and has its own CPU time and memory. The parent sends one command
//! per line, and the child replies to each with one line.
use std::{
    ffi::OsStr,
    io::{BufRead, BufReader, Write},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    time::Duration,
};

use crate::BoxError;

/// The parent's handle. Dropping it sends SIGKILL.
pub struct Process(Child, Receiver<String>);

impl Process {
    /// Runs this program again, with the subcommand `instance` and these arguments.
    pub fn start(arguments: impl IntoIterator<Item: AsRef<OsStr>>) -> Result<Self, BoxError> {
        Self::spawn(Command::new(std::env::current_exe()?).arg("instance").args(arguments))
    }

    /// Runs any program that reads commands and replies in this way.
    pub fn spawn(command: &mut Command) -> Result<Self, BoxError> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let lines = BufReader::new(child.stdout.take().ok_or("no standard output")?).lines();
        let (sender, replies) = mpsc::channel();
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Ok(Self(child, replies))
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Sends a command without waiting for the reply.
    pub fn send(&mut self, command: &str) -> Result<(), BoxError> {
        Ok(writeln!(
            self.0.stdin.as_mut().ok_or("no standard input")?,
            "{command}"
        )?)
    }

    /// Returns the next reply, or `None` after the timeout.
    pub fn reply(&mut self, timeout: Duration) -> Result<Option<String>, BoxError> {
        match self.1.recv_timeout(timeout) {
            Ok(line) => Ok(Some(line)),
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Err(RecvTimeoutError::Disconnected) => Err("the instance has exited".into()),
        }
    }

    /// Sends a command, and returns the number in the reply. Any other reply is an error.
    pub fn call(&mut self, command: &str) -> Result<f64, BoxError> {
        // If the child has ended, its last line says why.
        let sent = self.send(command);
        let reply = (self.1.recv()).map_err(|_| format!("an instance failed at `{command}`"))?;
        let number = reply.trim().parse().map_err(|_| reply.trim())?;
        sent.map(|()| number)
    }

    /// Sends SIGKILL, and waits until the child has ended.
    pub fn kill(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }

    /// Closes the child's standard input, and waits until it has ended.
    pub fn close(&mut self) -> Result<(), BoxError> {
        match self.0.wait()?.success() {
            true => Ok(()),
            false => Err("an instance failed to close".into()),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// In the child, replies to each command until the parent closes the standard input.
pub fn serve(mut reply_to: impl FnMut(&str) -> Result<f64, BoxError>) -> Result<(), BoxError> {
    for command in std::io::stdin().lines() {
        let reply = reply_to(&command?)?;
        writeln!(std::io::stdout(), "{reply}")?;
    }
    Ok(())
}
