//! Applications built on Millstream. Each runs on a cluster inside the process by default, and on Kafka with `--bootstrap`.
//!
//! - [`word_count`]: the classic word count, with a five-line topology;
//! - [`fraud`]: raises fraud alerts from payments, customer profiles and card-present events;
//! - [`payment_alerts`]: rolling features, timers and async scoring in one short topology, without a program;
//! - `decisions`: real-time payment decisions from device and card history, evaluated against the injected fraud;
//! - [`recommendations`]: builds a list of items for each user from clicks, and evaluates it against the next click.
//!
//! Each topology has its own module, so that tests can drive it without a cluster.
#[cfg(feature = "schemas")]
pub mod decisions;
pub mod payment_alerts;
pub mod recommendations;
pub mod word_count;

pub use millstream_examples_common::{BoxError, log, random, setup};
pub use millstream_examples_fraud as fraud;
