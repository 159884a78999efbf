//! A chaos scenario in which the proxy writes error codes into broker responses.

use super::super::{ChaosResult, Execution, Scenario, TestAppOptions};
use super::{MATCH_LIMIT, await_match};
use crate::proxy::{Action, Rule, Side, api};

pub(super) const SCENARIOS: &[Scenario] = &[Scenario {
    id: "R27",
    fault: "a response is rewritten to an error: each listed code, for each API that can return it",
    full_count: 59,
    seconds_each: 6.0,
    run: error_codes,
}];

/// The expected reaction of the application to an error code.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reaction {
    /// It recovers by retrying, aborting or rejoining.
    Recovers,
    /// It terminates with an actionable error.
    Fails,
}
use Reaction::{Fails, Recovers};

const MESSAGE_TOO_LARGE: i16 = 10;

/// The codes with which the transaction coordinator can reject a request within a transaction.
const TRANSACTION_COORDINATOR_CODES: &[(i16, Reaction)] = &[
    (14, Recovers), // COORDINATOR_LOAD_IN_PROGRESS
    (16, Recovers), // NOT_COORDINATOR
    (51, Recovers), // CONCURRENT_TRANSACTIONS
    (47, Recovers), // INVALID_PRODUCER_EPOCH
    (48, Recovers), // INVALID_TXN_STATE
    (90, Recovers), // PRODUCER_FENCED
];

const CODES: [(i16, &[(i16, Reaction)]); 11] = [
    (
        api::PRODUCE,
        &[
            (6, Recovers),  // NOT_LEADER_OR_FOLLOWER
            (7, Recovers),  // REQUEST_TIMED_OUT
            (19, Recovers), // NOT_ENOUGH_REPLICAS
            (20, Recovers), // NOT_ENOUGH_REPLICAS_AFTER_APPEND
            (45, Recovers), // OUT_OF_ORDER_SEQUENCE_NUMBER
            (47, Recovers), // INVALID_PRODUCER_EPOCH
            (48, Recovers), // INVALID_TXN_STATE
            (59, Recovers), // UNKNOWN_PRODUCER_ID
            (MESSAGE_TOO_LARGE, Fails),
            (29, Fails), // TOPIC_AUTHORIZATION_FAILED
        ],
    ),
    (
        api::FETCH,
        &[
            (6, Recovers),
            (5, Recovers),  // LEADER_NOT_AVAILABLE
            (74, Recovers), // FENCED_LEADER_EPOCH
            (29, Fails),
        ],
    ),
    (
        api::INIT_PRODUCER_ID,
        &[
            (14, Recovers), // COORDINATOR_LOAD_IN_PROGRESS
            (15, Recovers), // COORDINATOR_NOT_AVAILABLE
            (16, Recovers), // NOT_COORDINATOR
            (51, Recovers), // CONCURRENT_TRANSACTIONS
            (53, Fails),    // TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        ],
    ),
    (api::ADD_PARTITIONS_TO_TXN, TRANSACTION_COORDINATOR_CODES),
    (api::ADD_OFFSETS_TO_TXN, TRANSACTION_COORDINATOR_CODES),
    (
        api::TXN_OFFSET_COMMIT,
        &[
            (14, Recovers),
            (16, Recovers),
            (22, Recovers),  // ILLEGAL_GENERATION
            (25, Recovers),  // UNKNOWN_MEMBER_ID
            (82, Recovers),  // FENCED_INSTANCE_ID
            (113, Recovers), // STALE_MEMBER_EPOCH
        ],
    ),
    (api::END_TXN, TRANSACTION_COORDINATOR_CODES),
    (
        api::OFFSET_FETCH,
        &[(88, Recovers)], // UNSTABLE_OFFSET_COMMIT
    ),
    (
        api::FIND_COORDINATOR,
        &[
            (14, Recovers),
            (15, Recovers), // COORDINATOR_NOT_AVAILABLE
        ],
    ),
    (
        api::STREAMS_GROUP_HEARTBEAT,
        &[
            (14, Recovers),
            (15, Recovers),
            (16, Recovers),
            (25, Recovers),  // UNKNOWN_MEMBER_ID: joins again
            (110, Recovers), // FENCED_MEMBER_EPOCH: joins again
            (69, Recovers),  // GROUP_ID_NOT_FOUND: joins again
            (30, Fails),     // GROUP_AUTHORIZATION_FAILED
            (130, Fails),    // STREAMS_INVALID_TOPOLOGY
        ],
    ),
    (
        // The application sends this request periodically to verify its assignment, and repeats it after a failure.
        api::STREAMS_GROUP_DESCRIBE,
        &[
            (14, Recovers),
            (15, Recovers),
            (16, Recovers),
            (30, Recovers),
            (69, Recovers),
        ],
    ),
];

/// Requests that an instance sends at or shortly after start-up, and rarely otherwise.
const START_UP_APIS: [i16; 4] = [
    api::INIT_PRODUCER_ID,
    api::OFFSET_FETCH,
    api::FIND_COORDINATOR,
    api::STREAMS_GROUP_DESCRIBE,
];

fn pairs() -> impl Iterator<Item = (i16, i16, Reaction)> {
    CODES
        .iter()
        .flat_map(|(api_key, codes)| codes.iter().map(|(code, reaction)| (*api_key, *code, *reaction)))
}

fn error_codes(s: &mut Execution<'_>) -> ChaosResult {
    let mut app = s.start_app(TestAppOptions::default())?;
    // Skip the APIs that the application has not used. With `transaction.version` 2, it does not need all of them.
    let proxy = &s.env.proxy;
    let all: Vec<_> = pairs().filter(|(api_key, ..)| proxy.seen(*api_key) > 0).collect();
    // A short run cannot cover all pairs, so start at a random position in the list.
    let first = s.env.random(all.len() as u64);
    s.inject_faults(&mut app, |s, app, round| {
        s.env.random_pause(50, 400);
        let (api_key, code, reaction) = all[((first + round) as usize) % all.len()];
        let rule = Rule::new(api_key, Side::Response, Action::Rewrite(code)).client(&app.client(0));
        // After a single MESSAGE_TOO_LARGE, a client may recover with smaller batches.
        let times = if code == MESSAGE_TOO_LARGE { u64::MAX } else { 1 };
        let armed = s.env.proxy.arm(rule.times(times));
        if START_UP_APIS.contains(&api_key) {
            app.kill(0)?;
            app.start(0, &[])?;
        }
        await_match(&armed, &format!("no response of API {api_key} was seen"))?;
        if reaction == Fails {
            let mut process = app.take(0)?;
            if !process.wait_until_ended(MATCH_LIMIT) {
                let message = format!("code {code} of API {api_key} must stop the instance, and did not");
                s.outcome.violation(message);
                process.kill()?;
            } else if process.error().is_none() {
                let message = format!("code {code} of API {api_key}: the instance ended without an error");
                s.outcome.violation(message);
            }
            drop(armed);
            app.start(0, &[])?;
        }
        app.wait_until_running(0)?;
        Ok(())
    })?;
    s.outcome.notes.push(format!("{} pairs of API and code", all.len()));
    s.close(app)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_full_run_covers_every_pair() {
        assert!(super::pairs().count() as u64 <= super::SCENARIOS[0].full_count);
    }
}
