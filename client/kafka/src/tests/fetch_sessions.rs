//! The consumer's fetch sessions, against mock brokers.
use std::{sync::Arc, time::Duration};

use kafka_protocol::messages::{ApiKey, FetchRequest};
use millstream_cluster::{
    Cluster, ClusterError, Isolation, StartOffset, TopicPartition,
    internal::{Consumer, ConsumerConfig, Fetched, NoopWaker},
};
use uuid::Uuid;

use super::{
    mock::{Fault, Mock},
    wait_for,
};

const PARTITIONS: usize = 24;

struct Reader {
    mock: Mock,
    consumer: Box<dyn Consumer>,
    /// The next offset of each partition, or `None` if it is not assigned.
    positions: Vec<Option<i64>>,
    /// Whether the end of each partition has been reported at its position.
    has_ended: Vec<bool>,
    paused: Option<usize>,
}

fn key(index: usize) -> TopicPartition {
    TopicPartition::new("t", index as i32)
}

fn listed(request: &FetchRequest) -> Vec<i32> {
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| partition.partition).collect()
}

impl Reader {
    fn start(max_version: i16, properties: &[(&str, &str)]) -> Self {
        let mock = Mock::start(0);
        mock.state().logs.ends = vec![3; PARTITIONS];
        mock.state().logs.topic_id = Uuid::from_u128(1);
        mock.state().logs.max_version = Some(max_version);
        let config = ConsumerConfig::new("c", Isolation::ReadCommitted);
        let consumer = mock.connect(&[0], properties).consumer(&config, Arc::new(NoopWaker));
        let mut reader = Self {
            mock,
            consumer: consumer.unwrap(),
            positions: vec![None; PARTITIONS],
            has_ended: vec![false; PARTITIONS],
            paused: None,
        };
        (0..PARTITIONS).for_each(|index| reader.assign(index, 0));
        reader
    }

    fn assign(&mut self, index: usize, offset: i64) {
        self.consumer.assign(&key(index), StartOffset::At(offset)).unwrap();
        (self.positions[index], self.has_ended[index]) = (Some(offset), false);
    }

    fn unassign(&mut self, index: usize) {
        self.consumer.unassign(&key(index));
        self.positions[index] = None;
    }

    /// Reads what has arrived, and checks that no record is missing or repeated and that no end is early.
    fn poll(&mut self) {
        let _ = self.consumer.serve();
        for index in (0..PARTITIONS).filter(|index| self.paused != Some(*index)) {
            while let Some(position) = &mut self.positions[index] {
                match self.consumer.fetch(&key(index), 100).unwrap() {
                    Fetched::Records(records) => {
                        assert_eq!(records.get(0).offset, *position, "partition {index}");
                        *position += records.len() as i64;
                        self.has_ended[index] = false;
                    }
                    Fetched::End { position: end } => {
                        assert_eq!(end, *position, "partition {index}");
                        self.has_ended[index] = true;
                    }
                    Fetched::Nothing => break,
                }
            }
        }
    }

    fn until(&mut self, mut is_done: impl FnMut(&Self) -> bool) {
        wait_for(|| {
            self.poll();
            is_done(self).then_some(())
        });
    }

    /// Waits until every assigned partition is read, and its end offsets are known.
    fn catch_up(&mut self) {
        self.until(|reader| {
            let logs = &reader.mock.state().logs;
            let mut assigned = (0..PARTITIONS).filter(|index| reader.positions[*index].is_some());
            assigned.all(|index| {
                let (end, consumer) = (logs.ends[index], &reader.consumer);
                reader.has_ended[index]
                    && (reader.positions[index], consumer.end(&key(index))) == (Some(end), Some(end))
                    && consumer.high_watermark(&key(index)) == Some(end + logs.unstable)
            })
        });
    }

    /// Waits for an incremental request that lists nothing.
    fn settle(&mut self) {
        self.catch_up();
        self.mock.state().logs.requests.clear();
        let is_empty = |request: &FetchRequest| request.topics.is_empty() && request.forgotten_topics_data.is_empty();
        self.until(|reader| reader.has_sent(|request| request.session_epoch > 0 && is_empty(request)));
    }

    fn has_sent(&self, is_wanted: impl Fn(&FetchRequest) -> bool) -> bool {
        self.mock.state().logs.requests.iter().any(is_wanted)
    }

    fn append(&mut self, index: usize, records: i64) {
        self.mock.state().logs.ends[index] += records;
    }
}

#[test]
fn requests_list_only_the_partitions_that_changed() {
    for version in [7, 12, 13] {
        let mut reader = Reader::start(version, &[]);
        reader.settle();
        // A partition that was fetched on another lane may join the session in the same request.
        wait_for(|| {
            reader.append(5, 1);
            reader.catch_up();
            let is_change = |request: &FetchRequest| request.session_epoch > 0 && listed(request) == [5];
            reader.has_sent(is_change).then_some(())
        });
    }
}

#[test]
fn the_end_is_reported_after_a_seek_and_follows_an_open_transaction() {
    let mut reader = Reader::start(13, &[]);
    for offset in [3, 1] {
        reader.settle();
        reader.assign(7, offset);
    }
    for unstable in [2, 0] {
        reader.settle();
        reader.mock.state().logs.unstable = unstable;
    }
    reader.settle();
}

#[test]
fn a_session_is_replaced_after_each_error_and_lost_response() {
    let mut reader = Reader::start(13, &[("request.timeout.ms", "1500")]);
    let codes = [70, 71, 106, -1].map(Fault::Code);
    for fault in codes
        .into_iter()
        .chain([Fault::Disconnect, Fault::NoResponse, Fault::Throttle(20)])
    {
        reader.settle();
        reader.mock.inject(ApiKey::Fetch, fault);
        reader.append(2, 1);
        reader.until(|reader| reader.mock.state().faults.is_empty());
    }
    reader.settle();
    reader.mock.state().logs.sessions.clear();
    reader.until(|reader| !reader.mock.state().logs.sessions.is_empty());
    reader.settle();
}

#[test]
fn requests_are_full_if_the_broker_is_old_or_refuses_sessions() {
    for version in [4, 6, 13] {
        let mut reader = Reader::start(version, &[]);
        reader.mock.state().logs.refuses_sessions = true;
        for index in 0..3 {
            reader.append(index, 2);
            reader.catch_up();
        }
        assert!(!reader.has_sent(|request| request.session_epoch > 0 || request.topics.is_empty()));
    }
}

#[test]
fn a_partition_with_endless_input_does_not_starve_the_others() {
    let mut reader = Reader::start(13, &[("fetch.max.bytes", "1024")]);
    reader.settle();
    (0..PARTITIONS).for_each(|index| reader.append(index, 1_000_000));
    reader.until(|reader| reader.positions.iter().all(|position| *position > Some(3)));
}

#[test]
fn a_recreated_topic_is_reported_and_can_be_read_again() {
    let mut reader = Reader::start(13, &[]);
    reader.settle();
    reader.mock.state().logs.topic_id = Uuid::from_u128(2);
    for index in 0..PARTITIONS {
        let error = wait_for(|| reader.consumer.fetch(&key(index), 1).err());
        assert_eq!(error.code, ClusterError::TOPIC_RECREATED);
        reader.assign(index, 0);
    }
    reader.settle();
}

#[test]
fn a_dropped_consumer_closes_its_session() {
    let mut reader = Reader::start(13, &[]);
    reader.settle();
    // The consumer knows the ID of a session that it has used.
    let id = reader
        .mock
        .state()
        .logs
        .requests
        .iter()
        .find(|request| request.session_epoch > 0)
        .unwrap()
        .session_id;
    drop(reader.consumer);
    wait_for(|| (!reader.mock.state().logs.sessions.contains_key(&id)).then_some(()));
}

fn run_random_events(seed: u64, events: usize) {
    let mut state = seed;
    let mut below = |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % bound
    };
    let properties = [("fetch.max.bytes", "4096"), ("max.partition.fetch.bytes", "1024")];
    let mut reader = Reader::start([11, 12, 13][below(3)], &properties);
    for _ in 0..events {
        let index = below(PARTITIONS);
        let end = reader.mock.state().logs.ends[index];
        match below(20) {
            0 | 1 => reader.assign(index, end),
            2 => reader.assign(index, below(end as usize) as i64),
            3 => reader.unassign(index),
            4 => reader.paused = Some(index),
            5 => reader.mock.state().leader = below(2),
            6 => reader.mock.state().logs.sessions.clear(),
            7 => (reader.mock.state().logs.sessions.values_mut()).for_each(|session| session.epoch += 1),
            8 => reader.mock.inject(ApiKey::Fetch, Fault::Disconnect),
            9 => reader.mock.inject(ApiKey::Fetch, Fault::Throttle(5)),
            10 | 11 => {
                reader.paused = None;
                reader.catch_up();
            }
            12 | 13 => reader.append(reader.paused.unwrap_or(index), 100),
            _ => reader.append(index, 1),
        }
        for _ in 0..below(4) {
            reader.poll();
            std::thread::sleep(Duration::from_millis(2));
        }
    }
    reader.paused = None;
    reader.catch_up();
}

#[test]
fn every_record_is_read_once_through_random_events() {
    (0..3).for_each(|seed| run_random_events(seed, 100));
}

mod extended {
    use super::*;

    #[test]
    fn every_record_is_read_once_with_many_seeds() {
        (3..60).for_each(|seed| run_random_events(seed, 100));
    }

    #[test]
    fn an_unused_session_is_closed() {
        let mut reader = Reader::start(13, &[]);
        reader.settle();
        (0..PARTITIONS).for_each(|index| reader.unassign(index));
        reader.until(|reader| reader.mock.state().logs.sessions.is_empty());
    }
}
