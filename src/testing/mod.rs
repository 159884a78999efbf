//! Testing without Kafka, like `kafka-streams-test-utils`. [`TopologyTestDriver`] pipes single records through a
//! topology. [`Simulator`] runs several instances of an application on a simulated cluster and injects faults.
//! [`check_source`] and [`check_sink`] test an adapter for another system.
//!
//! # Testing under faults
//!
//! The [`Simulator`] runs several instances of the real runtime (stream threads, group membership, commits,
//! restoration) in one thread. One seed determines time, network, disks and scheduling. It kills, pauses and isolates
//! instances, drops and delays messages, and moves coordinators. Then the faults end, and the output must be complete:
//!
//! ```
//! use millstream::{prelude::*, testing::Simulator};
//!
//! let builder = StreamsBuilder::exact();
//! builder.stream::<String, String>("words").group_by_key().count().to_stream().to("counts");
//! let topology = builder.build().unwrap();
//! let config = StreamsConfig::new("word-count").record_cache_bytes(0);
//! let words = (0..200).map(|n| (format!("word {}", n % 20), "x".to_owned()));
//! let simulator = Simulator::new(config, topology)
//!     .instances(2)
//!     .topic("words", 3)
//!     .topic("counts", 3)
//!     .records("words", StringSerde, StringSerde, words);
//! for seed in 0..3 {
//!     let run = simulator.run(seed).unwrap();
//!     let counts = run.read("counts", StringSerde, I64Serde).unwrap();
//!     for word in 0..20 {
//!         let of_word = counts.iter().filter(|(k, _)| *k == format!("word {word}"));
//!         assert!(of_word.map(|(_, count)| *count).eq(1..=10));
//!     }
//! }
//! ```
//!
//! A failing seed always reproduces the failure, and [`Simulator::trace`] shows every step.
mod actor;
mod adapters;
mod calls;
mod changes;
mod checks;
#[cfg(feature = "mutants")]
mod client_bugs;
mod external;
mod faults;
mod feed;
mod history;
mod instance;
mod network;
mod observation;
mod pace;
mod random;
mod report;
pub(crate) mod run;
mod simulator;
mod sorted;
mod world;

#[cfg(feature = "mutants")]
pub use self::client_bugs::Mistaken;
pub use self::{
    adapters::{check_sink, check_source, check_unordered_source},
    faults::Faults,
    observation::{Observation, Observed},
    report::{Failure, Run, SeenRecord},
    simulator::Simulator,
};
pub use crate::dsl::driver::{
    DriverBuilder, DriverError, InputRecord, KeyValueView, OutputRecord, ProducedRecord, ProducedRef, Result,
    SessionView, TestInput, TestOutput, TopologyTestDriver, Version, VersionedView, WindowView,
};
#[cfg(feature = "mutants")]
#[doc(inline)]
pub use crate::mutants::Mutant;
