//! A complete fraud topology: rolling features, async scoring, a sequence rule and a timeout. All its state expires.
use millstream::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Payment {
    card: String,
    cents: i64,
    declined: bool,
    at_ms: i64,
}
/// The number and total amount of a card's payments in the last minute, hour and day.
#[derive(Serialize, Deserialize)]
pub struct Velocity(pub [i64; 3], pub [i64; 3]);
millstream::json_serde!(Payment, Velocity);

/// Reads `payments` and `confirmations`, both keyed by payment ID, and writes `alerts`. `score` returns a risk of 0 to 1.
pub fn topology<F>(score: impl Fn(Velocity) -> F + Send + Sync + 'static) -> Result<Topology, BuildError>
where
    F: Future<Output = Result<f64, BoxError>> + Send + 'static,
{
    let builder = StreamsBuilder::exact();
    builder.event_time(EventTime::default().close_when_idle(minutes(1)));
    let payments = Consumed::topic("payments").event_time(|p: &Payment| p.at_ms);
    let payments = builder.stream::<String, _>(payments.sort_within(seconds(0)));
    let confirmations = builder.stream::<String, String>("confirmations");
    let by_card = payments
        .select_key(|_, p| p.card.clone())
        .repartition_with(Repartitioned::named("by-card"));

    let mut features = Rolling::<Payment>::named("velocity");
    let counts = features.count("count", [minutes(1), hours(1), days(1)]);
    let sums = features.sum("cents", [minutes(1), hours(1), days(1)], |p| p.cents);
    let velocity = move |_: &Payment, all: &Features| Velocity(counts.map(|f| all[f]), sums.map(|f| all[f]));
    let scoring = Async::named("score").concurrency(256).timeout(seconds(1)).retries(3);
    let risky = by_card
        .group_by_key()
        .rolling(features, velocity)
        .map_values_async(move |call| score(call.value), scoring)
        .filter_map_values(|risk| (*risk > 0.9).then(|| format!("risk {risk}")))
        .repartition_with(Repartitioned::named("risky"));

    let declines = Keyed::named("declines").ttl(minutes(5));
    let guessed = by_card
        .process_keyed(declines, |count: &mut u32, event, out| match event {
            KeyedEvent::Record(payment) if payment.declined => *count += 1,
            _ if *count >= 3 => out.emit(format!("success after {} declines", std::mem::take(count))),
            _ => *count = 0,
        })
        .repartition_with(Repartitioned::named("guessed"));

    // A confirmation can precede its payment, so the state records that it has arrived. The timer is named by card.
    let confirmed = Keyed::named("confirmed").ttl(hours(1));
    let unconfirmed = payments
        .filter_map_values(|p| (!p.declined).then(|| Some(p.card.clone())))
        .merge(&confirmations.map_values(|_| None))
        .process_keyed(confirmed, |confirmed: &mut bool, event, out| match event {
            KeyedEvent::Record(Some(card)) => out.timer_in(card, minutes(15)),
            KeyedEvent::Record(None) => *confirmed = true,
            KeyedEvent::Timer(_) if *confirmed => {}
            KeyedEvent::Timer(card) => out.emit(card.to_owned()),
        })
        .map(|id, card| (card.clone(), format!("payment {id} is not confirmed")))
        .repartition_with(Repartitioned::named("unconfirmed"));

    // The three repartitions let the alerts of a card wait for each other, so they are written in time order.
    risky.merge(&guessed).merge(&unconfirmed).to("alerts");
    builder.build()
}
