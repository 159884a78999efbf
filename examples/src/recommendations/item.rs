//! Item IDs whose bytes sort numbers by value, so that a tie in a ranking goes to the lower ID.
use millstream::{dsl::serde::SerdeError, prelude::*};

/// The ID of a ranked item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item(pub String);

/// Sorts numbers by their length and digits, before all other IDs.
pub(super) fn sort_key(id: &str) -> (u8, &str) {
    let digits = u8::try_from(id.len())
        .ok()
        .filter(|_| id.bytes().all(|byte| byte.is_ascii_digit()));
    (digits.unwrap_or(u8::MAX), id)
}

pub(super) struct ItemSerde;

impl Serde<Item> for ItemSerde {
    fn serialize(&self, item: &Item, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.push(sort_key(&item.0).0);
        StringSerde.serialize(&item.0, out)
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<Item, SerdeError> {
        StringSerde.deserialize(bytes.get(1..).unwrap_or_default()).map(Item)
    }

    fn to_json(&self, item: &Item) -> Option<String> {
        serde_json::to_string(&item.0).ok()
    }
}
