//! The processor API: custom operators with state stores and punctuations.
mod context;
mod fixed_key;
mod node;
mod timers;
mod transformer;

pub use crate::store::timers::At;
pub use context::{ForwardError, ProcessorContext, Punctuation, RecordMetadata, Schedule};
pub(crate) use fixed_key::FixedKey;
pub use fixed_key::{FixedKeyContext, FixedKeyProcessor, FixedKeyRecord};
pub use node::Processor;
pub(crate) use node::{ProcessorConnections, Punctuate, process_node};
pub use timers::Timer;
pub use transformer::{TransformContext, ValueTransformer};
