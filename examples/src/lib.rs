//! Applications built on Millstream. Each runs on a cluster inside the process by default, and on Kafka with `--bootstrap`.
//!
//! - [`word_count`]: the classic, five lines of topology;
//! - [`fraud`]: payments, customer profiles and card-present events in, fraud alerts out.
//! - [`payment_alerts`]: rolling features, timers and async scoring in one short topology, without a program;
//! - `decisions`: payments decided while the customer waits, by what their device and card have done, judged against the truth;
//! - [`recommendations`]: clicks in, a list for each person out, judged by the next click.
//!
//! A topology lies in a module of its own, so that tests drive it without a cluster.
#[cfg(feature = "schemas")]
pub mod decisions;
pub mod payment_alerts;
pub mod recommendations;
pub mod word_count;

pub use millstream_examples_common::{BoxError, log, random, setup};
pub use millstream_examples_fraud as fraud;
