//! Chaos scenarios in which the proxy between the application and the brokers drops, delays or cuts traffic.

use std::time::Duration;

use super::super::{ApplicationFailure, ChaosResult, Execution, Scenario, TestAppOptions};
use super::{
    MATCH_LIMIT, NO_OFFSETS_MESSAGE, UNKNOWN_MEMBER, abort_once, await_match, kill_and_restart, long_commit_interval,
    used_apis,
};
use crate::proxy::{Action, NetworkPartition, Rule, Side, SlowLink, api};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        id: "R21",
        fault: "the EndTxn response to a commit or abort is lost, once or until the outcome is unknown; or the commit \
                request is lost until the coordinator aborts the transaction",
        full_count: 100,
        seconds_each: 11.0,
        run: end_txn_lost,
    },
    Scenario {
        id: "R22",
        fault: "a delayed commit arrives during the next transaction, then `kill -9`; the commit was either retried \
                successfully on a new connection or aborted",
        full_count: 100,
        seconds_each: 12.0,
        run: late_commit,
    },
    Scenario {
        id: "R20",
        fault: "the response to a transactional request is lost (InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn, \
                TxnOffsetCommit, Produce), with or without a disconnect",
        full_count: 100,
        seconds_each: 10.0,
        run: response_lost,
    },
    Scenario {
        id: "R23",
        fault: "connection cut in the middle of a frame, either direction",
        full_count: 100,
        seconds_each: 4.0,
        run: cut_inside_a_frame,
    },
    Scenario {
        id: "R24",
        fault: "slow network for 20 s: all frames are delayed by up to 400 ms and limited to 64 KiB/s, or only commit \
                responses are delayed by 3 s",
        full_count: 60,
        seconds_each: 30.0,
        run: slow_network,
    },
    Scenario {
        id: "R25",
        fault: "network partition: from all brokers, one broker, the transaction coordinator, one-way; 5, 15 or 30 s",
        full_count: 60,
        seconds_each: 25.0,
        run: partition,
    },
    Scenario {
        id: "R45",
        fault: "records are processed while the response to a successful commit is late, then `kill -9` in the next \
                transaction; or the response is lost until the producer is replaced",
        full_count: 20,
        seconds_each: 12.0,
        run: work_during_a_commit,
    },
];

/// The time allowed for the client to abandon a commit. Its commit timeout is 30 s.
const ABANDON_LIMIT: Duration = Duration::from_secs(60);

const BEYOND_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(8);
/// Longer than an instance waits for a commit response. It must then find out whether the commit succeeded.
const BEYOND_RESPONSE_TIMEOUT: Duration = Duration::from_secs(14);

fn end_txn_lost(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(long_commit_interval(), |s, app, round| {
        s.env.random_pause(100, 1_000);
        let client = app.client(round as usize % 2);
        let end = |side| Rule::new(api::END_TXN, side, Action::Cut).commits(true).client(&client);
        match round % 8 {
            0 | 2 | 4 => {
                s.outcome.variant("commit response lost");
                await_match(&s.env.proxy.arm(end(Side::Response)), "no commit was seen")
            }
            6 => {
                s.outcome.variant("all commit responses lost for 8 s");
                let armed = s.env.proxy.arm(end(Side::Response).times(u64::MAX));
                await_match(&armed, "no commit was seen")?;
                std::thread::sleep(BEYOND_TRANSACTION_TIMEOUT);
                Ok(())
            }
            1 => {
                s.outcome.variant("commit request lost until the abort");
                let armed = s.env.proxy.arm(end(Side::Request).times(u64::MAX));
                await_match(&armed, "no commit was seen")?;
                std::thread::sleep(BEYOND_RESPONSE_TIMEOUT);
                Ok(())
            }
            5 => {
                s.outcome.variant("first commit request after an abort lost");
                lose_commit_after_abort(s, &client)
            }
            _ => {
                // The client aborts with `InitProducerId`: a new epoch makes the coordinator abort the old transaction.
                s.outcome.variant("abort response lost");
                let rule = Rule::new(api::INIT_PRODUCER_ID, Side::Response, Action::Cut).client(&client);
                let abort = s.env.proxy.arm(rule);
                abort_once(s, app, round as usize % 2)?;
                await_match(&abort, "nothing was aborted")
            }
        }
    })
}

/// Loses one commit during which the instance processes no records: the first commit after an abort.
///
/// Work during a lost commit is aborted, and the tasks then resume from the group's committed offsets. If the lost
/// transaction changed no store, that also repairs a wrong decision about its outcome. Here no such abort follows.
fn lose_commit_after_abort(s: &Execution<'_>, client: &str) -> ChaosResult {
    let arm = |rule: Rule| s.env.proxy.arm(rule.client(client));
    let renewal = |delay| arm(Rule::new(api::INIT_PRODUCER_ID, Side::Response, Action::Delay(delay)));
    // The delay leaves time to arm the next rule before the instance can commit again.
    let aborted = renewal(Duration::from_secs(1));
    let rejected = arm(Rule::new(api::TXN_OFFSET_COMMIT, Side::Response, UNKNOWN_MEMBER));
    await_match(&rejected, NO_OFFSETS_MESSAGE)?;
    await_match(&aborted, "nothing was aborted")?;
    let commits = Rule::new(api::END_TXN, Side::Request, Action::Cut).commits(true);
    let lost = arm(commits.times(u64::MAX));
    await_match(&lost, "no commit was seen")?;
    if !renewal(Duration::ZERO).wait_matched(1, ABANDON_LIMIT) {
        return Err(ApplicationFailure("the client did not abandon its commit".into()).into());
    }
    Ok(())
}

/// The proxy holds the commit of transaction 1 and closes its connection. The client either retries successfully or
/// times out and aborts. Once transaction 2 has written its records and is about to send its offsets, the held commit
/// arrives and the instance is killed. The records of transaction 2 must never become visible.
fn late_commit(s: &mut Execution<'_>) -> ChaosResult {
    let options = TestAppOptions {
        instances: 1,
        ..TestAppOptions::default()
    };
    s.run_standard(options, |s, app, round| {
        s.env.random_pause(100, 1_000);
        let client = app.client(0);
        let commit = |action| {
            let rule = Rule::new(api::END_TXN, Side::Request, action);
            rule.commits(true).client(&client)
        };
        let held = s.env.proxy.arm(commit(Action::Hold));
        if round % 2 == 0 {
            s.outcome.variant("retried successfully");
            await_match(&held, "no commit was seen")?;
            let repeated = Rule::new(api::END_TXN, Side::Response, Action::Delay(Duration::ZERO)).client(&client);
            await_match(&s.env.proxy.arm(repeated), "the client did not repeat its commit")?;
        } else {
            s.outcome.variant("aborted meanwhile");
            let lost = s.env.proxy.arm(commit(Action::Cut).times(u64::MAX));
            let renewed =
                Rule::new(api::INIT_PRODUCER_ID, Side::Response, Action::Delay(Duration::ZERO)).client(&client);
            let renewed = s.env.proxy.arm(renewed);
            await_match(&held, "no commit was seen")?;
            if !renewed.wait_matched(1, ABANDON_LIMIT) {
                return Err(ApplicationFailure("the client did not abandon its commit".into()).into());
            }
            drop(lost);
        }
        // With `transaction.version` 2 there is no `AddOffsetsToTxn`, and `TxnOffsetCommit` is the first request.
        let first = used_apis(s, &[api::ADD_OFFSETS_TO_TXN, api::TXN_OFFSET_COMMIT])?;
        let offsets = Rule::new(first[0], Side::Request, Action::Delay(MATCH_LIMIT)).client(&client);
        let offsets = s.env.proxy.arm(offsets);
        await_match(&offsets, "the next transaction sent no offsets")?;
        held.release();
        let reply = held
            .late_response(MATCH_LIMIT)
            .ok_or("the late commit got no response")?;
        // The response has a correlation ID (4 bytes), a throttle time (4) and the error code (2). Flexible versions
        // have one more byte after the correlation ID, for an empty list of tagged fields.
        let code = if reply.len() > 10 {
            reply.get(9..11)
        } else {
            reply.get(8..10)
        };
        let rejected = code != Some(&[0, 0]);
        s.outcome
            .require_event("late commit rejected by the coordinator", rejected);
        kill_and_restart(app, 0)
    })
}

/// Delays or drops the response to a commit that has succeeded. The committed records of the repartition topic become
/// visible, so the instance already counts them while it still waits for the response.
fn work_during_a_commit(s: &mut Execution<'_>) -> ChaosResult {
    let options = TestAppOptions {
        instances: 1,
        ..TestAppOptions::default()
    };
    s.run_standard(options, |s, app, round| {
        s.env.random_pause(500, 1_000);
        let client = app.client(0);
        let response = |action| {
            let rule = Rule::new(api::END_TXN, Side::Response, action);
            rule.commits(true).client(&client)
        };
        if round % 2 == 1 {
            s.outcome.variant("producer replaced");
            let lost = s.env.proxy.arm(response(Action::Cut).times(u64::MAX));
            await_match(&lost, "no commit was seen")?;
            std::thread::sleep(BEYOND_RESPONSE_TIMEOUT);
            return Ok(());
        }
        s.outcome.variant("killed in the next transaction");
        let first = used_apis(s, &[api::ADD_OFFSETS_TO_TXN, api::TXN_OFFSET_COMMIT])?;
        let late = s.env.proxy.arm(response(Action::Delay(Duration::from_secs(1))));
        await_match(&late, "no commit was seen")?;
        let offsets = Rule::new(first[0], Side::Request, Action::Delay(MATCH_LIMIT)).client(&client);
        let offsets = s.env.proxy.arm(offsets);
        await_match(&offsets, "the next transaction sent no offsets")?;
        kill_and_restart(app, 0)
    })
}

const TRANSACTION_APIS: [i16; 5] = [
    api::INIT_PRODUCER_ID,
    api::ADD_PARTITIONS_TO_TXN,
    api::ADD_OFFSETS_TO_TXN,
    api::TXN_OFFSET_COMMIT,
    api::PRODUCE,
];

fn response_lost(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, round| {
        s.env.random_pause(100, 800);
        let apis = used_apis(s, &TRANSACTION_APIS)?;
        let api_key = apis[round as usize % apis.len()];
        let action = if (round / apis.len() as u64).is_multiple_of(2) {
            Action::Cut
        } else {
            Action::Drop
        };
        let starts = api_key == api::INIT_PRODUCER_ID;
        let skip = if starts { 0 } else { s.env.random(4) };
        let rule = Rule::new(api_key, Side::Response, action)
            .client(&app.client(0))
            .skip(skip);
        let armed = s.env.proxy.arm(rule);
        if starts {
            // This request is sent only when a producer starts.
            app.kill(0)?;
            app.start(0, &[])?;
        }
        await_match(&armed, &format!("no response of API {api_key} was seen"))
    })
}

fn cut_inside_a_frame(s: &mut Execution<'_>) -> ChaosResult {
    const APIS: [i16; 7] = [
        api::PRODUCE,
        api::FETCH,
        api::ADD_PARTITIONS_TO_TXN,
        api::ADD_OFFSETS_TO_TXN,
        api::TXN_OFFSET_COMMIT,
        api::END_TXN,
        api::STREAMS_GROUP_HEARTBEAT,
    ];
    s.run_standard(TestAppOptions::default(), |s, app, round| {
        s.env.random_pause(100, 800);
        let apis = used_apis(s, &APIS)?;
        let api_key = apis[round as usize % apis.len()];
        let side = if s.env.random(2) == 0 {
            Side::Request
        } else {
            Side::Response
        };
        let bytes = 1 + s.env.random(12) as usize;
        let rule = Rule::new(api_key, side, Action::CutAfter(bytes)).client(&app.client(0));
        let armed = s.env.proxy.arm(rule);
        await_match(&armed, &format!("no frame of API {api_key} was seen"))
    })
}

const SLOW_NETWORK_DURATION: Duration = Duration::from_secs(20);
const SLOW_LINK: SlowLink = SlowLink {
    latency: Duration::from_millis(400),
    bytes_per_second: 64 << 10,
};
const COMMIT_RESPONSE_DELAY: Duration = Duration::from_secs(3);
/// More rebalances than this during the fault would mean that the group never stabilizes.
const MAX_REBALANCES: usize = 3;

fn slow_network(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, round| {
        s.env.random_pause(300, 1_000);
        let client = app.client_id_prefix();
        let rules = if round % 2 == 0 {
            s.outcome.variant("all frames");
            vec![
                Rule::every(Side::Request, Action::Slow(SLOW_LINK)),
                Rule::every(Side::Response, Action::Slow(SLOW_LINK)),
            ]
        } else {
            s.outcome.variant("commit responses");
            let commit = Rule::new(api::END_TXN, Side::Response, Action::Delay(COMMIT_RESPONSE_DELAY));
            vec![commit.commits(true).times(u64::MAX)]
        };
        let before = app.rebalances();
        let armed: Vec<_> = rules.into_iter().map(|r| s.env.proxy.arm(r.client(&client))).collect();
        std::thread::sleep(SLOW_NETWORK_DURATION);
        if armed.iter().any(|armed| armed.matched() == 0) {
            return Err("nothing was slowed down".into());
        }
        for (index, (before, after)) in before.into_iter().zip(app.rebalances()).enumerate() {
            let times = after - before;
            if times > MAX_REBALANCES {
                s.outcome
                    .violation(format!("instance {index} rebalanced {times} times"));
            }
        }
        Ok(())
    })
}

fn partition(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, round| {
        s.env.random_pause(300, 1_000);
        let client = app.client(0);
        let brokers = match round % 4 {
            1 => Some(vec![s.env.random(3) as usize]),
            2 => Some(vec![s.env.transaction_coordinator(&app.transactional_id(0)?)?]),
            _ => None,
        };
        let side = (round % 4 == 3).then_some(Side::Response);
        let partition = s.env.proxy.block_traffic(NetworkPartition { client, brokers, side });
        std::thread::sleep(Duration::from_secs([5, 15, 30][(round / 4) as usize % 3]));
        if partition.matched() == 0 {
            return Err("the partition blocked no traffic".into());
        }
        Ok(())
    })
}
