//! Transaction visibility and producer fencing.
use std::time::Duration;

use millstream::{
    cluster::{Cluster, ErrorClass, Isolation, Result, StartOffset},
    internal::cluster::{GroupIdentity, Producer},
};

use super::{
    Outcome, TestNames,
    clients::{
        LIMIT, consumer, create_topics, drain, eventually, flush, log_offsets, poll_until_done, produce, read_all,
        send, texts, transactional, wait_for_end,
    },
};

const COMMITTED: Isolation = Isolation::ReadCommitted;

/// Commits without offsets.
fn commit(producer: &mut dyn Producer) -> Result<()> {
    let non_member = GroupIdentity::non_member("behaviour-no-group");
    poll_until_done("commit", || producer.poll_commit(&[], &non_member))
}

fn abort(producer: &mut dyn Producer) -> Result<()> {
    poll_until_done("abort", || producer.poll_abort())
}

/// Committed records are visible. Each commit marker occupies one offset, and the reported end offset includes it.
pub fn commit_exposes_records_and_appends_a_marker(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let partition = names.partition("t", 0);
    let mut producer = transactional(cluster, &names.transactional_id("p"), LIMIT)?;
    for round in 0..2 {
        producer.begin_transaction()?;
        send(&mut *producer, &partition, "k", &format!("a{round}"))?;
        send(&mut *producer, &partition, "k", &format!("b{round}"))?;
        commit(&mut *producer)?;
        wait_for_end(cluster, &partition, 3 * (round + 1))?;
    }
    let (seen, end) = read_all(cluster, COMMITTED, &partition)?;
    assert_eq!(texts(&seen), ["a0", "b0", "a1", "b1"]);
    assert_eq!(seen.iter().map(|r| r.offset).collect::<Vec<_>>(), [0, 1, 3, 4]);
    assert_eq!(end, 6);
    Ok(())
}

/// Aborted records are visible only with `read_uncommitted`. Markers are never visible.
pub fn aborted_records_are_invisible(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let partition = names.partition("t", 0);
    let mut producer = transactional(cluster, &names.transactional_id("p"), LIMIT)?;
    let rounds = [
        ("lost1", false),
        ("kept1", true),
        ("lost2", false),
        ("lost3", false),
        ("kept2", true),
    ];
    for (at, (value, keep)) in rounds.into_iter().enumerate() {
        producer.begin_transaction()?;
        send(&mut *producer, &partition, "k", value)?;
        flush(&mut *producer)?;
        if keep {
            commit(&mut *producer)?;
        } else {
            abort(&mut *producer)?;
        }
        wait_for_end(cluster, &partition, 2 * (at as i64 + 1))?;
    }
    let (seen, end) = read_all(cluster, COMMITTED, &partition)?;
    assert_eq!((texts(&seen), end), (vec!["kept1".to_owned(), "kept2".to_owned()], 10));
    let (seen, end) = read_all(cluster, Isolation::ReadUncommitted, &partition)?;
    assert_eq!((texts(&seen), end), (rounds.map(|(v, _)| v.to_owned()).to_vec(), 10));
    Ok(())
}

/// A `read_committed` consumer stops at the first record of an open transaction until the transaction ends. Later
/// records are invisible too, even those of other producers.
pub fn open_transaction_blocks_read_committed(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let partition = names.partition("t", 0);
    produce(cluster, &partition, &["before"])?;
    let mut producer = transactional(cluster, &names.transactional_id("p"), LIMIT)?;
    producer.begin_transaction()?;
    send(&mut *producer, &partition, "k", "inside")?;
    flush(&mut *producer)?;
    produce(cluster, &partition, &["after"])?;
    assert_eq!(log_offsets(cluster, &partition)?, (0, 1, 3));

    let mut reader = consumer(cluster, COMMITTED)?;
    reader.assign(&partition, StartOffset::Earliest)?;
    let (seen, end) = drain(&mut *reader, &partition)?;
    assert_eq!((texts(&seen), end), (vec!["before".to_owned()], 1));
    assert_eq!(reader.high_watermark(&partition), Some(3));
    let (seen, end) = read_all(cluster, Isolation::ReadUncommitted, &partition)?;
    assert_eq!((seen.len(), end), (3, 3));

    commit(&mut *producer)?;
    wait_for_end(cluster, &partition, 4)?;
    let mut rest = Vec::new();
    while rest.len() < 2 {
        rest.extend(drain(&mut *reader, &partition)?.0);
    }
    assert_eq!(texts(&rest), ["inside", "after"]);
    Ok(())
}

/// Initializing a second producer with the same transactional ID aborts the open transaction of the first producer, and
/// fences that producer permanently.
pub fn a_second_producer_fences_the_first(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let partition = names.partition("t", 0);
    let id = names.transactional_id("p");
    let mut groups = cluster.group_admin("behaviour")?;
    assert!(!groups.has_open_transaction(&id, LIMIT)?, "the ID is unknown");
    let mut first = transactional(cluster, &id, LIMIT)?;
    assert!(!groups.has_open_transaction(&id, LIMIT)?, "none has begun");
    first.begin_transaction()?;
    send(&mut *first, &partition, "k", "zombie")?;
    flush(&mut *first)?;
    assert!(groups.has_open_transaction(&id, LIMIT)?);

    let mut second = transactional(cluster, &id, LIMIT)?;
    wait_for_end(cluster, &partition, 2)?;
    second.begin_transaction()?;
    send(&mut *second, &partition, "k", "heir")?;
    let late = send(&mut *first, &partition, "k", "late").and_then(|()| commit(&mut *first));
    let Err(error) = late else {
        return Err("the fenced producer has committed".into());
    };
    assert!(
        matches!(error.class, ErrorClass::Migrated | ErrorClass::Fatal),
        "{error}"
    );
    commit(&mut *second)?;
    wait_for_end(cluster, &partition, 4)?;
    let (seen, _) = read_all(cluster, COMMITTED, &partition)?;
    assert_eq!(texts(&seen), ["heir"]);
    assert!(!groups.has_open_transaction(&id, LIMIT)?, "both have ended");
    Ok(())
}

/// An abandoned transaction blocks consumers for at most its timeout plus the coordinator's check interval.
pub fn abandoned_transaction_times_out(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let partition = names.partition("t", 0);
    let mut producer = transactional(cluster, &names.transactional_id("p"), Duration::from_secs(1))?;
    producer.begin_transaction()?;
    send(&mut *producer, &partition, "k", "forgotten")?;
    flush(&mut *producer)?;
    assert_eq!(
        log_offsets(cluster, &partition)?.1,
        0,
        "the transaction must still be open"
    );
    wait_for_end(cluster, &partition, 2)?;
    let (seen, end) = read_all(cluster, COMMITTED, &partition)?;
    assert_eq!((seen.len(), end), (0, 2));
    assert!(
        commit(&mut *producer).is_err(),
        "a timed-out transaction cannot be committed"
    );
    let (seen, _) = read_all(cluster, COMMITTED, &partition)?;
    assert!(seen.is_empty());
    drop(producer);

    let mut successor = transactional(cluster, &names.transactional_id("p"), LIMIT)?;
    successor.begin_transaction()?;
    send(&mut *successor, &partition, "k", "next")?;
    commit(&mut *successor)?;
    let visible = || Ok((texts(&read_all(cluster, COMMITTED, &partition)?.0) == ["next"]).then_some(()));
    eventually("the new producer's record", visible)?;
    Ok(())
}

/// Committing or aborting an empty transaction succeeds and writes nothing.
pub fn an_empty_transaction_commits(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let mut producer = transactional(cluster, &names.transactional_id("p"), LIMIT)?;
    producer.begin_transaction()?;
    commit(&mut *producer)?;
    producer.begin_transaction()?;
    abort(&mut *producer)?;
    assert_eq!(log_offsets(cluster, &names.partition("t", 0))?, (0, 0, 0));
    Ok(())
}

/// Two producers interleave their records. One commits and the other aborts, and then they swap roles. Only the
/// committed records are visible.
pub fn interleaved_transactions_are_isolated(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let partition = names.partition("t", 0);
    let mut left = transactional(cluster, &names.transactional_id("left"), LIMIT)?;
    let mut right = transactional(cluster, &names.transactional_id("right"), LIMIT)?;
    for (round, keep_left) in [true, false].into_iter().enumerate() {
        left.begin_transaction()?;
        right.begin_transaction()?;
        for i in 0..3 {
            for (producer, name) in [(&mut left, "left"), (&mut right, "right")] {
                send(&mut **producer, &partition, "k", &format!("{name}{round}{i}"))?;
                flush(&mut **producer)?;
            }
        }
        let (kept, lost) = if keep_left {
            (&mut left, &mut right)
        } else {
            (&mut right, &mut left)
        };
        commit(&mut **kept)?;
        abort(&mut **lost)?;
        wait_for_end(cluster, &partition, 8 * (round as i64 + 1))?;
    }
    let (seen, end) = read_all(cluster, COMMITTED, &partition)?;
    assert_eq!(
        texts(&seen),
        ["left00", "left01", "left02", "right10", "right11", "right12"]
    );
    assert_eq!(seen.iter().map(|r| r.offset).collect::<Vec<_>>(), [0, 2, 4, 9, 11, 13]);
    assert_eq!(end, 16);
    Ok(())
}
