//! Runs two builds at the same time on one core. The scheduler then alternates them every few milliseconds, so a change
//! in the machine's speed affects both alike.
use std::{
    process::Command,
    sync::mpsc::{Receiver, Sender, channel},
};

use millstream_bench::BoxError;

/// A barrier for two runs, which does not block for ever if one of them fails.
pub(crate) struct Partner(Sender<()>, Receiver<()>);

impl Partner {
    pub(crate) fn pair() -> [Self; 2] {
        let (first, second) = (channel(), channel());
        [Self(first.0, second.1), Self(second.0, first.1)]
    }

    pub(crate) fn wait(&self) -> Result<(), BoxError> {
        self.0.send(()).ok();
        Ok(self.1.recv().map_err(|_| "the other run of the pair has failed")?)
    }
}

/// Moves all threads of a process to the first core that this program may use.
pub(crate) fn pin(pid: u32) -> Result<(), BoxError> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let (_, cores) = status
        .split_once("Cpus_allowed_list:")
        .ok_or("no list of cores in /proc")?;
    let core: String = cores.trim_start().chars().take_while(char::is_ascii_digit).collect();
    match Command::new("taskset").args(["-acp", &core, &pid.to_string()]).output() {
        Ok(output) if output.status.success() => Ok(()),
        failure => Err(format!("`taskset` of util-linux cannot pin the engine: {failure:?}").into()),
    }
}
