//! The kinds of faults that a simulation can inject.

pub(super) mod schedule;

use super::random::Random;

/// The faults to inject. Each seed picks a subset of the enabled kinds and their rates, to cover rare combinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Faults {
    /// `kill -9`, followed by a restart on the same state directory.
    pub kills: bool,
    /// A kill together with the loss of state that was not synced to disk.
    pub power_cuts: bool,
    /// A kill together with the loss of the state directory.
    pub erased_disks: bool,
    /// A clean shutdown and restart, sometimes without leaving the group.
    pub restarts: bool,
    /// A process is paused (SIGSTOP, suspended machine) and resumes later, possibly as a zombie.
    pub pauses: bool,
    /// One thread stalls while the others, including heartbeats, continue; or user functions take seconds per record.
    pub stalls: bool,
    /// Requests and responses are lost, or arrive long after their sender has timed out. Under at-least-once
    /// processing, a killed instance's write may also arrive after its restart.
    pub losses: bool,
    /// An instance is temporarily cut off from the cluster.
    pub cut_offs: bool,
    /// Coordinators and leaders move, so requests are rejected or ignored, for up to 9 s.
    pub moves: bool,
    /// The wall clock of an instance jumps by up to an hour in either direction, or by 30 s with an exact topology.
    pub clock_jumps: bool,
    /// All instances pause while time advances, so sessions and transactions expire.
    pub leaps: bool,
    /// Writes of committed state fail.
    pub disk_errors: bool,
    /// State is flushed to disk in the background at random times.
    pub flushes: bool,
    /// State files become corrupt, while an instance runs or at start-up.
    pub damage: bool,
    /// A kill, after which the state directory reverts to an older copy.
    pub rollbacks: bool,
    /// Another producer briefly takes over one of the application's transactional IDs.
    pub strangers: bool,
    /// The cluster spuriously reports that a client was fenced.
    pub refusals: bool,
    /// Topics are compacted, and old records expire.
    pub compactions: bool,
}

impl Faults {
    /// Enables every fault.
    pub fn all() -> Self {
        Self {
            kills: true,
            power_cuts: true,
            erased_disks: true,
            restarts: true,
            pauses: true,
            stalls: true,
            losses: true,
            cut_offs: true,
            moves: true,
            clock_jumps: true,
            leaps: true,
            disk_errors: true,
            flushes: true,
            damage: true,
            rollbacks: true,
            strangers: true,
            refusals: true,
            compactions: true,
        }
    }

    /// Disables all faults. Only scheduling and message delays remain random.
    pub fn none() -> Self {
        Self::all().retain(|| false)
    }

    /// Selects the kinds for one seed. Each enabled kind has a probability of two thirds.
    pub(super) fn draw(self, random: &mut Random) -> Self {
        self.retain(|| random.chance(667))
    }

    /// Disables each kind for which `stays` returns false. `stays` is also called for kinds that are already disabled,
    /// so that enabling one kind does not change the random draws of the other kinds.
    fn retain(self, mut stays: impl FnMut() -> bool) -> Self {
        let mut keep = |allowed: bool| stays() && allowed;
        Self {
            kills: keep(self.kills),
            power_cuts: keep(self.power_cuts),
            erased_disks: keep(self.erased_disks),
            restarts: keep(self.restarts),
            pauses: keep(self.pauses),
            stalls: keep(self.stalls),
            losses: keep(self.losses),
            cut_offs: keep(self.cut_offs),
            moves: keep(self.moves),
            clock_jumps: keep(self.clock_jumps),
            leaps: keep(self.leaps),
            disk_errors: keep(self.disk_errors),
            flushes: keep(self.flushes),
            damage: keep(self.damage),
            rollbacks: keep(self.rollbacks),
            strangers: keep(self.strangers),
            refusals: keep(self.refusals),
            compactions: keep(self.compactions),
        }
    }
}
