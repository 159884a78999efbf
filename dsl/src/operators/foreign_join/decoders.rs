//! Tests the decoders on arbitrary bytes, which the internal topics may hold after a reset or a downgrade.

use super::wire::{SubscriptionResponseSerde, SubscriptionSerde};
use crate::serde::decoders::{check_round_trip, decode_everything};

#[test]
fn subscription_decoder_never_panics() {
    decode_everything("subscription", |bytes| check_round_trip(&SubscriptionSerde, bytes));
}

#[test]
fn response_decoder_never_panics() {
    decode_everything("subscription-response", |bytes| {
        check_round_trip(&SubscriptionResponseSerde, bytes)
    });
}
