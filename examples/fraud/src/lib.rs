//! Fraud detection on card payments.
//!
//! | topic | key | value |
//! |---|---|---|
//! | `payments` | card | [`Payment`] |
//! | `profiles` | card | [`Profile`], a table |
//! | `card-presents` | card | [`CardPresent`]: the card was physically presented at a terminal |
//! | `alerts` (out) | card | [`Alert`] |
//!
//! The table `risk` stores the highest-scoring alert of each card. With `--http 8080`, query it at
//! `http://127.0.0.1:8080/tables/risk/CARD`.
//!
//! Three rules check every payment: against the customer's profile ([`rules::score_profile`]), for a high count or
//! amount within a minute ([`rules::score_velocity`]), and against the card's location ([`rules::score_location`]).
mod generator;
mod model;
mod program;
pub mod rules;
mod summary;
mod topology;

pub use generator::{Event, Generator, InjectedFraud};
pub use model::{Alert, CardPresent, Kind, Minute, Payment, Profile};
pub use program::{Arguments, run};
pub use summary::Summary;
pub use topology::topology;

/// `application.id` of the example.
pub const APPLICATION: &str = "fraud-detection";
/// The topic of payments.
pub const PAYMENTS: &str = "payments";
/// The topic of customer profiles.
pub const PROFILES: &str = "profiles";
/// The topic of card-present events.
pub const CARD_PRESENTS: &str = "card-presents";
/// The topic of alerts.
pub const ALERTS: &str = "alerts";
/// The table that stores the highest-scoring alert of each card.
pub const RISK: &str = "risk";
