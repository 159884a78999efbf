//! The simulation suites. Each seed selects an application and its settings. The observations of the simulated cluster
//! form a [history](crate::history), which passes through the same checkers as one from real Kafka.

mod batch;
pub mod combinations;
mod events;
mod input;
pub mod lifecycle;
mod mutation;
mod observed;
pub mod operators;
mod orderly;
mod scenarios;
#[cfg(feature = "mutants")]
pub mod teeth;
mod watch;

pub use batch::{Batch, Tally, run_batch, run_seed};
pub use events::MUST_HAPPEN;
pub use observed::history;
pub use scenarios::{CLASSIC_SEEDS, Scenario, scenario};
