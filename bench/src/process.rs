//! An instance in a child process, which can be killed and has its own CPU time and memory. The parent sends one command
//! per line, and the child replies to each with one line.
use std::{
    ffi::OsStr,
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdout, Command, Stdio},
};

use crate::BoxError;

/// The parent's handle. Dropping it sends SIGKILL.
pub struct Process(Child, BufReader<ChildStdout>);

impl Process {
    /// Runs this program again, with the subcommand `instance` and these arguments.
    pub fn start(arguments: impl IntoIterator<Item: AsRef<OsStr>>) -> Result<Self, BoxError> {
        let mut child = Command::new(std::env::current_exe()?)
            .arg("instance")
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let replies = BufReader::new(child.stdout.take().ok_or("no standard output")?);
        Ok(Self(child, replies))
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Sends a command, and returns the number in the reply. Any other reply is an error.
    pub fn call(&mut self, command: &str) -> Result<f64, BoxError> {
        // If the child has ended, its last line says why.
        let sent = writeln!(self.0.stdin.as_mut().ok_or("no standard input")?, "{command}");
        let mut reply = String::new();
        if self.1.read_line(&mut reply)? == 0 {
            return Err(format!("an instance failed at `{command}`").into());
        }
        let number = reply.trim().parse().map_err(|_| reply.trim())?;
        Ok(sent.map(|()| number)?)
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
        self.0.kill().and_then(|()| self.0.wait()).ok();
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
