//! The topology: a payment passes its device and its card, and is decided.
use millstream::prelude::*;
use millstream_schemas::DebeziumTables;

use super::memory::{CARDS, Cards, DEVICES, Devices};
use super::model::{Card, Chargeback, Customer, Decision, Device, Evidence, Payment, Sign};
use super::{CHARGEBACKS, CUSTOMERS, DECIDED, DECISIONS, PAYMENTS, rules};

/// Payments in, decisions out; the table [`DECIDED`] has them by payment.
///
/// # Errors
/// None, as long as it is not changed.
pub fn topology() -> Result<Topology, BuildError> {
    build(true)
}

/// Without `ordered`, this is the topology of earlier versions; see [`can_order`](crate::setup::can_order).
pub(super) fn build(ordered: bool) -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::new();
    if ordered {
        builder.event_time(EventTime::ordered());
    }
    builder.use_serde_of::<Sign>();
    builder.use_serde_of::<Evidence>();
    builder.use_serde_of::<Device>();
    builder.use_serde_of::<Card>();
    builder.use_serde_of::<Decision>();
    let customers = builder.debezium_table::<String, Customer>(CUSTOMERS, StringSerde);
    let decided = (!ordered).then(|| builder.table_with::<String, Decision>(DECISIONS, DECIDED));

    let payments = builder.stream::<String, Payment>(PAYMENTS);
    let signs = payments.map(|card, payment| (payment.device.clone(), Sign::Payment(card.clone(), payment.clone())));
    let chargebacks = builder.stream::<String, Chargeback>(CHARGEBACKS);
    let devices = match &decided {
        Some(decided) => chargebacks.join(decided, |_, decision| decision.device.clone()),
        // On a replay, a chargeback can be read before its payment is decided, so the device comes from the payment.
        None => {
            let devices = payments.map(|_, payment| (payment.id.to_string(), payment.device.clone()));
            chargebacks.join(&devices.to_table_with("payment-devices"), |_, device| device.clone())
        }
    };
    let frauds = devices.map(|_, device| (device.clone(), Sign::Fraud));

    let decisions = signs
        .merge(&frauds)
        .repartition_with(Repartitioned::named("by-device"))
        .process_values_with(
            Devices::default,
            Processing::new().with_store(Store::<String, Device>::key_value(DEVICES)),
        )
        .select_key(|_, evidence| evidence.card.clone())
        .repartition_with(Repartitioned::named("by-card"))
        .process_values_with(
            Cards::default,
            Processing::new().with_store(Store::<String, Card>::key_value(CARDS)),
        )
        .left_join(&customers, |evidence, customer| {
            (evidence.payment.id.to_string(), rules::decide(evidence, customer))
        })
        .map(|_, (payment, decision)| (payment.clone(), decision.clone()));
    decisions.to(DECISIONS);
    if ordered {
        let _ = decisions.to_table_with(DECIDED);
    }
    builder.build()
}
