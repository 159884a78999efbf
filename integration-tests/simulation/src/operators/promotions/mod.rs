//! Two versions that differ in their delays, event times, partition counts, sources and corrections, on topics that expire.
//! `expected.rs` checks their results.
mod expected;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

use millstream::prelude::*;
use millstream::testing::{Run, Simulator};
use millstream::versions::{Correction, InDoubt};

use super::{Case, Setup, Suite};
use crate::scenarios::{SeedRng, pick};
use crate::versions::{APPLICATION, FOLLOWER, INPUT_MS, ORIGIN, called, simulator};

pub(super) const SUITE: Suite = Suite {
    name: "promotions",
    case,
    mutants: &[],
};

const PAYMENTS: i64 = 60;
/// The event time between two payments, and the size or gap of the windows.
const STEP_MS: i64 = 100;
const WINDOW_MS: i64 = 400;
/// The cards below this are ordinary. The others reach no window, timer or TTL, and match no refund.
const CARDS: i64 = 5;
/// The cards of the first two payments, which a correction can change and drop.
const REPLACED_CARD: i64 = 5;
const ERASED_CARD: i64 = 6;
/// The card of the payments that arrive out of order.
const LATE_CARD: i64 = 7;
/// The key of the last record, which makes all results due.
const CLOSING_CARD: i64 = 9;
/// A correction adds this to the number of a payment.
const CORRECTION: i64 = 1_000;
/// Stands for the missing side of a join.
const NONE: i64 = 99;
/// Makes the value of an expiry negative, whatever the shift.
const EXPIRY_MS: i64 = 10_000;
const SOURCES: [&str; 2] = ["payments", "refunds"];
const OUTPUTS: [&str; 7] = ["priced", "called", "windows", "reminders", "paired", "recent", "totals"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Emit {
    OnClose,
    Suppressed,
    Updates,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Join {
    Inner,
    Left,
    Outer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Corrects {
    Nothing,
    ByKey,
    ById,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Program {
    window_grace_ms: u64,
    emit: Emit,
    price_grace_ms: u64,
    join: Join,
    /// How much earlier and how much later a refund may be, and the grace period.
    join_ms: [u64; 3],
    ttl_ms: i64,
    timer_ms: u64,
    /// Of a repartition topic after the source.
    partitions: Option<i32>,
    has_labels: bool,
    factor: i64,
    /// If the event time comes from the value, its distance from the Kafka timestamp.
    shift_ms: Option<i64>,
    /// Whether that function gives the payments that arrive out of order the time of their arrival instead.
    repairs_times: bool,
    corrects: Corrects,
}

/// The card and the time after `ORIGIN` of each record. Its value is its index.
type Records = Vec<(i64, i64)>;

#[derive(Debug)]
struct Delays {
    programs: [Program; 2],
    has_sessions: bool,
    payments: Records,
    refunds: Records,
    force: Option<InDoubt>,
    expiring: Vec<String>,
    /// The payments that a `for_each` has got.
    notified: Arc<Mutex<BTreeSet<i64>>>,
}

fn case(setup: &mut Setup) -> Result<Case, String> {
    let delays = Rc::new(Delays::draw(&mut setup.draw));
    let (simulator, checked) = (delays.simulator(setup)?, delays.clone());
    let check = move |run: &Run| {
        let switches = Vec::from_iter(run.switches().iter().map(|s| (s.clock, s.force, s.in_doubt_from)));
        (checked.check(run)).map_err(|text| format!("{checked:?}: {text}, after {switches:?}"))
    };
    Ok(Case {
        outcomes: Box::new(move |run| delays.outcomes(run)),
        ..Case::new(simulator, check)
    })
}

impl Program {
    fn draw(draw: &mut SeedRng, join: Join) -> Self {
        let after_ms = pick(draw, &[200, 600, 1_500]);
        let is_symmetric = join == Join::Outer && draw.next_below(8) > 0;
        let before_ms = if is_symmetric {
            after_ms
        } else {
            pick(draw, &[0, 200, 600])
        };
        Self {
            window_grace_ms: pick(draw, &[0, 100, 750, 2_000]),
            emit: pick(draw, &[Emit::OnClose, Emit::OnClose, Emit::Suppressed, Emit::Updates]),
            price_grace_ms: pick(draw, &[100, 700, 1_500]),
            join,
            join_ms: [before_ms, after_ms, pick(draw, &[0, 0, 500])],
            ttl_ms: pick(draw, &[300, 700, 1_500]),
            timer_ms: pick(draw, &[250, 900, 900]),
            partitions: pick(draw, &[None, Some(1), Some(3)]),
            has_labels: draw.next_below(3) == 0,
            factor: pick(draw, &[1, 7]),
            shift_ms: pick(draw, &[None, Some(0)]),
            repairs_times: false,
            corrects: Corrects::Nothing,
        }
    }

    fn source(self, topic: &str, records: &Records) -> Consumed<i64, i64> {
        let (source, records) = (Consumed::<i64, i64>::topic(topic), records.clone());
        match self.shift_ms {
            None => source,
            // The simulator expects the clock to end at the highest Kafka timestamp.
            Some(shift_ms) => {
                source
                    .sort_within(seconds(0))
                    .event_time(move |n| match records[(n % CORRECTION) as usize] {
                        (CLOSING_CARD, time) => ORIGIN + time,
                        (LATE_CARD, _) if self.repairs_times => ORIGIN + n * STEP_MS + shift_ms,
                        (_, time) => ORIGIN + time + shift_ms,
                    })
            }
        }
    }

    fn corrected(self, source: Consumed<i64, i64>) -> Consumed<i64, i64> {
        let correction = |card: i64| match card {
            REPLACED_CARD => Correction::Replace(CORRECTION),
            ERASED_CARD => Correction::Drop,
            _ => Correction::Keep,
        };
        let card_of = |id: Option<&[u8]>| Some(i64::from(*id?.first()? - b'0'));
        match self.corrects {
            Corrects::Nothing => source,
            Corrects::ByKey => source.correct(move |card, _, _| correction(*card)),
            Corrects::ById => source.correct_by_id(move |_, _, id| correction(card_of(id).unwrap_or(0))),
        }
    }

    fn pair(self, payments: &KStream<i64, i64>, refunds: &KStream<i64, i64>) -> KStream<i64, i64> {
        let [before, after, grace] = self.join_ms.map(millis);
        let windows = JoinWindows::of(after).before(before).grace(grace);
        let pair =
            |payment: Option<&i64>, refund: Option<&i64>| payment.unwrap_or(&NONE) * 100 + refund.unwrap_or(&NONE);
        match self.join {
            Join::Inner => payments.join_stream(refunds, move |a, b| pair(Some(a), Some(b)), windows),
            Join::Left => payments.left_join_stream(refunds, move |a, b| pair(Some(a), b), windows),
            Join::Outer => payments.outer_join_stream(refunds, pair, windows),
        }
    }

    /// The value of a result is `(start * 100 + count) * 2`, plus one for an update.
    fn windows(self, payments: &KStream<i64, i64>, has_sessions: bool) -> KStream<i64, i64> {
        let (cards, length) = (payments.group_by_key(), millis(WINDOW_MS as u64));
        let (grace, store) = (
            millis(self.window_grace_ms),
            Materialized::named("counts").caching(false),
        );
        let emit = match self.emit {
            Emit::OnClose => EmitStrategy::OnWindowClose,
            Emit::Suppressed | Emit::Updates => EmitStrategy::OnWindowUpdate,
        };
        let mut counts = match has_sessions {
            true => cards
                .windowed_by(SessionWindows::of(length).grace(grace))
                .emit(emit)
                .count_with(store),
            false => cards
                .windowed_by(TimeWindows::of(length).grace(grace))
                .emit(emit)
                .count_with(store),
        };
        if self.emit == Emit::Suppressed {
            counts = counts.suppress(Suppressed::until_window_closes(BufferConfig::unbounded()));
        }
        let (origin, is_update) = (ORIGIN + self.shift_ms.unwrap_or(0), self.emit == Emit::Updates);
        counts
            .to_stream()
            .filter(|_, count| count.is_some())
            .map(move |w, count| {
                let result = (w.window.start - origin) * 100 + count.unwrap_or(0);
                (w.key, result * 2 + i64::from(is_update))
            })
    }
}

impl Delays {
    fn draw(draw: &mut SeedRng) -> Self {
        let join = pick(draw, &[Join::Inner, Join::Left, Join::Left, Join::Outer]);
        let first = Program::draw(draw, join);
        let same = first.shift_ms;
        let second = Program {
            shift_ms: pick(draw, &[same, same, same, same, same, Some(-4_000), Some(4_000)]),
            repairs_times: same.is_some() && draw.next_below(4) == 0,
            corrects: pick(
                draw,
                &[Corrects::Nothing, Corrects::Nothing, Corrects::ByKey, Corrects::ById],
            ),
            ..Program::draw(draw, join)
        };
        let mut payment = |n: i64| match n {
            0 | 1 => (REPLACED_CARD + n, 0),
            PAYMENTS => (CLOSING_CARD, 60_000),
            _ if draw.next_below(7) == 0 => (LATE_CARD, n * STEP_MS - pick(draw, &[300, 1_200, 2_500])),
            _ => (draw.next_below(CARDS as u64) as i64, n * STEP_MS),
        };
        let payments = (0..=PAYMENTS).map(&mut payment).collect();
        let journals = SOURCES.map(|source| format!("{APPLICATION}-millstream-journal-{source}"));
        let mut expiring = Vec::new();
        for topics in [&SOURCES.map(String::from)[..], &OUTPUTS.map(String::from)] {
            expiring.extend_from_slice(if draw.next_below(2) == 0 { topics } else { &[] });
        }
        expiring.extend_from_slice(if draw.next_below(4) == 0 { &journals } else { &[] });
        Self {
            programs: [first, if draw.next_below(5) == 0 { first } else { second }],
            has_sessions: draw.next_below(3) == 0,
            payments,
            refunds: Vec::from_iter(
                (1..PAYMENTS / 3).map(|n| (draw.next_below(CARDS as u64) as i64, n * 3 * STEP_MS + 50)),
            ),
            force: pick(
                draw,
                &[None, None, None, None, Some(InDoubt::Repeat), Some(InDoubt::Omit)],
            ),
            expiring,
            notified: Arc::default(),
        }
    }

    fn topology(&self, program: Program) -> Result<Topology, String> {
        let builder = StreamsBuilder::exact();
        let amounts = builder.stream(program.corrected(program.source("payments", &self.payments)));
        let mut payments = amounts.map_values(|n| n % CORRECTION);
        let prices = builder.table_with::<i64, i64>("prices", Materialized::named("prices").versioned(hours(1)));
        let joined = Joined::named("priced").grace(millis(program.price_grace_ms));
        payments.left_join_with(&prices, |_, n, _| *n, joined).to("priced");
        let refunds = builder.stream(program.source("refunds", &self.refunds));
        program.pair(&payments, &refunds).to("paired");
        let totals = amounts.map_values(move |n| (n + 1) * program.factor).group_by_key();
        let totals = totals.reduce_with(|sum, n| sum + n, Materialized::named("totals").caching(false));
        totals.to_stream().map_values(|sum| sum.unwrap_or(0)).to("totals");
        if let Some(partitions) = program.partitions {
            payments = payments.repartition_with(Repartitioned::default().partitions(partitions));
        }
        called(&payments).to("called");
        let notified = self.notified.clone();
        payments.for_each(move |_, n| _ = notified.lock().unwrap_or_else(PoisonError::into_inner).insert(*n));
        let payments = payments.filter(|card, _| *card < CARDS);
        program.windows(&payments, self.has_sessions).to("windows");
        let reminders = payments.process_keyed("open", move |_: &mut i64, event, out| match event {
            KeyedEvent::Record(n) => out.timer_in(&n.to_string(), millis(program.timer_ms)),
            KeyedEvent::Timer(name) => out.emit(name.parse::<i64>().unwrap_or(-1)),
        });
        reminders.to("reminders");
        let store = Materialized::named("recent")
            .ttl(millis(program.ttl_ms as u64))
            .caching(false);
        let recent = payments.group_by_key().reduce_with(|_, n| *n, store).to_stream();
        let expiry = -(EXPIRY_MS + program.ttl_ms + program.shift_ms.unwrap_or(0));
        recent.map_values(move |n| n.unwrap_or(expiry)).to("recent");
        if program.has_labels {
            builder.stream::<i64, i64>("labels").to("labelled");
        }
        builder.build().map_err(|error| error.to_string())
    }

    fn simulator(&self, setup: &mut Setup) -> Result<Simulator, String> {
        let mut simulator = simulator(
            setup.commits_when_idle,
            &mut setup.draw,
            self.topology(self.programs[0])?,
        );
        for topic in SOURCES
            .into_iter()
            .chain(OUTPUTS)
            .chain(["prices", "labels", "labelled"])
        {
            simulator = simulator.topic(topic, 2);
        }
        for (topic, records) in SOURCES.into_iter().zip([&self.payments, &self.refunds]) {
            for (n, &(card, time)) in (0..).zip(records) {
                let arrival = if topic == "payments" { n * STEP_MS } else { time };
                let written = millis(INPUT_MS * arrival as u64 / ((PAYMENTS + 1) * STEP_MS) as u64);
                simulator = (simulator.timed_records(topic, I64Serde, I64Serde, [(card, n, ORIGIN + time)]))
                    .header("millstream.request-id", format!("{card}-{n}"))
                    .written_at(written);
            }
        }
        let follower = (FOLLOWER, self.topology(self.programs[1])?);
        let simulator = simulator.expiring(self.expiring.clone());
        Ok(simulator.with_follower(follower, self.force, vec!["totals".to_owned()]))
    }

    fn journals_expire(&self) -> bool {
        self.expiring.iter().any(|topic| topic.starts_with(APPLICATION))
    }

    /// Names each difference between the versions, with the worst verdict for the output that it affects.
    fn outcomes(&self, run: &Run) -> Vec<String> {
        let [a, b] = self.programs;
        let expires = |topic: &str| self.expiring.iter().any(|name| name == topic);
        let join = format!("window of the {:?} join", a.join).to_lowercase();
        let differences = [
            (a == b, "nothing", "totals"),
            (
                a.window_grace_ms != b.window_grace_ms,
                "grace period of windows",
                "windows",
            ),
            (
                (a.emit == Emit::Updates) != (b.emit == Emit::Updates),
                "emit strategy",
                "windows",
            ),
            (
                a.price_grace_ms != b.price_grace_ms,
                "grace period of a table join",
                "priced",
            ),
            (a.join_ms != b.join_ms, &join, "paired"),
            (a.ttl_ms != b.ttl_ms, "TTL", "recent"),
            (a.timer_ms != b.timer_ms, "timers", "reminders"),
            (
                a.shift_ms.is_none() && b.shift_ms.is_some(),
                "Kafka timestamp or function",
                "windows",
            ),
            (
                a.shift_ms.is_some() && a.shift_ms != b.shift_ms,
                "function of event time",
                "windows",
            ),
            (
                a.shift_ms != b.shift_ms,
                "event time, for an output without a clock",
                "called",
            ),
            (b.repairs_times, "event times of a few records", "priced"),
            (a.partitions != b.partitions, "partitions", "called"),
            (a.has_labels != b.has_labels, "sources", "called"),
            (b.corrects == Corrects::ByKey, "correct", "totals"),
            (b.corrects == Corrects::ById, "correct_by_id", "totals"),
        ];
        let differences =
            differences.map(|(is_drawn, what, output)| (is_drawn, format!("versions differ in {what}"), output));
        let expiries = [
            (expires("payments"), "sources expire".to_owned(), "totals"),
            (expires("totals"), "outputs expire".to_owned(), "totals"),
            (self.journals_expire(), "journals expire".to_owned(), "windows"),
        ];
        let drawn = differences
            .into_iter()
            .chain(expiries)
            .filter(|(is_drawn, ..)| *is_drawn);
        Vec::from_iter(drawn.map(|(_, what, output)| format!("{what}: {}", expected::verdict(run, output))))
    }
}
