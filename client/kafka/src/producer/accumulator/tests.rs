//! A seeded model test of the accumulator, with deduplicating brokers, broken connections and leader changes.
//!
//! Every accepted record must reach its partition once and in order, unless a failure is reported.
use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;
use kafka_protocol::records::RecordBatchDecoder;
use millstream_cluster::internal::{ProducerRecord, TopicHandle, codes::DELIVERY_TIMED_OUT};

use super::{Codec, Failure, InFlightBatch, Limits, ProducerIdentity, PushResult, RecordAccumulator, Reply, Request};

const IDENTITY: ProducerIdentity = ProducerIdentity { id: 7, epoch: 1 };
const PARTITIONS: i32 = 3;
const NODES: i32 = 3;

fn limits() -> Limits {
    Limits {
        batch_bytes: 400,
        linger: Duration::from_millis(5),
        request_bytes: 2_000,
        memory_bytes: 6_000,
        delivery_timeout: Duration::from_secs(3_600),
        codec: Codec::None,
        level: None,
    }
}

struct Rng(u64);

impl Rng {
    fn pick(&mut self, bound: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }

    fn one_in(&mut self, bound: u64) -> bool {
        self.pick(bound) == 0
    }
}

/// The broker's log of one partition. Acknowledged records are never lost.
#[derive(Default)]
struct Log {
    leader: i32,
    records: Vec<u64>,
    /// The first and last sequence number and the base offset of the producer's latest batches.
    batches: VecDeque<(i32, i32, i64)>,
}

impl Log {
    /// Appends a batch. As on a broker, an unknown producer may start at any sequence number.
    fn append(&mut self, batch: &Bytes, max_batch_bytes: usize) -> Reply {
        if batch.len() > max_batch_bytes {
            return Reply::Code(10, -1);
        }
        let read = RecordBatchDecoder::decode(&mut batch.clone()).unwrap().records;
        let (first, last) = (read[0].sequence, read[read.len() - 1].sequence);
        if let Some((_, _, offset)) = self.batches.iter().find(|(f, l, _)| (*f, *l) == (first, last)) {
            return Reply::Code(0, *offset);
        }
        if self.batches.back().is_some_and(|(_, before, _)| first != before + 1) {
            return Reply::Code(45, -1);
        }
        let offset = self.records.len() as i64;
        let number = |value: &Bytes| u64::from_be_bytes(value[..8].try_into().unwrap());
        self.records
            .extend(read.iter().map(|record| number(record.value.as_ref().unwrap())));
        self.batches.push_back((first, last, offset));
        if self.batches.len() > 5 {
            self.batches.pop_front();
        }
        Reply::Code(0, offset)
    }
}

/// A connection, which delivers requests and responses in order.
struct Connection {
    node: i32,
    requests: VecDeque<Vec<(InFlightBatch, Bytes)>>,
    responses: VecDeque<Vec<(InFlightBatch, Reply)>>,
    /// Whether the client has closed it. Requests that were already sent may still arrive.
    broken: bool,
}

struct Simulation {
    rng: Rng,
    accumulator: RecordAccumulator,
    now: Instant,
    logs: Vec<Log>,
    connections: Vec<Connection>,
    pushed: Vec<Vec<u64>>,
    injects_faults: bool,
    max_batch_bytes: usize,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let now = Instant::now();
        let mut accumulator = RecordAccumulator::new(limits(), false, now);
        accumulator.add_topic();
        accumulator.set_identity(IDENTITY);
        let mut world = Self {
            rng: Rng(seed),
            accumulator,
            now,
            logs: (0..PARTITIONS).map(|_| Log::default()).collect(),
            connections: Vec::new(),
            pushed: vec![Vec::new(); PARTITIONS as usize],
            injects_faults: true,
            max_batch_bytes: 10_000,
        };
        world.update_leaders();
        world
    }

    fn update_leaders(&mut self) {
        self.accumulator
            .set_leader(0, self.logs.iter().map(|log| Some(log.leader)));
    }

    fn push(&mut self, number: u64) {
        let partition = self.rng.pick(PARTITIONS as u64) as i32;
        let mut value = number.to_be_bytes().to_vec();
        value.resize(8 + self.rng.pick(120) as usize, 0);
        let record = ProducerRecord::new(TopicHandle(0), partition, None, Some(&value));
        match self.accumulator.push(&record, 1) {
            PushResult::Appended | PushResult::BatchReady => self.pushed[partition as usize].push(number),
            PushResult::Full => {}
            other => panic!("{other:?}"),
        }
    }

    fn push_all(&mut self, records: u64) {
        (0..records).for_each(|number| self.push(number));
    }

    /// Pushes records, with a random number of steps below `steps` after each record. Then calls `settle`.
    fn deliver(&mut self, records: u64, steps: u64) {
        for number in 0..records {
            self.push(number);
            for _ in 0..self.rng.pick(steps) {
                self.step();
            }
        }
        self.settle();
    }

    fn next_request(&mut self) -> Option<Request> {
        self.accumulator.next_request(self.now, false, &mut |_| true)
    }

    fn send(&mut self) {
        while let Some(request) = self.next_request() {
            let open = self
                .connections
                .iter()
                .rposition(|c| c.node == request.node && !c.broken);
            // Sometimes a second connection takes over while the first still has requests.
            let at = open
                .filter(|_| !self.injects_faults || !self.rng.one_in(15))
                .unwrap_or_else(|| {
                    self.connections.push(Connection {
                        node: request.node,
                        requests: VecDeque::new(),
                        responses: VecDeque::new(),
                        broken: false,
                    });
                    self.connections.len() - 1
                });
            self.connections[at].requests.push_back(request.batches);
        }
    }

    /// Delivers the next request of a connection to its broker.
    fn deliver_request(&mut self, at: usize) {
        let connection = &mut self.connections[at];
        let Some(request) = connection.requests.pop_front() else {
            return;
        };
        let mut response = Vec::new();
        for (flight, batch) in request {
            let log = &mut self.logs[flight.partition as usize];
            let fault = if self.injects_faults { self.rng.pick(20) } else { 99 };
            let reply = match fault {
                _ if log.leader != connection.node => Reply::Code(6, -1),
                0 => Reply::Code(19, -1),
                // The batch was written, but not replicated in time.
                1 if matches!(log.append(&batch, self.max_batch_bytes), Reply::Code(0, _)) => Reply::Code(20, -1),
                _ => log.append(&batch, self.max_batch_bytes),
            };
            response.push((flight, reply));
        }
        if !connection.broken {
            connection.responses.push_back(response);
        }
    }

    fn respond(&mut self, at: usize) {
        let node = self.connections[at].node;
        let Some(response) = self.connections[at].responses.pop_front() else {
            return;
        };
        for (flight, reply) in response {
            self.accumulator.handle_response(flight, reply, self.now);
        }
        self.accumulator.request_completed(node);
    }

    fn disconnect(&mut self, at: usize) {
        let connection = &mut self.connections[at];
        if std::mem::replace(&mut connection.broken, true) {
            return;
        }
        let (node, responses) = (connection.node, std::mem::take(&mut connection.responses));
        let pending = connection
            .requests
            .iter()
            .map(|r| r.iter().map(|(f, _)| *f).collect::<Vec<_>>());
        let lost = responses
            .into_iter()
            .map(|a| a.into_iter().map(|(f, _)| f).collect())
            .chain(pending);
        for flights in lost.collect::<Vec<Vec<InFlightBatch>>>() {
            for flight in flights {
                self.accumulator.handle_response(flight, Reply::Lost, self.now);
            }
            self.accumulator.request_completed(node);
        }
        if self.rng.one_in(2) {
            self.connections[at].requests.clear();
        }
    }

    fn step(&mut self) {
        self.now += Duration::from_millis(self.rng.pick(4));
        self.accumulator.set_now(self.now);
        self.send();
        if self.connections.is_empty() {
            return;
        }
        let at = self.rng.pick(self.connections.len() as u64) as usize;
        match self.rng.pick(40) {
            0 if self.injects_faults => self.disconnect(at),
            1 if self.injects_faults => {
                let moved = self.rng.pick(PARTITIONS as u64) as usize;
                self.logs[moved].leader = self.rng.pick(NODES as u64) as i32;
            }
            // Metadata updates arrive late.
            2 | 3 => self.update_leaders(),
            n if n % 2 == 0 => self.deliver_request(at),
            _ => self.respond(at),
        }
        if self.accumulator.nothing_in_flight() {
            self.connections.retain(|c| !c.requests.is_empty());
        }
    }

    /// Runs without new faults until all records are acknowledged or have failed.
    fn settle(&mut self) {
        self.injects_faults = false;
        for _ in 0..200_000 {
            if self.accumulator.failure().is_some() || self.accumulator.is_empty() {
                return;
            }
            self.accumulator.flush();
            self.step();
        }
        panic!("records are stuck: {:?}", self.accumulator.wake_at(self.now));
    }

    fn written(&self) -> Vec<Vec<u64>> {
        self.logs.iter().map(|log| log.records.clone()).collect()
    }
}

#[test]
fn records_are_written_once_and_in_order_despite_faults() {
    let mut total = 0;
    for seed in 0..400 {
        let mut world = Simulation::new(seed);
        world.deliver(300, 5);
        assert_eq!(world.accumulator.failure(), None, "seed {seed}");
        assert_eq!(world.written(), world.pushed, "seed {seed}");
        total += world.pushed.iter().map(Vec::len).sum::<usize>();
        let mut highest = Vec::new();
        world
            .accumulator
            .take_acknowledged(&mut |_, partition, offset| highest.push((partition, offset)));
        let ends = (0..).zip(&world.pushed).filter(|(_, records)| !records.is_empty());
        let ends: Vec<_> = ends
            .map(|(partition, records)| (partition, records.len() as i64 - 1))
            .collect();
        assert_eq!(highest, ends, "seed {seed}");
    }
    assert!(total > 400 * 150, "{total}: brokers were away most of the time");
}

#[test]
fn batches_larger_than_the_topic_allows_are_split_and_single_records_are_reported() {
    for seed in 0..100 {
        let mut world = Simulation::new(seed);
        // The limit allows a batch header of 61 bytes and any single record.
        world.max_batch_bytes = 61 + 140;
        world.deliver(100, 6);
        assert_eq!(world.accumulator.failure(), None, "seed {seed}");
        assert_eq!(world.written(), world.pushed, "seed {seed}");

        world.max_batch_bytes = 61 + 5;
        world.push(1_000);
        world.settle();
        let Some(Failure {
            code: 10,
            record_bytes: Some(bytes),
            records: 1,
            ..
        }) = world.accumulator.failure()
        else {
            panic!("seed {seed}: {:?}", world.accumulator.failure());
        };
        assert!(*bytes > 61 + 8);
        assert!(!world.written().concat().contains(&1_000), "seed {seed}");
    }
}

#[test]
fn delivery_timeout_is_reported_as_one_failure() {
    let mut world = Simulation::new(1);
    world.push_all(10);
    world.now += limits().delivery_timeout - Duration::from_millis(1);
    world.accumulator.expire(world.now);
    assert_eq!(world.accumulator.failure(), None);
    world.now += Duration::from_millis(1);
    world.accumulator.close_all();
    let request = world.next_request().unwrap();
    for (flight, _) in request.batches {
        world
            .accumulator
            .handle_response(flight, Reply::Code(19, -1), world.now);
    }
    world.accumulator.expire(world.now);
    let failure = world.accumulator.failure().unwrap().clone();
    assert_eq!(failure.last_error_code, Some(19), "the last error is kept");
    assert_eq!(failure.code, DELIVERY_TIMED_OUT);
    assert_eq!(failure.records, world.pushed[failure.partition as usize].len() as u64);
    assert!(world.next_request().is_none());
}

#[test]
fn full_buffer_rejects_records_and_skips_the_linger() {
    let mut world = Simulation::new(3);
    world.push_all(10_000);
    let taken: usize = world.pushed.iter().map(Vec::len).sum();
    assert!((40..120).contains(&taken), "{taken}");
    // No batch has waited for `linger` yet.
    let mut sent = 0;
    while let Some(request) = world.next_request() {
        sent += request.batches.len();
    }
    assert!(sent > 0);
}

#[test]
fn flushed_records_share_a_batch_until_a_request_is_possible() {
    let mut world = Simulation::new(5);
    for number in 0..5 {
        world.push(number);
        world.accumulator.flush();
        assert!(
            world
                .accumulator
                .next_request(world.now, false, &mut |_| false)
                .is_none()
        );
    }
    let request = world.next_request().unwrap();
    let count = |(_, mut batch): (_, Bytes)| RecordBatchDecoder::decode(&mut batch).unwrap().records.len();
    assert_eq!(request.batches.into_iter().map(count).sum::<usize>(), 5);
}

#[test]
fn one_batch_is_in_flight_until_the_first_acknowledgement() {
    let mut world = Simulation::new(5);
    world.push_all(40);
    world.accumulator.close_all();
    let first = world.next_request().unwrap();
    assert_eq!(first.batches.len(), PARTITIONS as usize);
    assert!(world.next_request().is_none());
    for (flight, _) in &first.batches {
        world.accumulator.handle_response(*flight, Reply::Code(0, 0), world.now);
    }
    world.accumulator.request_completed(first.node);
    let mut more = 0;
    while world.next_request().is_some() {
        more += 1;
    }
    assert!(more > 1, "{more}");
}

#[test]
fn new_epoch_restarts_sequence_numbers() {
    let mut world = Simulation::new(5);
    let mut sequences = Vec::new();
    for (epoch, number) in [(1, 0), (1, 1), (2, 2)] {
        world.accumulator.set_identity(ProducerIdentity { id: 7, epoch });
        let pushed = world.pushed.iter().map(Vec::len).sum::<usize>();
        while world.pushed[0].len() <= number as usize {
            world.push(number);
        }
        assert!(world.pushed.iter().map(Vec::len).sum::<usize>() > pushed);
        world.accumulator.close_all();
        while let Some(request) = world.next_request() {
            for (flight, _) in &request.batches {
                if flight.partition == 0 {
                    sequences.push(flight.sequence);
                }
                world.accumulator.handle_response(*flight, Reply::Code(0, 0), world.now);
            }
            world.accumulator.request_completed(request.node);
        }
        assert!(world.accumulator.is_empty());
    }
    assert_eq!(sequences, [0, 1, 0]);
}
