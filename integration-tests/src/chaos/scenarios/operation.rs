//! Chaos scenarios for operational events: slow user functions, added partitions, purged records and revoked ACLs.

use super::super::scene::{PARTITIONS, Scene};
use super::super::{Attempt, Execution, Scenario, SceneOptions};
use super::{both_fail, kill_and_restart, restart, stop, used_apis};
use crate::kafka::NewRecord;
use crate::proxy::{Action, Rule, Side, api};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        id: "R41",
        fault: "functions take 2, 20 or 200 ms per record; then `kill -9` or a graceful shutdown",
        full_count: 30,
        seconds_each: 9.0,
        run: slow_functions,
    },
    Scenario {
        id: "R42",
        fault: "partitions are added to the input: all instances stop, and resume after a restart",
        full_count: 5,
        seconds_each: 12.0,
        run: partitions_added,
    },
    Scenario {
        id: "R43",
        fault: "processed records of the repartition topic are deleted every half second; `kill -9` meanwhile",
        full_count: 30,
        seconds_each: 6.0,
        run: repartition_purged,
    },
    Scenario {
        id: "R44",
        fault: "an ACL is revoked temporarily: READ on the group, WRITE on topics, WRITE on the transactional ID",
        full_count: 12,
        seconds_each: 14.0,
        run: acl_revoked,
    },
];

fn slow_functions(s: &mut Execution<'_>) -> Attempt {
    s.run_standard(SceneOptions::default(), |s, scene, round| {
        let index = (round % 2) as usize;
        let (milliseconds, variant) = [("2", "2 ms"), ("20", "20 ms"), ("200", "200 ms")][round as usize % 3];
        s.outcome.variant(variant);
        stop(scene, index)?;
        scene.start_with(index, &["--slow-ms", milliseconds])?;
        scene.wait_until_running(index)?;
        s.world.random_pause(2_000, 5_000);
        if round.is_multiple_of(4) {
            stop(scene, index)?;
        } else {
            scene.kill(index)?;
        }
        restart(scene, index)
    })
}

fn partitions_added(s: &mut Execution<'_>) -> Attempt {
    let options = SceneOptions {
        // The leader of a classic group notices new partitions only after `--metadata-max-age-ms`.
        arguments: ["--skip-failed", "--metadata-max-age-ms", "500"]
            .map(str::to_owned)
            .into(),
        ..SceneOptions::default()
    };
    let mut partitions = PARTITIONS;
    s.run_standard(options, |s, scene, _| {
        s.world.random_pause(200, 1_000);
        let input = scene.topic(s.world, "in")?;
        partitions += 1;
        s.world.observer.add_partitions(&input, partitions)?;
        // Only the first round stops the instances. After their restart they declare the repartition topic with its
        // actual partition count, so more input partitions cause no conflict.
        if partitions == PARTITIONS + 1 {
            for error in both_fail(s, scene)? {
                if !error.contains("partitions") {
                    s.outcome
                        .violation(format!("an error that does not name the partitions: {error:?}"));
                }
            }
            (0..2).try_for_each(|index| restart(scene, index))?;
        }
        // Write to the new partition. The application skips this record, so only its committed offset proves the read.
        let record = NewRecord::new("new", "!error").to_partition(partitions - 1);
        Ok(s.world.observer.produce(&input, &[record])?)
    })
}

fn repartition_purged(s: &mut Execution<'_>) -> Attempt {
    let options = SceneOptions {
        arguments: vec!["--purge-interval-ms".to_owned(), "500".to_owned()],
        ..SceneOptions::default()
    };
    s.run_standard(options, |s, scene, round| {
        s.world.random_pause(500, 2_500);
        kill_and_restart(scene, (round % 2) as usize)?;
        let topic = scene.topic(s.world, "-repartition")?;
        let begins = s.world.observer.watermarks(&topic)?;
        s.outcome
            .sometimes("records were deleted", begins.iter().any(|(first, _)| *first > 0));
        Ok(())
    })
}

/// For each ACL: the API key that needs it, the error code if it is missing, and the resource that it protects.
const ACLS: [(i16, i16, &str); 3] = [
    (api::STREAMS_GROUP_HEARTBEAT, 30, "the group"),
    (api::PRODUCE, 29, "topics"),
    (api::INIT_PRODUCER_ID, 53, "the transactional id"),
];

fn acl_revoked(s: &mut Execution<'_>) -> Attempt {
    s.run_standard(SceneOptions::default(), |s, scene, round| {
        let apis = used_apis(s, &ACLS.map(|(api_key, ..)| api_key))?;
        let acls: Vec<_> = ACLS.iter().filter(|(api_key, ..)| apis.contains(api_key)).collect();
        let (api_key, code, what) = *acls[round as usize % acls.len()];
        s.outcome.variant(what);
        s.world.random_pause(200, 1_000);
        let refused = Rule::new(api_key, Side::Response, Action::Rewrite(code)).client(&scene.clients());
        let refused = s.world.proxy.arm(refused.times(u64::MAX));
        if api_key == api::INIT_PRODUCER_ID {
            // This request is sent only at start-up.
            (0..2).try_for_each(|index| kill_and_start(scene, index))?;
        }
        for error in both_fail(s, scene)? {
            if !error.contains("grant") {
                s.outcome
                    .violation(format!("an error that does not say what to grant: {error:?}"));
            }
        }
        s.world.random_pause(10, 3_000);
        drop(refused);
        (0..2).try_for_each(|index| restart(scene, index))
    })
}

fn kill_and_start(scene: &mut Scene, index: usize) -> Attempt {
    scene.kill(index)?;
    scene.start(index, &[])
}

#[cfg(test)]
mod tests {
    #[test]
    fn full_run_covers_every_acl() {
        assert!(super::SCENARIOS[3].full_count >= super::ACLS.len() as u64);
    }
}
