//! Tests of the examples in the test driver, on the in-process cluster and in the simulator.

#[cfg(feature = "schemas")]
mod decisions;
mod embedded;
mod exact;
mod fraud_simulated;
mod fraud_topology;
mod payment_alerts;
mod recommendations;
mod recommendations_on_files;
mod sales;
#[cfg(feature = "schemas")]
mod scoring;
mod state_size;
