//! The simulation suites. Each seed selects an application and its settings. The simulated cluster records a list of
//! events, the [history](mod@history). The same checkers verify it and the history of a run on real Kafka.

pub mod applications;
mod batch;
pub mod combinations;
mod events;
pub mod fold;
pub mod history;
mod input;
pub mod lifecycle;
#[cfg(feature = "mutants")]
pub mod mutants;
mod mutation;
mod observed;
pub mod operators;
mod planned;
pub mod random;
mod scenarios;
pub mod topic_rules;
mod versions;
mod watch;

pub use batch::{Batch, Totals, run_batch, run_seed};
pub use events::REQUIRED_EVENTS;
pub use observed::history;
pub use scenarios::{CLASSIC_SEEDS, Scenario, scenario};
