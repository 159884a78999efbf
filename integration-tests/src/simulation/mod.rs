//! The simulation suites. Each seed selects an application and its settings. The observations of the simulated cluster
//! form a [history](crate::history), which passes through the same checkers as one from real Kafka.

mod batch;
mod clean_shutdown;
pub mod combinations;
mod events;
mod input;
pub mod lifecycle;
#[cfg(feature = "mutants")]
pub mod mutants;
mod mutation;
mod observed;
pub mod operators;
mod scenarios;
mod watch;

pub use batch::{Batch, Tally, run_batch, run_seed};
pub use events::MUST_HAPPEN;
pub use observed::history;
pub use scenarios::{CLASSIC_SEEDS, Scenario, scenario};
