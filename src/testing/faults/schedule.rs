//! Selects and injects the next fault.

use std::{sync::Arc, time::Duration};

use super::Faults;
use crate::cluster::{
    Cluster,
    internal::{NoopWaker, ProducerConfig},
    memory::MemoryCluster,
};
use crate::testing::{
    instance::{Instance, Lifecycle},
    random::Random,
    run::{MS, SECOND},
    world::World,
};

/// Kafka's `broker.session.timeout.ms`, which is longer than the session of an exact application.
const FAILOVER_US: u64 = 9 * SECOND;
const HOUR_MS: u64 = 3_600_000;

/// Follow-up work that a fault requires from the simulation loop.
pub(crate) enum Consequence {
    None,
    /// Time advances by this many microseconds while all instances are paused.
    Leap(u64),
    /// Topics were compacted.
    Compacted,
}

/// Returns the fault kinds of a seed, each repeated in proportion to its probability.
pub(crate) fn kinds(faults: Faults) -> Vec<FaultKind> {
    let weighted = [
        (faults.kills, FaultKind::Kill, 4),
        (faults.power_cuts, FaultKind::PowerCut, 2),
        (faults.erased_disks, FaultKind::Erase, 1),
        (faults.restarts, FaultKind::Restart, 2),
        (faults.restarts, FaultKind::RestartAsMember, 1),
        (faults.pauses, FaultKind::Pause, 3),
        (faults.stalls, FaultKind::Stall, 3),
        (faults.stalls, FaultKind::SlowFunctions, 1),
        (faults.losses, FaultKind::Storm, 3),
        (faults.cut_offs, FaultKind::CutOff, 2),
        (faults.cut_offs, FaultKind::CutOffForLong, 1),
        (faults.moves, FaultKind::Move, 3),
        (faults.clock_jumps, FaultKind::ClockJump, 1),
        (faults.leaps, FaultKind::Leap, 1),
        (faults.disk_errors, FaultKind::DiskError, 2),
        (faults.kills, FaultKind::KillAll, 1),
        (faults.flushes, FaultKind::Flush, 3),
        (faults.damage, FaultKind::Corrupt, 1),
        (faults.rollbacks, FaultKind::RollBack, 2),
        (faults.strangers, FaultKind::ForeignProducer, 1),
        (faults.compactions, FaultKind::Compact, 1),
    ];
    let allowed = weighted.into_iter().filter(|(allowed, ..)| *allowed);
    allowed.flat_map(|(_, fault, weight)| vec![fault; weight]).collect()
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum FaultKind {
    Kill,
    PowerCut,
    Erase,
    Restart,
    /// Restarts without leaving the group.
    RestartAsMember,
    Pause,
    Stall,
    SlowFunctions,
    /// Raises the failure rate of requests for a while.
    Storm,
    CutOff,
    /// Lasts long enough for the instance's tasks to be reassigned.
    CutOffForLong,
    /// Makes a coordinator or the partition leaders unavailable for a while.
    Move,
    ClockJump,
    /// Advances time while all instances are paused.
    Leap,
    DiskError,
    KillAll,
    Flush,
    Corrupt,
    RollBack,
    ForeignProducer,
    Compact,
}

pub(crate) fn inject_fault(
    world: &mut World,
    instances: &mut [Instance],
    cluster: &MemoryCluster,
    kinds: &[FaultKind],
) -> Consequence {
    let Some(fault) = world.random.pick(kinds).copied() else {
        return Consequence::None;
    };
    let victim = world.random.next_below(instances.len());
    let Some(instance) = instances.get_mut(victim) else {
        return Consequence::None;
    };
    world.trace_event(&format!("{victim}"), "fault", || format!("{fault:?}"));
    match fault {
        FaultKind::Kill | FaultKind::PowerCut | FaultKind::Erase | FaultKind::RollBack => {
            kill(world, instance, cluster, fault)
        }
        FaultKind::KillAll => {
            world.record_fault(None, "all instances killed");
            for instance in instances {
                kill(world, instance, cluster, FaultKind::Kill);
            }
        }
        FaultKind::Restart => {
            if instance.is_up() {
                world.record_fault(Some(victim), "stopped in order");
                instance.request_stop(false);
            }
        }
        FaultKind::RestartAsMember => {
            if instance.is_up() {
                world.record_fault(Some(victim), "stopped in order, still a member");
                instance.request_stop(true);
            }
        }
        FaultKind::SlowFunctions => slow_functions(world, victim),
        FaultKind::Pause => pause(world, instance),
        FaultKind::Stall => stall(world, instance),
        FaultKind::ClockJump => {
            world.record_fault(Some(victim), "wall clock jumped");
            instance.skew_ms = skew(&mut world.random);
        }
        FaultKind::Leap => {
            world.record_fault(None, "everything paused");
            return Consequence::Leap(world.random.log_uniform(SECOND, 30 * SECOND));
        }
        FaultKind::DiskError => {
            world.record_fault(Some(victim), "a write of state will fail");
            instance.disk.fail_writes(1 + u32::from(world.random.chance(300)));
        }
        FaultKind::Flush => {
            let random = &mut world.random;
            if instance.disk.flush_in_background(|n| random.next_below(n + 1)) > 0 {
                instance.disk.fall_behind(100);
                world.record_fault(Some(victim), "state flushed in the background");
            }
        }
        FaultKind::Corrupt => {
            let random = &mut world.random;
            if instance.disk.corrupt_task(|tasks| random.next_below(tasks)) {
                world.record_fault(Some(victim), "state corrupt");
            }
        }
        FaultKind::ForeignProducer => fence_producer(world, cluster),
        FaultKind::Compact => {
            world.record_fault(None, "topics compacted");
            return Consequence::Compacted;
        }
        FaultKind::Storm | FaultKind::CutOff | FaultKind::CutOffForLong | FaultKind::Move => {
            inject_network_fault(world, victim, fault)
        }
    }
    Consequence::None
}

fn inject_network_fault(world: &mut World, victim: usize, fault: FaultKind) {
    let now = world.now_us;
    match fault {
        FaultKind::Storm => {
            world.record_fault(None, "storm");
            world.network.storm_until_us = now + world.random.log_uniform(100 * MS, 5 * SECOND);
        }
        FaultKind::CutOff | FaultKind::CutOffForLong => {
            world.record_fault(Some(victim), "cut off");
            let at_least = match fault {
                FaultKind::CutOffForLong => 7 * SECOND,
                _ => 100 * MS,
            };
            let until = now + world.random.log_uniform(at_least, 20 * SECOND);
            if let Some(slot) = world.network.cut_off_until_us.get_mut(victim) {
                *slot = until;
            }
        }
        _ => {
            let until = now + world.random.log_uniform(20 * MS, 5 * SECOND);
            world.record_fault(None, "coordinator or leader moves");
            if until.is_multiple_of(2) {
                world.network.silent_until_us = until;
            }
            match world.random.next_below(3) {
                0 if until > now + SECOND => fail_over(world),
                0 => world.network.group_unavailable_until_us = until,
                1 => world.network.transactions_unavailable_until_us = until,
                _ => world.network.leaders_unavailable_until_us = until,
            }
        }
    }
}

/// The broker of the group's coordinator dies, or goes silent. It also had partitions and transactions.
fn fail_over(world: &mut World) {
    world.count_event("coordinator failed over");
    let (until, network) = (world.now_us + FAILOVER_US, &mut world.network);
    if network.silent_until_us > world.now_us {
        network.silent_until_us = until;
    }
    (network.group_unavailable_until_us, network.failover_until_us) = (until, until);
    (
        network.transactions_unavailable_until_us,
        network.leaders_unavailable_until_us,
    ) = (until, until);
}

/// Takes over a transactional ID, which fences its current producer.
fn fence_producer(world: &mut World, cluster: &MemoryCluster) {
    let ids: Vec<String> = cluster
        .transactional_ids()
        .into_iter()
        .filter(|id| !id.starts_with("feed"))
        .collect();
    let Some(id) = world.random.pick(&ids) else { return };
    let config = ProducerConfig::new("stranger", Some(id), Duration::from_secs(60));
    let taken = cluster
        .producer(&config, Arc::new(NoopWaker))
        .and_then(|mut producer| producer.poll_init_transactions());
    if taken.is_ok() {
        world.record_fault(None, "a stranger took a transactional id");
    }
}

fn pause(world: &mut World, instance: &mut Instance) {
    let for_us = world.random.log_uniform(50 * MS, 40 * SECOND);
    if instance.is_up() && world.now_us >= instance.paused_until_us {
        let what = if for_us > 6 * SECOND {
            "paused beyond its session"
        } else {
            "paused"
        };
        world.record_fault(Some(instance.index), what);
        instance.paused_until_us = world.now_us + for_us;
        instance.zombie_from_us = world.now_us + 6 * SECOND;
    }
}

fn stall(world: &mut World, instance: &mut Instance) {
    let for_us = world.random.log_uniform(10 * MS, 20 * SECOND);
    let index = instance.index;
    if let Lifecycle::Up(machines) = &mut instance.lifecycle {
        let actor = world.random.next_below(machines.actors.len());
        if let Some(actor) = machines.actors.get_mut(actor) {
            world.record_fault(Some(index), "a thread stalled");
            actor.busy_until_us = world.now_us + for_us;
        }
    }
}

/// Makes each record take between 0.2 ms and 2 s.
fn slow_functions(world: &mut World, victim: usize) {
    let cost_us = world.random.log_uniform(200, 2 * SECOND);
    let until_us = world.now_us + world.random.log_uniform(100 * MS, 20 * SECOND);
    if let Some(slot) = world.network.slow_functions.get_mut(victim) {
        *slot = (until_us, cost_us);
        world.record_fault(Some(victim), "functions became slow");
    }
}

fn skew(random: &mut Random) -> i64 {
    random.between(0, 2 * HOUR_MS).cast_signed() - HOUR_MS.cast_signed()
}

fn kill(world: &mut World, instance: &mut Instance, cluster: &MemoryCluster, how: FaultKind) {
    if instance.is_down() {
        return;
    }
    let id = format!("instance-{}-", instance.index);
    let index = Some(instance.index);
    if cluster.open_transactions().iter().any(|open| open.contains(&id)) {
        world.record_fault(index, "killed in an open transaction");
    } else {
        world.record_fault(index, "killed outside of transactions");
    }
    let pause = world.random.log_uniform(10 * MS, 20 * SECOND);
    instance.kill(world.now_us + pause);
    instance.disk.fail_writes(0);
    match how {
        FaultKind::PowerCut => {
            let random = &mut world.random;
            let lost = instance.disk.cut_power(|unsynced| random.next_below(unsynced + 1));
            let what = if lost > 0 {
                "power cut that lost state"
            } else {
                "power cut that lost nothing"
            };
            world.record_fault(index, what);
        }
        FaultKind::Erase => {
            world.record_fault(index, "state directory lost");
            instance.disk.erase();
        }
        FaultKind::RollBack => {
            if let Some(copy) = instance.old_disk.replace(instance.disk.copy()) {
                instance.disk.put_back(copy);
                world.record_fault(index, "state directory rolled back");
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_allowed_kinds_are_drawn() {
        assert!(kinds(Faults::none()).is_empty());
        let only_kills = Faults {
            kills: true,
            ..Faults::none()
        };
        assert!(
            kinds(only_kills)
                .iter()
                .all(|k| matches!(k, FaultKind::Kill | FaultKind::KillAll))
        );
        assert_eq!(kinds(only_kills).len(), 5);
    }
}
