//! Processors that store the payment history of each device and card. Only the topology in `legacy.rs` uses them.
use millstream::prelude::*;

use super::model::{Card, Device, Evidence, Sign};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// The store of [`Devices`].
pub const DEVICES: &str = "devices";
/// The store of [`Cards`].
pub const CARDS: &str = "cards";

/// Updates the history of a device. For a payment, forwards `Evidence` with the device's other cards and chargebacks.
#[derive(Default)]
pub struct Devices(Option<KeyValueStore<String, Device>>);

impl FixedKeyProcessor<String, Sign, Evidence> for Devices {
    fn init(&mut self, ctx: &FixedKeyContext<'_, '_, String, Evidence>) -> Result<(), BoxError> {
        self.0 = Some(ctx.store(DEVICES)?);
        Ok(())
    }

    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, String, Evidence>,
        record: FixedKeyRecord<'_, String, Sign>,
    ) -> Result<(), BoxError> {
        let store = self.0.as_ref().ok_or("`init` comes first")?;
        let mut device = store.get(record.key())?.unwrap_or_default();
        if let Some(evidence) = device.observe(record.value(), record.timestamp()) {
            ctx.forward(record.with_value(&evidence))?;
        }
        Ok(store.put(record.key(), &device)?)
    }
}

/// Updates the history of a card, and sets `elsewhere` and `in_a_minute` in the payment's `Evidence`.
#[derive(Default)]
pub struct Cards(Option<KeyValueStore<String, Card>>);

impl FixedKeyProcessor<String, Evidence, Evidence> for Cards {
    fn init(&mut self, ctx: &FixedKeyContext<'_, '_, String, Evidence>) -> Result<(), BoxError> {
        self.0 = Some(ctx.store(CARDS)?);
        Ok(())
    }

    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, String, Evidence>,
        record: FixedKeyRecord<'_, String, Evidence>,
    ) -> Result<(), BoxError> {
        let store = self.0.as_ref().ok_or("`init` comes first")?;
        let mut card = store.get(record.key())?.unwrap_or_default();
        let (now, mut evidence) = (record.timestamp(), record.value().clone());
        card.payments.retain(|(at_ms, _)| now - at_ms < HOUR_MS);
        let here = &evidence.payment.country;
        evidence.elsewhere = card
            .payments
            .iter()
            .map(|(_, country)| country)
            .find(|country| *country != here)
            .cloned();
        card.payments.push((now, here.clone()));
        evidence.in_a_minute = card
            .payments
            .iter()
            .filter(|(at_ms, _)| now - at_ms < MINUTE_MS)
            .count();
        store.put(record.key(), &card)?;
        Ok(ctx.forward(record.with_value(&evidence))?)
    }
}
