//! Tests that no decoder panics on arbitrary bytes, and that every decoded value round-trips.

#[path = "../../../tests/corpus/replay.rs"]
mod replay;

use std::fmt::Debug;
use std::sync::Arc;

use super::{
    BytesSerde, F64Serde, GroupedChangeSerde, I32Serde, I64Serde, OptionSerde, Serde, SessionWindowedSerde,
    StringSerde, TimeWindowedSerde, json,
};
pub(crate) use replay::decode_everything;

/// Deserializes `bytes` and, on success, checks that the value round-trips.
pub(crate) fn check_round_trip<T: PartialEq + Debug>(serde: &impl Serde<T>, bytes: &[u8]) {
    let _partition = serde.partition_bytes(bytes);
    let Ok(value) = serde.deserialize(bytes) else { return };
    let mut written = Vec::new();
    serde
        .serialize(&value, &mut written)
        .expect("a deserialized value must serialize");
    let decoded_again = serde.deserialize(&written).expect("serialized bytes must deserialize");
    // Compare the serialized bytes instead of the values, because NaN is not equal to itself.
    let mut written_again = Vec::new();
    serde
        .serialize(&decoded_again, &mut written_again)
        .expect("must serialize");
    assert!(written == written_again, "{value:?} became {decoded_again:?}");
}

#[test]
fn primitive_serdes_do_not_panic_on_arbitrary_bytes() {
    decode_everything("serde-plain", |bytes| {
        check_round_trip(&StringSerde, bytes);
        check_round_trip(&BytesSerde, bytes);
        check_round_trip(&I32Serde, bytes);
        check_round_trip(&I64Serde, bytes);
        check_round_trip(&F64Serde, bytes);
        check_round_trip(&OptionSerde::new(StringSerde), bytes);
    });
}

#[test]
fn json_serdes_do_not_panic_on_arbitrary_bytes() {
    decode_everything("serde-json", |bytes| {
        check_round_trip(&json::<String>(), bytes);
        check_round_trip(&json::<Vec<Option<i64>>>(), bytes);
        check_round_trip(
            &json::<std::collections::BTreeMap<String, Vec<Option<String>>>>(),
            bytes,
        );
    });
}

#[test]
fn windowed_serdes_do_not_panic_on_arbitrary_bytes() {
    decode_everything("serde-windowed", |bytes| {
        check_round_trip(&TimeWindowedSerde::new(StringSerde, 10_000), bytes);
        check_round_trip(&TimeWindowedSerde::new(StringSerde, i64::MAX), bytes);
        check_round_trip(&SessionWindowedSerde::new(BytesSerde), bytes);
    });
}

#[test]
fn grouped_change_serde_does_not_panic_on_arbitrary_bytes() {
    decode_everything("grouped-change", |bytes| {
        check_round_trip(&GroupedChangeSerde::new(Arc::new(BytesSerde)), bytes);
        check_round_trip(&GroupedChangeSerde::new(Arc::new(StringSerde)), bytes);
    });
}
