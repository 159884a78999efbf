//! Two versions that differ in their delays, event times, partition counts and sources. The check knows nothing of the clocks of the switches:
//! unless a plan has a finding for an output, each window and each payment has exactly one result there, from either version.
use std::collections::BTreeMap;

use millstream::prelude::*;
use millstream::testing::{Run, Simulator};
use millstream::versions::InDoubt;

use super::super::super::scenarios::{SeedRng, pick};
use super::super::compare::decode_number;
use super::{INPUT_MS, ORIGIN};

const PAYMENTS: i64 = 60;
/// The event time between two payments, and the size or gap of the windows.
const STEP_MS: i64 = 100;
const WINDOW_MS: i64 = 400;
/// The key of the last record, which makes all results due.
const CLOSING_CARD: i64 = 9;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Program {
    window_grace_ms: u64,
    suppresses: bool,
    join_grace_ms: u64,
    timer_ms: u64,
    /// Of a repartition topic after the source.
    partitions: Option<i32>,
    has_second_source: bool,
    factor: i64,
    /// If the event time comes from the value, its distance from the Kafka timestamp.
    shift_ms: Option<i64>,
}

#[derive(Debug)]
pub(super) struct Delays {
    programs: [Program; 2],
    has_sessions: bool,
    /// The card of each payment.
    cards: Vec<i64>,
    force: Option<InDoubt>,
}

fn time_of(payment: i64) -> i64 {
    ORIGIN + if payment == PAYMENTS { 60_000 } else { payment * STEP_MS }
}

impl Program {
    fn draw(draw: &mut SeedRng) -> Self {
        Self {
            window_grace_ms: pick(draw, &[0, 100, 750, 2_000]),
            suppresses: draw.next_below(3) == 0,
            join_grace_ms: pick(draw, &[100, 1_500, 1_500]),
            timer_ms: pick(draw, &[250, 900, 900]),
            partitions: pick(draw, &[None, Some(1), Some(3)]),
            has_second_source: draw.next_below(3) == 0,
            factor: pick(draw, &[1, 1_000]),
            shift_ms: None,
        }
    }
}

impl Delays {
    pub(super) fn draw(draw: &mut SeedRng) -> Self {
        let first = Program::draw(draw);
        Self {
            programs: [
                first,
                if draw.next_below(5) == 0 {
                    first
                } else {
                    Program {
                        shift_ms: pick(draw, &[None, None, None, None, Some(-4_000), Some(4_000)]),
                        ..Program::draw(draw)
                    }
                },
            ],
            has_sessions: draw.next_below(3) == 0,
            cards: (0..PAYMENTS).map(|_| draw.next_below(5) as i64).collect(),
            force: pick(
                draw,
                &[None, None, None, None, Some(InDoubt::Repeat), Some(InDoubt::Omit)],
            ),
        }
    }

    fn topology(&self, program: Program) -> Result<Topology, String> {
        let builder = StreamsBuilder::exact();
        let mut source = Consumed::<i64, i64>::topic("payments");
        if let Some(shift_ms) = program.shift_ms {
            // The simulator expects the clock to end at the highest Kafka timestamp.
            source = source.event_time(move |n| time_of(*n) + if *n == PAYMENTS { 0 } else { shift_ms });
        }
        let mut payments = builder.stream(source);
        let prices = builder.table_with::<i64, i64>("prices", Materialized::named("prices").versioned(hours(1)));
        let joined = Joined::named("priced").grace(millis(program.join_grace_ms));
        payments.left_join_with(&prices, |_, n, _| *n, joined).to("priced");
        if let Some(partitions) = program.partitions {
            payments = payments.repartition_with(Repartitioned::default().partitions(partitions));
        }
        super::called(&payments).to("called");
        let (cards, length) = (payments.group_by_key(), millis(WINDOW_MS as u64));
        let (grace, store) = (
            millis(program.window_grace_ms),
            Materialized::named("counts").caching(false),
        );
        let emit = match program.suppresses {
            true => EmitStrategy::OnWindowUpdate,
            false => EmitStrategy::OnWindowClose,
        };
        let mut counts = match self.has_sessions {
            true => cards
                .windowed_by(SessionWindows::of(length).grace(grace))
                .emit(emit)
                .count_with(store),
            false => cards
                .windowed_by(TimeWindows::of(length).grace(grace))
                .emit(emit)
                .count_with(store),
        };
        if program.suppresses {
            counts = counts.suppress(Suppressed::until_window_closes(BufferConfig::unbounded()));
        }
        let results = counts.to_stream().filter(|_, count| count.is_some());
        let results = results.map(|w, count| (w.key, (w.window.start - ORIGIN) * 100 + count.unwrap_or(0)));
        results.to("windows");
        let reminders = payments.process_keyed("open", move |_: &mut i64, event, out| match event {
            KeyedEvent::Record(n) => out.timer_in(&n.to_string(), millis(program.timer_ms)),
            KeyedEvent::Timer(name) => out.emit(name.parse::<i64>().unwrap_or(-1)),
        });
        reminders.to("reminders");
        let totals = cards
            .count_with(Materialized::named("totals").caching(false))
            .to_stream();
        totals
            .map_values(move |count| count.unwrap_or(0) * program.factor)
            .to("totals");
        if program.has_second_source {
            builder.stream::<i64, i64>("labels").to("labelled");
        }
        builder.build().map_err(|error| error.to_string())
    }

    pub(super) fn simulator(&self, seed: u64, draw: &mut SeedRng) -> Result<Simulator, String> {
        let mut simulator = super::simulator(seed, draw, self.topology(self.programs[0])?);
        for topic in [
            "payments",
            "prices",
            "labels",
            "priced",
            "windows",
            "reminders",
            "totals",
            "labelled",
            "called",
        ] {
            simulator = simulator.topic(topic, 2);
        }
        let payments = (0..).zip(&self.cards).map(|(n, card)| (*card, n, time_of(n)));
        for payment @ (_, n, _) in payments.chain([(CLOSING_CARD, PAYMENTS, time_of(PAYMENTS))]) {
            let written = millis(INPUT_MS * n as u64 / (PAYMENTS as u64 + 1));
            simulator = (simulator.timed_records("payments", I64Serde, I64Serde, [payment])).written_at(written);
        }
        let follower = (super::FOLLOWER, self.topology(self.programs[1])?);
        Ok(simulator.with_follower(follower, self.force, vec!["totals".to_owned()]))
    }

    /// Returns `(card, start * 100 + count)` for each window.
    fn windows(&self) -> Vec<(i64, i64)> {
        let (mut counts, mut sessions) = (BTreeMap::<(i64, i64), i64>::new(), BTreeMap::new());
        for (time, card) in (0..).step_by(STEP_MS as usize).zip(&self.cards) {
            let (start, last) = sessions.entry(*card).or_insert((time, time));
            *start = match self.has_sessions {
                true if time - *last <= WINDOW_MS => *start,
                true => time,
                false => time - (ORIGIN + time) % WINDOW_MS,
            };
            *last = time;
            *counts.entry((*card, *start)).or_default() += 1;
        }
        Vec::from_iter(
            counts
                .into_iter()
                .map(|((card, start), count)| (card, start * 100 + count)),
        )
    }

    pub(super) fn check(&self, run: &Run) -> Result<u64, String> {
        let written = |topic: &str| {
            let pairs = (run.records(topic).iter())
                .map(|r| (decode_number(r.key.as_deref()), decode_number(r.value.as_deref())));
            Vec::from_iter(pairs.filter(|(card, _)| *card != CLOSING_CARD))
        };
        let findings = || (run.switches().iter().flat_map(|switch| &switch.plan)).flat_map(|plan| &plan.findings);
        let is_unchanged = self.programs[0] == self.programs[1];
        // Timers differ after a forced promotion if the old version has left some of them due.
        let doubt = (run.switches().iter()).find_map(|switch| switch.in_doubt_from.and(switch.force));
        let is_forced = run.switches().iter().any(|switch| switch.force.is_some());
        let is_exact = |output: &str| match self.programs[1].shift_ms {
            None => ["windows", "called"].contains(&output),
            Some(_) => output == "called" && !is_forced,
        };
        if let Some(finding) = findings().find(|found| is_exact(&found.output) || (is_unchanged && doubt.is_none())) {
            return Err(format!("the plan has a needless finding: {finding}"));
        }
        let (mut counts, mut compared) = (BTreeMap::<i64, i64>::new(), 0);
        let mut count = |card: &i64| *counts.entry(*card).and_modify(|count| *count += 1).or_insert(1);
        let updates = Vec::from_iter(
            self.cards
                .iter()
                .map(|card| (*card, count(card) * self.programs[0].factor)),
        );
        let payments = Vec::from_iter(self.cards.iter().copied().zip(0..));
        let mut outputs = vec![
            ("windows", self.windows()),
            ("priced", payments.clone()),
            ("called", payments.clone()),
            ("reminders", payments),
        ];
        outputs.extend((is_unchanged && doubt.is_none()).then_some(("totals", updates)));
        for (topic, mut expected) in outputs {
            if findings().any(|found| found.output == topic) {
                continue;
            }
            let mut found = written(topic);
            found.sort_unstable();
            expected.sort_unstable();
            match doubt {
                Some(InDoubt::Repeat) => found.dedup(),
                Some(_) => expected.retain(|result| found.contains(result)),
                None => {}
            }
            if found != expected {
                return Err(format!("{topic} has {found:?} instead of {expected:?}"));
            }
            compared += expected.len() as u64;
        }
        let factor = self.programs[run.switches().len() % 2].factor;
        let expected = BTreeMap::from_iter(counts.into_iter().map(|(card, count)| (card, count * factor)));
        match BTreeMap::from_iter(written("totals")) {
            found if found == expected => Ok(compared),
            found => Err(format!("totals ends with {found:?} instead of {expected:?}")),
        }
    }
}
