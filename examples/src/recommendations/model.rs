//! The JSON records in the example's topics and stores.
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A user viewed an item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Click {
    /// The item.
    pub item: String,
}

/// An item on a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The item.
    pub item: String,
    /// Higher scores rank first.
    pub score: f64,
    /// The clicked item that led to this entry. It is empty for a trending item.
    pub because: String,
}

/// A user's recommendations, best first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct List {
    /// The recommended items, excluding those that the user has seen.
    pub entries: Vec<Entry>,
    /// The items that the user has seen, oldest first.
    pub seen: Vec<String>,
}

/// The items with most clicks in an hour.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trending {
    /// Start of the hour, milliseconds since the epoch.
    pub hour: i64,
    /// The click count per item.
    pub times: BTreeMap<String, u64>,
}

/// Counts how often the first ten entries of a user's list predicted the user's next click.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quality {
    /// All clicks.
    pub clicks: u64,
    /// Clicks on an item that the user had not seen before.
    pub new: u64,
    /// The clicks in `new` whose item was among the first ten entries of the user's list.
    pub foreseen: u64,
    /// The clicks in `new` whose item was one of the ten trending items. This is the baseline for `foreseen`.
    pub popular: u64,
}

millstream::json_serde!(Click, List, Trending, Quality);
