//! Installs Debian packages, without leaving their system services running.
use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::{Command, Stdio};

use super::Need;
use crate::run::{self, Result, succeeds};

/// The services that Debian starts when their package is installed. The tests do not use them, but start their own.
const SERVICES: [&str; 8] = [
    "redis-server.service",
    "rabbitmq-server.service",
    "epmd.socket",
    "epmd.service",
    "postgresql.service",
    "pgbouncer.service",
    "krb5-kdc.service",
    "krb5-admin-server.service",
];

pub(super) fn install(needs: &[Need]) -> Result {
    let line = install_line(needs);
    let shell = root_shell(&line).ok_or(format!("run this, then try again:\n  sudo sh -c '{line}'"))?;
    let as_root = |line: &str| {
        let mut command = Command::new(shell[0]);
        run::run(command.args(&shell[1..]).args(["-c", line]).stdout(Stdio::null()))
    };
    let is_installed = |unit: &&str| Path::new("/lib/systemd/system").join(unit).exists();
    let absent: Vec<&str> = SERVICES.into_iter().filter(|unit| !is_installed(unit)).collect();
    // If a mirror is unreachable, its cached index may still work.
    let _ = as_root("apt-get update -qq");
    let installed = as_root(&format!(
        "DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends {}",
        packages(needs)
    ));
    let added = absent.into_iter().filter(is_installed);
    installed.and(added.filter_map(disable_line).try_for_each(|line| as_root(&line)))
}

/// Returns the command for a root shell. On a terminal, the user must first agree to run `line` with `sudo`.
fn root_shell(line: &str) -> Option<&'static [&'static str]> {
    if run::output(Command::new("id").arg("-u")).ok()?.trim() == "0" {
        return Some(&["sh"]);
    }
    if !io::stdin().is_terminal() {
        return succeeds("sudo", &["-n", "true"]).then_some(&["sudo", "-n", "sh"]);
    }
    eprint!("  {line}\nRun this with sudo? [y/N] ");
    let reply = io::stdin().lines().next()?.ok()?;
    matches!(&*reply.trim().to_lowercase(), "y" | "yes").then_some(&["sudo", "sh"])
}

fn packages(needs: &[Need]) -> String {
    let mut packages: Vec<&str> = needs.iter().map(|need| need.debian_packages()).collect();
    packages.dedup();
    packages.join(" ")
}

pub(super) fn install_line(needs: &[Need]) -> String {
    format!(
        "apt-get update && apt-get install -y --no-install-recommends {}",
        packages(needs)
    )
}

fn disable_line(unit: &str) -> Option<String> {
    if Path::new("/run/systemd/system").exists() {
        return Some(format!("systemctl disable --now {unit}"));
    }
    let name = unit.trim_end_matches(".service");
    let has_script = Path::new("/etc/init.d").join(name).exists();
    has_script.then(|| format!("invoke-rc.d {name} stop && update-rc.d {name} disable"))
}
