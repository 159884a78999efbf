//! Tests the rules of the horizon against a scripted instance.

use std::cell::{Cell, RefCell};

use super::*;
use crate::{
    cluster::{ErrorClass, TopicPartition},
    dsl::{
        internal::mutants::inject,
        prelude::{Consumed, StreamsBuilder},
    },
};

const NOW_MS: i64 = 1_700_000_000_000;

/// An instance that has seen one time.
#[derive(Default)]
struct Script {
    seen_ms: i64,
    seen_at: Option<Duration>,
    counted_ms: Cell<i64>,
    uses_broker_time: bool,
    has_new_leader: bool,
    is_unreachable: bool,
    is_finishing: bool,
    wants_lookup: Cell<bool>,
    lookups: u32,
    published: RefCell<Horizons>,
}

impl HorizonIo for Script {
    fn is_finishing(&self) -> bool {
        self.is_finishing
    }
    fn max_seen_ms(&self) -> i64 {
        self.counted_ms.get()
    }
    fn seen_at(&self, _: i64) -> Option<Duration> {
        self.seen_at
    }
    fn poll_time_after(&self, known_ms: i64) -> bool {
        self.max_seen_ms() > known_ms
    }
    fn release_future_times(&self, defers: bool, wall_ms: i64) {
        if !defers || self.seen_ms <= wall_ms {
            self.counted_ms.set(self.seen_ms);
        }
    }
    fn unordered_ms(&self, _: &str) -> Option<i64> {
        None
    }
    fn take_lookup_request(&self) -> bool {
        self.wants_lookup.take()
    }
    fn add_written_times(&self, _: &mut BTreeMap<String, i64>, _: i64) {}
    fn source_partitions(&self) -> Option<u32> {
        Some(2)
    }
    fn update_layout(&mut self, _: Duration) -> Result<bool> {
        Ok(false)
    }
    fn probe(&mut self, _: Now) {}
    fn uses_broker_time(&mut self, _: Duration) -> bool {
        self.uses_broker_time
    }
    fn snapshot_size(&mut self, _: &str, _: i64) -> Result<Option<i64>> {
        Ok(None)
    }
    fn look_up(&mut self, time: i64, _: bool) -> Result<Horizon> {
        self.lookups += 1;
        let ends = ["plain", "sorted"]
            .map(|topic| (TopicPartition::new(topic, 0), 7))
            .into();
        match self.is_unreachable {
            true => Err(ClusterError::new(ErrorClass::Retry, 0, "unreachable")),
            false => Ok(Horizon {
                time,
                ends,
                ..Horizon::default()
            }),
        }
    }
    fn has_new_leader(&mut self, _: Duration) -> bool {
        self.has_new_leader
    }
    fn report_failure(&mut self, _: &ClusterError, _: Duration) {}
    fn publish(&self, horizons: Horizons) {
        self.published.replace(horizons);
    }
}

struct Rig {
    machine: HorizonMachine,
    io: Script,
    elapsed: Duration,
}

impl Rig {
    /// One source has a bound of 5 s.
    fn new(io: Script) -> Self {
        Self::of(
            io,
            Consumed::topic("sorted").sort_within(Duration::from_secs(5)),
            Consumed::topic("plain"),
        )
    }

    fn of(io: Script, first: Consumed<String, i64>, second: Consumed<String, i64>) -> Self {
        let builder = StreamsBuilder::exact();
        builder.stream(first).merge(&builder.stream(second)).to("out");
        let machine = HorizonMachine::new(&builder.build().unwrap(), std::iter::empty());
        Self {
            machine,
            io,
            elapsed: Duration::ZERO,
        }
    }

    fn seeing(seen_ms: i64) -> Self {
        Self::new(Script {
            seen_ms,
            ..Script::default()
        })
    }

    /// Steps whenever the machine asks for it, up to this time. Returns whether the common horizon and that of the sorted
    /// source have reached the time that was seen.
    fn run_until(&mut self, ms: u64) -> [bool; 2] {
        while self.elapsed <= Duration::from_millis(ms) {
            let (elapsed, wall_ms) = (self.elapsed, NOW_MS + crate::clock::millis(self.elapsed));
            self.elapsed = self
                .machine
                .step(&mut self.io, Now { elapsed, wall_ms })
                .unwrap_or(elapsed);
        }
        let horizons = self.io.published.borrow();
        [Some(&horizons.common), horizons.by_topic.first()]
            .map(|own| own.is_some_and(|own| own.time == self.io.seen_ms))
    }
}

#[test]
fn a_time_takes_effect_after_max_delay_and_for_a_sorted_source_after_its_bound() {
    let mut rig = Rig::seeing(NOW_MS);
    let expected = [[false, false], [true, false], [true, false], [true, true]];
    assert_eq!([999, 1_000, 4_999, 5_000].map(|ms| rig.run_until(ms)), expected);
    assert_eq!(
        Vec::from_iter(rig.io.published.borrow().common.ends.keys().map(|p| &*p.topic)),
        ["plain"]
    );
}

#[test]
fn a_time_from_a_fast_clock_counts_only_once_it_is_due() {
    let run = |mutant| {
        inject(mutant);
        let mut rig = Rig::seeing(NOW_MS + 40_000);
        [40_999, 41_000].map(|ms| rig.run_until(ms)[0])
    };
    assert_eq!(run(None), [false, true]);
    assert_ne!(run(Some("FastClockTrusted")), run(None));
}

#[test]
fn finish_waits_neither_for_the_wall_clock_nor_for_a_bound() {
    let mut rig = Rig::seeing(NOW_MS + 40_000);
    rig.io.is_finishing = true;
    assert_eq!(rig.run_until(1_000), [true, true]);
}

#[test]
fn broker_timestamps_shorten_the_delay() {
    let mut rig = Rig::new(Script {
        seen_ms: NOW_MS,
        uses_broker_time: true,
        ..Script::default()
    });
    assert_eq!([19, 20].map(|ms| rig.run_until(ms)[0]), [false, true]);
    assert!(rig.io.published.borrow().short_delay.is_some());
}

#[test]
fn no_horizon_passes_a_partition_that_is_unreachable_or_has_a_new_leader() {
    for is_unreachable in [true, false] {
        let mut rig = Rig::seeing(NOW_MS);
        (rig.io.is_unreachable, rig.io.has_new_leader) = (is_unreachable, !is_unreachable);
        assert_eq!(rig.run_until(9_999), [false, false]);
        assert_eq!(rig.io.lookups, if is_unreachable { 20 } else { 100 });
        (rig.io.is_unreachable, rig.io.has_new_leader) = (false, false);
        assert_eq!(rig.run_until(10_000), [true, true]);
    }
}

#[test]
fn idle_input_is_looked_up_every_five_seconds_or_on_request() {
    let mut rig = Rig::seeing(NOW_MS);
    rig.run_until(5_000);
    let before = rig.io.lookups;
    rig.run_until(25_000);
    assert_eq!(rig.io.lookups - before, 4);
    rig.io.wants_lookup.set(true);
    rig.run_until(25_100);
    assert_eq!(rig.io.lookups - before, 5);
}

#[test]
fn each_source_has_the_horizon_of_its_own_max_delay() {
    for (short, long, expected) in [(Some(20), None, [20, 1_000]), (None, Some(60_000), [1_000, 60_000])] {
        let source = |topic, ms: Option<u64>| {
            let delays = ms.map(Duration::from_millis).into_iter();
            delays.fold(Consumed::topic(topic), Consumed::max_delay)
        };
        let io = Script {
            seen_ms: NOW_MS,
            ..Script::default()
        };
        let mut rig = Rig::of(io, source("sorted", long), source("plain", short));
        let reached = [0, 1].map(|n| [expected[n] - 1, expected[n] + 100].map(|ms| rig.run_until(ms)[n]));
        assert_eq!(reached, [[false, true]; 2]);
    }
}

#[test]
fn a_new_instance_waits_only_for_the_rest_of_a_bound() {
    let (mut old, mut new) = (Rig::seeing(NOW_MS), Rig::seeing(NOW_MS));
    old.run_until(2_999);
    let now = Now {
        elapsed: Duration::ZERO,
        wall_ms: NOW_MS,
    };
    new.machine.adopt(&old.machine.ages(old.elapsed).unwrap(), now);
    assert_eq!([1_999, 2_000].map(|ms| new.run_until(ms)[1]), [false, true]);
}

#[test]
fn delay_begins_when_a_thread_has_seen_the_time_and_ends_between_two_regular_steps() {
    let mut rig = Rig::seeing(-1);
    rig.run_until(99);
    (rig.io.seen_ms, rig.io.seen_at) = (NOW_MS, Some(Duration::from_millis(30)));
    assert_eq!([1_029, 1_030].map(|ms| rig.run_until(ms)[0]), [false, true]);
}
