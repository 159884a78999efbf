//! Applications built on Millstream. Each runs on a cluster inside the process by default, and on Kafka with `--bootstrap`.
//!
//! - [`word_count`]: the classic, five lines of topology;
//! - [`fraud`]: payments, customer profiles and card-present events in, fraud alerts out.
//! - [`payment_alerts`]: rolling features, timers and async scoring in one short topology, without a program;
//! - `decisions`: real-time payment decisions from device and card history, evaluated against the injected fraud;
//! - [`recommendations`]: a list for each user from their clicks, evaluated against the next click.
//!
//! Each topology has its own module, so that tests can drive it without a cluster.
#[cfg(feature = "schemas")]
pub mod decisions;
pub mod payment_alerts;
pub mod recommendations;
pub mod word_count;

pub use millstream_examples_common::{BoxError, log, random, setup};
pub use millstream_examples_fraud as fraud;
