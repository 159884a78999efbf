//! Tests the decoders on arbitrary bytes, which the internal topics may hold after a reset or a downgrade.

use super::wire::{SubscriptionResponseSerde, SubscriptionSerde};
use crate::serde::decoders::{decode_everything, survives};

#[test]
fn subscription_decoder_never_panics() {
    decode_everything("subscription", |bytes| survives(&SubscriptionSerde, bytes));
}

#[test]
fn response_decoder_never_panics() {
    decode_everything("subscription-response", |bytes| {
        survives(&SubscriptionResponseSerde, bytes)
    });
}
