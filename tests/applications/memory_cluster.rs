//! Guarantees of the in-memory cluster that tests rely on.

use crate::support::plain_producer;
use millstream::{
    cluster::memory::MemoryCluster,
    internal::cluster::{ProducerRecord, Step},
};

#[test]
fn new_producer_accepts_any_amount_of_data() {
    let cluster = MemoryCluster::new();
    cluster.create_topic("pictures", 1, &[]).unwrap();
    let mut producer = plain_producer(&cluster);
    let topic = producer.topic("pictures").unwrap();
    let picture = vec![7; 100_000];
    for number in 0..10 {
        let record = ProducerRecord::new(topic, 0, None, Some(&picture));
        let sent = producer.send(&record);
        assert!(sent.is_ok(), "picture {number}: {:?}", sent.err());
    }
    while matches!(producer.poll_flush().unwrap(), Step::Pending) {}
}
