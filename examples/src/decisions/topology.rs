//! The topology. It enriches each payment with the history of its device and its card, and then scores the payment.
use millstream::prelude::*;
use millstream_schemas::DebeziumTable;

use super::model::{Case, Chargeback, Countries, Customer, Device, Evidence, Payment, Sign};
use super::scoring::{Scorer, decide};
use super::{CHARGEBACKS, CUSTOMERS, DECIDED, DECISIONS, PAYMENTS};

/// The number of days in which a payment can be disputed. State about the payment and its device is kept that long.
const DISPUTE_DAYS: u64 = 120;

/// Decides each payment, with scoring in this process. The table [`DECIDED`] has the decisions by payment ID.
///
/// # Errors
/// Fails only if the topology is edited incorrectly.
pub fn topology() -> Result<Topology, BuildError> {
    topology_with(Scorer::in_process())
}

/// Like [`topology`], but decides with `scorer`.
///
/// # Errors
/// Fails only if the topology is edited incorrectly.
pub fn topology_with(scorer: Scorer) -> Result<Topology, BuildError> {
    define(scorer).build()
}

pub(super) fn define(scorer: Scorer) -> StreamsBuilder {
    let builder = StreamsBuilder::exact();
    let customers = DebeziumTable::<String, Customer>::new(CUSTOMERS, StringSerde)
        .consumed(|source| source.sort_within(seconds(0)))
        .build(&builder);
    let evidence = with_device_history(&builder.stream(PAYMENTS), &builder.stream(CHARGEBACKS));

    // The customer is waiting. If the scoring service fails or times out, apply the same rules in this process.
    let scoring = Async::named("score")
        .timeout(seconds(2))
        .retries(2)
        .or_else(|_, case: &Case, _| decide(case));
    let decisions = with_card_history(&evidence)
        .left_join(&customers, |evidence, customer| Case {
            evidence: evidence.clone(),
            customer: customer.cloned(),
        })
        .select_key(|_, case| case.evidence.payment.id.to_string())
        .map_values_async(move |call| scorer.clone().score(call), scoring);
    decisions.to(DECISIONS);
    let _ = decisions.to_table_with(Materialized::named(DECIDED).ttl(days(DISPUTE_DAYS)));
    builder
}

fn with_device_history(
    payments: &KStream<String, Payment>,
    chargebacks: &KStream<String, Chargeback>,
) -> KStream<String, Evidence> {
    // A chargeback only has a payment ID. Look up its device in a table of payments, not in the decisions: during a
    // replay, the chargeback can be read before the payment has been decided.
    let devices = payments
        .map(|_, payment| (payment.id.to_string(), payment.device.clone()))
        .to_table_with(Materialized::named("payment-devices").ttl(days(DISPUTE_DAYS)));
    let frauds = chargebacks
        .join(&devices, |_, device| device.clone())
        .map(|_, device| (device.clone(), Sign::Fraud));
    let history = Keyed::named("device-history").ttl(days(DISPUTE_DAYS));
    payments
        .map(|card, payment| (payment.device.clone(), Sign::Payment(card.clone(), payment.clone())))
        .merge(&frauds)
        .process_keyed(history, |device: &mut Device, event, out| {
            if let KeyedEvent::Record(sign) = event
                && let Some(evidence) = device.observe(sign, out.timestamp())
            {
                out.emit(evidence);
            }
        })
}

fn with_card_history(evidence: &KStream<String, Evidence>) -> KStream<String, Evidence> {
    let mut features = Rolling::<Evidence>::named("card-history").grace(days(1));
    let [payments] = features.count("payments", [minutes(1)]);
    let [countries] = features.fold(
        "countries",
        [hours(1)],
        |evidence| Countries([evidence.payment.country.clone()].into()),
        |some, more| Countries(&some.0 | &more.0),
    );
    let cards = evidence.group_by(|_, evidence| evidence.card.clone());
    // `rolling` does not emit a payment that arrives after the grace period. Decide it without the card's history.
    let late = cards.late("late-payments");
    let on_time = cards.rolling(features, move |evidence, recent| {
        let mut countries = recent[countries].iter().flat_map(|countries| &countries.0);
        Evidence {
            in_a_minute: usize::try_from(recent[payments]).unwrap_or(usize::MAX),
            elsewhere: countries.find(|country| **country != evidence.payment.country).cloned(),
            ..evidence.clone()
        }
    });
    on_time.merge(&late)
}
