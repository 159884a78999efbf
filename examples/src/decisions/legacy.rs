//! The topology of earlier versions. The program still runs it if its topics exist, until the application is reset.
//!
//! Do not change this topology. Its generated store and topic names depend on the order of the operators.
use millstream::prelude::*;
use millstream_schemas::DebeziumTables;

use super::memory::{CARDS, Cards, DEVICES, Devices};
use super::model::{Card, Chargeback, Customer, Decision, Device, Payment, Sign};
use super::{CHARGEBACKS, CUSTOMERS, DECIDED, DECISIONS, PAYMENTS, rules};

pub(super) fn topology() -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::new();
    let customers = builder.debezium_table::<String, Customer>(CUSTOMERS, StringSerde);
    let decided = builder.table_with::<String, Decision>(DECISIONS, DECIDED);

    let payments = builder
        .stream::<String, Payment>(PAYMENTS)
        .map(|card, payment| (payment.device.clone(), Sign::Payment(card.clone(), payment.clone())));
    let frauds = builder
        .stream::<String, Chargeback>(CHARGEBACKS)
        .join(&decided, |_, decision| decision.device.clone())
        .map(|_, device| (device.clone(), Sign::Fraud));

    payments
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
        .map(|_, (payment, decision)| (payment.clone(), decision.clone()))
        .to(DECISIONS);
    builder.build()
}

#[cfg(test)]
mod tests {
    use super::super::{Event, Generator};
    use super::*;

    #[test]
    fn the_current_topology_gives_the_same_scores() -> Result<(), Box<dyn std::error::Error>> {
        let mut scores = Vec::new();
        for topology in [topology()?, super::super::topology()?] {
            let driver = TopologyTestDriver::new(&topology)?;
            for (at_ms, event) in Generator::new(1, 100, 1_000, 2_000_000_000_000)
                .events()
                .iter()
                .cloned()
            {
                match event {
                    Event::Payment(card, payment) => driver.pipe_at(PAYMENTS, card, payment, at_ms)?,
                    Event::Chargeback(id, chargeback) => {
                        driver.pipe_at(CHARGEBACKS, id.to_string(), chargeback, at_ms)?
                    }
                }
            }
            let decisions = driver.read::<String, Decision>(DECISIONS)?.into_iter();
            scores.push(decisions.map(|(id, decision)| (id, decision.score)).collect::<Vec<_>>());
        }
        assert!(scores[0].len() > 1_000);
        assert_eq!(scores[0], scores[1]);
        Ok(())
    }
}
