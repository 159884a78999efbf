//! The types of `files/order.avsc` and `files/shop.proto`.
use millstream_schemas::prost::{Message, Name};
use serde::{Deserialize, Serialize};

pub(crate) const AVRO: &str = include_str!("../files/order.avsc");
/// `protoc --include_imports --descriptor_set_out=shop.bin shop.proto`
pub(crate) const PROTOBUF: &[u8] = include_bytes!("../files/shop.bin");

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) id: i64,
    pub(crate) customer: String,
    pub(crate) state: State,
    pub(crate) tags: Vec<String>,
    pub(crate) note: Option<String>,
    pub(crate) address: Address,
    pub(crate) weight: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum State {
    Open,
    Paid,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(crate) city: String,
    pub(crate) floor: i32,
}

pub(crate) fn order() -> Order {
    Order {
        id: -7_000_000_000,
        customer: "Zoë".into(),
        state: State::Paid,
        tags: vec!["a".into(), "b".into()],
        note: Some("first floor".into()),
        address: Address {
            city: "Kraków".into(),
            floor: -1,
        },
        weight: 0.25,
    }
}

/// Implements `Name` as `prost-build` would for the Protobuf files.
macro_rules! named {
    ($($type:ty => $name:literal),*) => {
        $(impl Name for $type {
            const NAME: &'static str = $name;
            const PACKAGE: &'static str = "shop";
        })*
    };
}
named!(Purchase => "Order", Customer => "Customer", Place => "Customer.Address");

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Purchase {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
    #[prost(message, optional, tag = "2")]
    pub(crate) customer: Option<Customer>,
    #[prost(message, optional, tag = "3")]
    pub(crate) price: Option<Money>,
    #[prost(string, repeated, tag = "4")]
    pub(crate) tags: Vec<String>,
    #[prost(string, optional, tag = "5")]
    pub(crate) note: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Customer {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) address: Option<Place>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Place {
    #[prost(string, tag = "1")]
    pub(crate) city: String,
    #[prost(int32, tag = "2")]
    pub(crate) floor: i32,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Money {
    #[prost(sint64, tag = "1")]
    pub(crate) cents: i64,
}

pub(crate) fn purchase() -> Purchase {
    Purchase {
        id: 7,
        customer: Some(Customer {
            name: "Zoë".into(),
            address: None,
        }),
        price: Some(Money { cents: -705 }),
        tags: vec!["a".into()],
        note: Some(String::new()),
    }
}
