//! The action for every error code of each API, compared with the Java client (kafka-clients 4.3.1).
//!
//! Each call of `compare` lists the Java client's rules, and then every deliberate difference with its reason. A class
//! name in a comment, such as `TransactionManager`, is the Java class from which those rules are taken.
//! The consumer's Fetch and ListOffsets are not covered here. Codes that are results rather than failures, such as
//! TOPIC_ALREADY_EXISTS or MEMBER_ID_REQUIRED, are handled before the functions under test are called.
use Action::{Abort, Done, Fail, Fenced, Reroute, Resolve, Retry, Split};
use millstream_cluster::ErrorClass;

use crate::{
    polled::control::{self, CoordinatorType},
    pool::{errors as wire, errors::Call},
    producer::{errors as producer, errors::ErrorAction},
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Done,
    /// Send the request again, or rejoin without losing tasks.
    Retry,
    /// Look up the leader or the coordinator, then retry.
    Reroute,
    Split,
    /// Abort the transaction.
    Abort,
    /// Drop the tasks and rejoin.
    Fenced,
    /// Query the cluster for the outcome of the transaction.
    Resolve,
    Fail,
}

/// Codes and their action. The first rule that matches applies.
type Rule = (&'static [i16], Action);
/// A deliberate difference: the codes, Java's action, this client's action, and the reason.
type Difference = (&'static [i16], Action, Action, &'static str);

const OTHERS: &[i16] = &[];
/// Subclasses of `InvalidMetadataException`.
const STALE_METADATA: &[i16] = &[3, 5, 6, 9, 13, 56, 72, 74, 80, 83, 84, 100, 103];
/// Subclasses of `RetriableException`.
const RETRIABLE: &[i16] = &[
    2, 3, 5, 6, 7, 9, 13, 14, 15, 16, 19, 20, 41, 51, 56, 70, 71, 72, 74, 75, 78, 80, 83, 84, 88, 89, 100, 103, 106,
    122, 123, 133,
];
/// Missing ACLs, and invalid requests, settings or records.
const PERMANENT: &[i16] = &[12, 17, 21, 24, 29, 30, 31, 32, 35, 42, 43, 44, 50, 53, 54, 76, 87];
const MOVED: Rule = (&[15, 16], Reroute);

const TRANSIENT: &str = "usually transient, and the request can be repeated safely";
const SERVER_ERROR: Difference = (&[-1, 8], Fail, Retry, TRANSIENT);
const ANY_RETRIABLE: Difference = (RETRIABLE, Fail, Retry, "retriable by the protocol; proxies may send it");
const FAIL_FAST: Difference = (PERMANENT, Abort, Fail, "reprocessing would meet the same error");
const EXPIRED_ID: Difference = (&[49], Fail, Fenced, "a new producer recovers from an expired ID");
const OLD_EPOCH: Difference = (&[47], Fenced, Resolve, "a timed-out transaction needs no rebalance");

#[track_caller]
fn compare(ours: impl Fn(i16) -> Action, java: &[Rule], differences: &[Difference]) {
    let covers = |codes: &[i16], code| codes.is_empty() || codes.contains(&code);
    let (mut unused, mut mismatches) = (differences.to_vec(), Vec::new());
    // 133 is the highest code that this Java client knows.
    for code in (-1..=140).filter(|code| *code != 0) {
        let java = java
            .iter()
            .find(|rule| covers(rule.0, code))
            .map_or(Fail, |rule| rule.1);
        let difference = differences.iter().find(|d| covers(d.0, code) && d.1 == java);
        unused.retain(|other| Some(other) != difference);
        if ours(code) != difference.map_or(java, |d| d.2) {
            mismatches.push((code, java, ours(code)));
        }
    }
    assert_eq!(mismatches, [], "code, Java's action, ours");
    assert_eq!(unused, [], "differences that do not exist");
}

fn class_action(class: ErrorClass) -> Action {
    match class {
        ErrorClass::Retry => Retry,
        ErrorClass::AbortTransaction => Abort,
        ErrorClass::Migrated => Fenced,
        ErrorClass::Unknown => Resolve,
        _ => Fail,
    }
}

fn producer_action(call: producer::Call) -> impl Fn(i16) -> Action {
    move |code| match producer::error_action(call, code) {
        ErrorAction::Done => Done,
        ErrorAction::Retry | ErrorAction::NeedsGeneration => Retry,
        ErrorAction::Rediscover => Reroute,
        ErrorAction::Split => Split,
        ErrorAction::Ambiguous => Resolve,
        ErrorAction::Failed(class) => class_action(class),
    }
}

/// Returns the action of an admin request. Every attempt looks up its broker, so `Retry` includes `Reroute`.
fn admin_action(call: Call) -> impl Fn(i16) -> Action {
    move |code| class_action(wire::classify(call, code))
}

fn member_action(call: Call) -> impl Fn(i16) -> Action {
    move |code| match admin_action(call)(code) {
        Retry if wire::coordinator_may_have_moved(code.into()) => Reroute,
        other => other,
    }
}

/// Compares with `Sender` and `TransactionManager`, for the oldest batch of a transactional producer. Java retries
/// UNKNOWN_PRODUCER_ID if retention has deleted the producer's records. Without transactions, Java also retries
/// OUT_OF_ORDER_SEQUENCE_NUMBER. In both cases, Millstream reprocesses the input with a new producer instead.
#[test]
fn produce() {
    compare(
        producer_action(producer::Call::Produce),
        &[
            (&[46], Done),
            (&[10], Split),
            (STALE_METADATA, Reroute),
            (RETRIABLE, Retry),
            (&[90], Fenced),
            (&[31, 35, 49, 53], Fail),
            (OTHERS, Abort),
        ],
        &[
            (&[-1, 8], Abort, Retry, TRANSIENT),
            (&[18], Abort, Split, "smaller batches fit into a segment"),
            (&[47], Abort, Resolve, "tells a timeout from fencing"),
            (&[75], Retry, Reroute, "fresh metadata does no harm"),
            EXPIRED_ID,
            FAIL_FAST,
        ],
    );
}

/// Compares with the handlers in `TransactionManager`.
#[test]
fn transactions() {
    use producer::Call::{AddOffsets, AddPartitions, CommitOffsets, End, Initialise};
    let java = |own: &[Rule]| [own, &[MOVED, (RETRIABLE, Retry), (&[47, 90], Fenced), (&[120], Abort)]].concat();
    let both_fail: Difference = (PERMANENT, Fail, Fail, "an exception to the next difference");
    let reprocess: Difference = (
        OTHERS,
        Fail,
        Abort,
        "nothing is committed yet; a new producer reprocesses",
    );
    let retry_reason = "no transaction is open; retried for a limited time";
    compare(
        producer_action(Initialise),
        &java(&[(&[31, 53], Abort)]),
        &[
            EXPIRED_ID,
            FAIL_FAST,
            both_fail,
            (OTHERS, Fail, Retry, retry_reason),
            (&[120], Abort, Retry, retry_reason),
        ],
    );
    compare(
        producer_action(AddPartitions),
        &[java(&[(&[48, 49, 53], Fail)]), vec![(OTHERS, Abort)]].concat(),
        &[
            (&[-1, 8, 55], Abort, Retry, TRANSIENT),
            OLD_EPOCH,
            EXPIRED_ID,
            FAIL_FAST,
            both_fail,
            reprocess,
        ],
    );
    compare(
        producer_action(AddOffsets),
        &java(&[(&[30, 59], Abort)]),
        &[SERVER_ERROR, OLD_EPOCH, EXPIRED_ID, FAIL_FAST, both_fail, reprocess],
    );
    compare(
        producer_action(CommitOffsets),
        &java(&[(&[7], Reroute), (&[22, 25], Fenced), (&[30, 82], Abort)]),
        &[
            (&[22], Fenced, Retry, "it takes the new generation"),
            (&[82], Abort, Fenced, "another member has the tasks"),
            (&[110, 113], Fail, Fenced, "another member may have the tasks"),
            SERVER_ERROR,
            OLD_EPOCH,
            EXPIRED_ID,
            FAIL_FAST,
            (&[28], Fail, Fail, both_fail.3),
            both_fail,
            reprocess,
        ],
    );
    let in_doubt = "this request or an earlier copy may have committed";
    compare(
        producer_action(End),
        &java(&[(&[59], Abort)]),
        &[
            SERVER_ERROR,
            EXPIRED_ID,
            both_fail,
            (OTHERS, Fail, Resolve, in_doubt),
            (OTHERS, Abort, Resolve, in_doubt),
        ],
    );
}

#[test]
fn find_coordinator() {
    // `TransactionManager`
    compare(
        |code| class_action(control::lookup_error(CoordinatorType::Transaction, "id", code).class),
        &[(RETRIABLE, Retry), (&[30, 120], Abort)],
        &[SERVER_ERROR, (OTHERS, Abort, Fail, FAIL_FAST.3)],
    );
    // `AbstractCoordinator`
    compare(
        admin_action(Call::FindCoordinator),
        &[(RETRIABLE, Retry)],
        &[SERVER_ERROR],
    );
}

/// Compares the topic-level errors.
#[test]
fn metadata() {
    // `Metadata`
    compare(
        |code| {
            if producer::is_fatal_for_topic(code) {
                Fail
            } else {
                Retry
            }
        },
        &[(&[17, 29], Fail), (OTHERS, Retry)],
        &[
            (RETRIABLE, Retry, Retry, "an exception to the last difference"),
            (&[-1, 8], Retry, Retry, "an exception to the last difference"),
            (OTHERS, Retry, Fail, "reports the error instead of a timeout"),
        ],
    );
    // `PartitionLeaderStrategy`
    compare(
        admin_action(Call::DescribeTopics),
        &[(&[3, 5, 8], Retry)],
        &[
            (&[3], Retry, Fail, "callers decide how long to wait for a topic"),
            SERVER_ERROR,
            ANY_RETRIABLE,
        ],
    );
}

#[test]
fn groups_and_offsets() {
    let ours = |own: &[Difference]| [own, &[(&[-1, 7], Fail, Reroute, TRANSIENT), SERVER_ERROR]].concat();
    let rejoin_reason = "the member rejoins instead of ending the application";
    // `StreamsGroupHeartbeatRequestManager`. The membership state machines also rejoin after GROUP_ID_NOT_FOUND.
    compare(
        member_action(Call::Heartbeat),
        &[MOVED, (&[14], Retry), (&[25, 110], Fenced)],
        &[ours(&[]), vec![ANY_RETRIABLE]].concat(),
    );
    // `AbstractCoordinator`: JoinGroup, SyncGroup and Heartbeat. The rules combine all three: Java handles
    // COORDINATOR_LOAD_IN_PROGRESS (14) only for JoinGroup, and ILLEGAL_GENERATION (22) only for the other two.
    let classic = ours(&[
        (&[22], Fenced, Retry, "the next assignment decides which tasks are lost"),
        (&[23], Fail, Retry, "members of another kind may be about to expire"),
    ]);
    compare(
        member_action(Call::Membership),
        &[MOVED, (&[14, 27], Retry), (&[22, 25], Fenced)],
        &[classic, vec![ANY_RETRIABLE]].concat(),
    );
    // `CommitRequestManager`. The rules for the codes 22, 27 and 82 are from `ConsumerCoordinator`. The callers retry
    // STALE_MEMBER_EPOCH (113) if the member epoch has changed since the request was sent.
    compare(
        member_action(Call::CommitOffsets),
        &[
            MOVED,
            (&[7], Reroute),
            (&[3, 14, 27, 100], Retry),
            (&[22, 25, 113], Fenced),
        ],
        &ours(&[(&[69, 82, 110], Fail, Fenced, rejoin_reason), ANY_RETRIABLE]),
    );
    compare(
        member_action(Call::FetchOffsets),
        &[MOVED, (RETRIABLE, Retry), (&[25, 113], Fenced)],
        &ours(&[
            (&[22, 69, 82, 110], Fail, Fenced, rejoin_reason),
            (&[7], Retry, Reroute, "as for commits"),
        ]),
    );
}

#[test]
fn admin() {
    // `ListOffsetsHandler` and `DeleteRecordsHandler`
    for call in [Call::ListOffsets, Call::DeleteRecords] {
        compare(admin_action(call), &[(RETRIABLE, Retry)], &[SERVER_ERROR]);
    }
    // `DescribeStreamsGroupsHandler`, `DescribeClassicGroupsHandler` and `DeleteGroupsHandler`
    for call in [Call::DescribeGroup, Call::DeleteGroup] {
        compare(
            admin_action(call),
            &[(&[14, 15, 16], Retry)],
            &[SERVER_ERROR, ANY_RETRIABLE],
        );
    }
    // `KafkaAdminClient`. `DescribeTopics` stands for DescribeConfigs here.
    let differences = [
        SERVER_ERROR,
        (&[3], Fail, Fail, "an exception to the next difference"),
        ANY_RETRIABLE,
    ];
    for call in [Call::CreateTopics, Call::DeleteTopics] {
        compare(admin_action(call), &[(&[41, 89], Retry)], &differences);
    }
    compare(admin_action(Call::AlterTopics), &[(&[41], Retry)], &differences);
    compare(admin_action(Call::DescribeTopics), &[], &differences);
}
