//! Card payments that are decided while the customer waits.
//!
//! | topic | key | value |
//! |---|---|---|
//! | `card-payments` | card | [`Payment`] |
//! | `bank.public.customers` | `{"card": ...}` | Debezium change events, read as a table of [`Customer`]s |
//! | `chargebacks` | payment ID | [`Chargeback`]: days later, the customer reports the payment as fraud |
//! | `decisions` (out) | payment ID | [`Decision`], with its reasons |
//!
//! Each payment is enriched with its device's history, its card's rolling features and the customer's row. A
//! [`scoring`] service then applies [`rules::decide`] over HTTP. After a chargeback, further payments from the same
//! device are declined. All state except the customers expires. With `--http 8080`, any instance returns a decision at
//! `http://127.0.0.1:8080/tables/decided/1234`.
//!
//! The repartition topics are ordered by event time, so a backlog or a replay gives the same verdicts as live input.
//!
//! With `--authorize`, callers also await verdicts on the topic `authorizations`, or with `--http 8080` at
//! `/requests/authorizations/CARD`. The thresholds come from the topic `authorization-rules`, and a new version takes effect
//! after two seconds.
//!
//! `--versions` instead shows how a service gains a feature with its past, and is rolled back.
mod authorization;
#[cfg(feature = "rocksdb")]
mod chaos;
mod generator;
mod model;
mod program;
pub mod rules;
pub mod scoring;
mod topology;
mod versions;

pub use generator::{Event, Generator};
pub use model::{Chargeback, Customer, Decision, Evidence, Payment, Verdict};
pub use program::{Arguments, Quality, run};
pub use topology::{topology, topology_with};

/// `application.id` of the example.
pub const APPLICATION: &str = "card-decisions";
/// The topic of payments to decide.
pub const PAYMENTS: &str = "card-payments";
/// The topic of cardholders, captured from a database.
pub const CUSTOMERS: &str = "bank.public.customers";
/// The topic of chargebacks.
pub const CHARGEBACKS: &str = "chargebacks";
/// The topic of decisions.
pub const DECISIONS: &str = "decisions";
/// The table of decisions, keyed by payment ID.
pub const DECIDED: &str = "decided";
/// The topic of payments whose callers await a verdict.
const AUTHORIZATIONS: &str = "authorizations";
/// The topic of thresholds.
const RULES: &str = "authorization-rules";
/// The dead-letter topic for records of [`RULES`] that cannot be deserialized.
const UNREADABLE_RULES: &str = "authorization-rules-unreadable";
/// The topic of requests to change the thresholds.
const RULE_CHANGES: &str = "rule-changes";
/// The topic of replies to the requests in `AUTHORIZATIONS` and `RULE_CHANGES`.
const REPLIES: &str = "authorization-replies";
