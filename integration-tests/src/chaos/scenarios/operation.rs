//! Chaos scenarios for operational events: slow user functions, added partitions, purged records and revoked ACLs.

use super::super::scene::{PARTITIONS, TestApp};
use super::super::{ChaosResult, Execution, Scenario, TestAppOptions};
use super::{await_both_failures, kill_and_restart, restart, stop, used_apis};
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

fn slow_functions(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, round| {
        let index = (round % 2) as usize;
        let (milliseconds, variant) = [("2", "2 ms"), ("20", "20 ms"), ("200", "200 ms")][round as usize % 3];
        s.outcome.variant(variant);
        stop(app, index)?;
        app.start_with(index, &["--slow-ms", milliseconds])?;
        app.wait_until_running(index)?;
        s.env.random_pause(2_000, 5_000);
        if round.is_multiple_of(4) {
            stop(app, index)?;
        } else {
            app.kill(index)?;
        }
        restart(app, index)
    })
}

fn partitions_added(s: &mut Execution<'_>) -> ChaosResult {
    let options = TestAppOptions {
        // The leader of a classic group notices new partitions only after `--metadata-max-age-ms`.
        arguments: ["--skip-failed", "--metadata-max-age-ms", "500"]
            .map(str::to_owned)
            .into(),
        ..TestAppOptions::default()
    };
    let mut partitions = PARTITIONS;
    s.run_standard(options, |s, app, _| {
        s.env.random_pause(200, 1_000);
        let input = app.topic(s.env, "in")?;
        partitions += 1;
        s.env.observer.add_partitions(&input, partitions)?;
        // Only the first round stops the instances. After their restart they declare the repartition topic with its
        // actual partition count, so more input partitions cause no conflict.
        if partitions == PARTITIONS + 1 {
            for error in await_both_failures(s, app)? {
                if !error.contains("partitions") {
                    s.outcome
                        .violation(format!("an error that does not name the partitions: {error:?}"));
                }
            }
            (0..2).try_for_each(|index| restart(app, index))?;
        }
        // Write to the new partition. The application skips this record, so only its committed offset proves the read.
        let record = NewRecord::new("new", "!error").to_partition(partitions - 1);
        Ok(s.env.observer.produce(&input, &[record])?)
    })
}

fn repartition_purged(s: &mut Execution<'_>) -> ChaosResult {
    let options = TestAppOptions {
        arguments: vec!["--purge-interval-ms".to_owned(), "500".to_owned()],
        ..TestAppOptions::default()
    };
    s.run_standard(options, |s, app, round| {
        s.env.random_pause(500, 2_500);
        kill_and_restart(app, (round % 2) as usize)?;
        let topic = app.topic(s.env, "-repartition")?;
        let begins = s.env.observer.watermarks(&topic)?;
        s.outcome
            .require_event("records were deleted", begins.iter().any(|(first, _)| *first > 0));
        Ok(())
    })
}

/// For each ACL: the API key that needs it, the error code if it is missing, and the resource that it protects.
const ACLS: [(i16, i16, &str); 3] = [
    (api::STREAMS_GROUP_HEARTBEAT, 30, "the group"),
    (api::PRODUCE, 29, "topics"),
    (api::INIT_PRODUCER_ID, 53, "the transactional id"),
];

fn acl_revoked(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, round| {
        let apis = used_apis(s, &ACLS.map(|(api_key, ..)| api_key))?;
        let acls: Vec<_> = ACLS.iter().filter(|(api_key, ..)| apis.contains(api_key)).collect();
        let (api_key, code, what) = *acls[round as usize % acls.len()];
        s.outcome.variant(what);
        s.env.random_pause(200, 1_000);
        let rejected = Rule::new(api_key, Side::Response, Action::Rewrite(code)).client(&app.client_id_prefix());
        let rejected = s.env.proxy.arm(rejected.times(u64::MAX));
        if api_key == api::INIT_PRODUCER_ID {
            // This request is sent only at start-up.
            (0..2).try_for_each(|index| kill_and_start(app, index))?;
        }
        for error in await_both_failures(s, app)? {
            if !error.contains("grant") {
                s.outcome
                    .violation(format!("an error that does not say what to grant: {error:?}"));
            }
        }
        s.env.random_pause(10, 3_000);
        drop(rejected);
        (0..2).try_for_each(|index| restart(app, index))
    })
}

fn kill_and_start(app: &mut TestApp, index: usize) -> ChaosResult {
    app.kill(index)?;
    app.start(index, &[])
}

#[cfg(test)]
mod tests {
    #[test]
    fn full_run_covers_every_acl() {
        assert!(super::SCENARIOS[3].full_count >= super::ACLS.len() as u64);
    }
}
