//! Tests the effect of error codes on whole operations.
use kafka_protocol::messages::ApiKey;
use millstream_cluster::{
    ErrorClass, Isolation,
    internal::classic::{ClassicIdentity, ClassicRequest},
};

use super::{
    mock::{Fault, Mock},
    *,
};

fn with_fault(api: ApiKey, fault: Fault) -> (Mock, KafkaCluster) {
    let mock = Mock::start(0);
    mock.inject(api, fault);
    let cluster = mock.connect(&[0], &[]);
    (mock, cluster)
}

fn transact(cluster: &KafkaCluster) -> Result<Box<dyn Producer>> {
    let mut producer = producer(cluster, Some("id"));
    producer.topic("t")?;
    poll_until_done(|| producer.poll_init_transactions())?;
    producer.begin_transaction()?;
    write(&mut *producer, 8)?;
    poll_until_done(|| producer.poll_commit(&offsets(), &GroupIdentity::non_member("g")))?;
    Ok(producer)
}

#[test]
fn admin_requests_survive_transient_errors() {
    let faults = [
        (ApiKey::ApiVersions, Fault::Code(-1)),
        (ApiKey::Metadata, Fault::Code(-1)),
        (ApiKey::Metadata, Fault::Code(5)),
        (ApiKey::Metadata, Fault::NoBrokers(0)),
        (ApiKey::ListOffsets, Fault::Code(-1)),
        (ApiKey::ListOffsets, Fault::Code(3)),
        (ApiKey::DeleteRecords, Fault::Code(3)),
        (ApiKey::DeleteTopics, Fault::Code(-1)),
    ];
    let failed = faults.into_iter().filter(|&(api, fault)| {
        let mut admin = with_fault(api, fault).1.admin("c").unwrap();
        admin.partition_counts(&["t".into()], LIMIT).ok() != Some(vec![("t".into(), 8)])
            || admin.offsets(&[partition()], Isolation::ReadCommitted, LIMIT).is_err()
            || admin.delete_records(&[(partition(), 0)], LIMIT).is_err()
            || admin.delete_topics(&["t".into()], LIMIT).is_err()
    });
    assert_eq!(failed.collect::<Vec<_>>(), []);
}

#[test]
fn group_requests_can_be_retried_after_an_unknown_server_error() {
    for api in [ApiKey::FindCoordinator, ApiKey::OffsetCommit] {
        let mut group = group(&with_fault(api, Fault::Code(-1)).1);
        assert_eq!(commit(&mut *group).unwrap_err().class, ErrorClass::Retry, "{api:?}");
        commit(&mut *group).unwrap();
    }
    let (_, cluster) = with_fault(ApiKey::Heartbeat, Fault::Code(-1));
    let mut member = cluster.classic_member("c", "g", Arc::new(NoopWaker)).unwrap();
    member.send(ClassicRequest::Beat(ClassicIdentity::default()));
    assert_eq!(wait_for(|| member.poll()).unwrap_err().class, ErrorClass::Retry);
}

#[test]
fn a_coordinator_that_times_out_is_looked_up_again() {
    let (mock, cluster) = with_fault(ApiKey::OffsetCommit, Fault::Code(7));
    let mut group = group(&cluster);
    commit(&mut *group).unwrap_err();
    mock.state().leader = 1;
    commit(&mut *group).unwrap();
    assert_eq!(mock.count(1, ApiKey::OffsetCommit), 1);
}

#[test]
fn a_transaction_survives_an_unknown_server_error_at_each_step() {
    // After a coordinator request was retried, the original may still take effect, so the producer must not be reused.
    for (api, reusable) in [
        (ApiKey::Metadata, true),
        (ApiKey::FindCoordinator, true),
        (ApiKey::InitProducerId, true),
        (ApiKey::Produce, true),
        (ApiKey::AddOffsetsToTxn, false),
        (ApiKey::TxnOffsetCommit, false),
        (ApiKey::EndTxn, false),
    ] {
        let (mock, cluster) = with_fault(api, Fault::Code(-1));
        let producer = transact(&cluster).unwrap_or_else(|error| panic!("{api:?}: {error}"));
        assert_eq!(producer.is_settled(), reusable, "{api:?}");
        assert_eq!(mock.state().sequences, [1; 8], "{api:?}");
    }
}

#[test]
fn an_unexpected_end_txn_error_is_reported_as_an_unknown_outcome() {
    let error = transact(&with_fault(ApiKey::EndTxn, Fault::Code(999)).1).err().unwrap();
    assert_eq!(error.class, ErrorClass::Unknown);
}

#[test]
fn a_rejected_coordinator_lookup_fails_the_producer() {
    let (mock, cluster) = with_fault(ApiKey::FindCoordinator, Fault::Code(53));
    (0..100).for_each(|_| mock.inject(ApiKey::FindCoordinator, Fault::Code(53)));
    let error = transact(&cluster).err().unwrap();
    assert_eq!((error.class, error.code), (ErrorClass::Fatal, 53));
}

#[test]
fn the_records_of_a_short_transaction_wait_for_its_offsets() {
    use ApiKey::{EndTxn, Produce, TxnOffsetCommit};
    // After CONCURRENT_TRANSACTIONS the commit continues. After UNKNOWN_MEMBER_ID it is aborted.
    for (code, expected) in [
        (51, &[TxnOffsetCommit, TxnOffsetCommit, Produce, EndTxn][..]),
        (25, &[TxnOffsetCommit, EndTxn]),
    ] {
        let (mock, cluster) = with_fault(TxnOffsetCommit, Fault::Code(code));
        let mut producer = producer(&cluster, Some("id"));
        let topic = producer.topic("t").unwrap();
        poll_until_done(|| producer.poll_init_transactions()).unwrap();
        producer.begin_transaction().unwrap();
        let record = ProducerRecord::new(topic, 0, None, None).with_timestamp(1);
        assert!(matches!(producer.send(&record).unwrap(), Sent::Queued));
        if poll_until_done(|| producer.poll_commit(&offsets(), &GroupIdentity::non_member("g"))).is_err() {
            poll_until_done(|| producer.poll_abort()).unwrap();
        }
        let mut sent: Vec<_> = mock.state().requests.iter().map(|(_, api)| *api).collect();
        sent.retain(|api| [TxnOffsetCommit, Produce, EndTxn].contains(api));
        assert_eq!(sent, expected);
    }
}
