//! Rolling features: enriches each record with aggregates over the recent records of its key.
//!
//! All state is in one key-value store with a changelog, so memory is bounded by the row cache and a standby replica
//! can serve queries. A key has a head row (`history`), pages of older records (`log`), and a row for each
//! distinct value (`distinct`). The head is written after the pages that it refers to and before any deletion, so every
//! prefix of the changelog is a usable state. Recently used keys stay decoded in a part of the row cache (`cache`).
//!
//! An *input* is a value that is extracted from each record, and a *feature* aggregates one input over a *horizon*, the
//! period before the record's time. A log *entry* is one record, or a *tile* of merged older records. It has one
//! *cell*, an encoded partial aggregate, for each input. The position of that cell is the input's *slot*.
mod cache;
mod catalog;
mod columns;
mod definition;
mod delayed_distinct;
mod distinct;
mod evaluate;
mod expiry;
mod features;
mod histogram;
mod history;
mod layout;
mod log;
mod moves;
mod names;
mod operator;
mod partial;
mod pass;
mod query;
mod recent;
mod rows;
mod scope;
mod statistics;
mod streams;
mod sweep;
mod update;

pub use columns::FeatureColumns;
pub use definition::Rolling;
pub use features::{Feature, Features};
pub(crate) use operator::Output;
pub use scope::FeatureScope;
pub(crate) use streams::Event;
