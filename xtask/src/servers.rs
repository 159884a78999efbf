//! Installs servers for tests, without leaving their system services running.
use std::path::Path;
use std::process::Command;

use crate::prerequisites::{self, Need};
use crate::run::{self, Result};

/// The services that Debian starts when their package is installed. The tests do not use them, but start their own.
const SERVICES: [&str; 5] = [
    "redis-server.service",
    "rabbitmq-server.service",
    "epmd.socket",
    "epmd.service",
    "postgresql.service",
];

/// Like [`prerequisites::ensure`], and disables the services that the installation adds.
pub(crate) fn ensure(needs: &[Need]) -> Result {
    let is_installed = |unit: &&str| Path::new("/lib/systemd/system").join(unit).exists();
    let absent: Vec<&str> = SERVICES.into_iter().filter(|unit| !is_installed(unit)).collect();
    let installed = prerequisites::ensure(needs);
    installed.and(absent.into_iter().filter(is_installed).try_for_each(disable))
}

fn disable(unit: &str) -> Result {
    let name = unit.trim_end_matches(".service");
    let line = if Path::new("/run/systemd/system").exists() {
        format!("systemctl disable --now {unit}")
    } else if Path::new("/etc/init.d").join(name).exists() {
        format!("invoke-rc.d {name} stop && update-rc.d {name} disable")
    } else {
        return Ok(());
    };
    let Some([shell, arguments @ ..]) = prerequisites::root_prefix() else {
        return Err(format!(
            "the installation started a service; stop it as root with `{line}`"
        ));
    };
    run::run(Command::new(shell).args(arguments).args(["-c", &line]))
}
