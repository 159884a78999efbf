//! Options for stateful operators: materialization, grouping and joins.
pub(crate) mod asynchronous;
mod grouped;
mod joined;
mod materialized;
mod store_options;
mod suppressed;
mod table_joined;

pub use asynchronous::{Async, CallError, CallOrder};
pub use grouped::Grouped;
pub use joined::{Joined, StreamJoined};
pub use materialized::Materialized;
pub(crate) use materialized::WindowExtent;
pub(crate) use suppressed::{Bounds, Until, WhenFull};
pub use suppressed::{BufferConfig, Eager, Strict, Suppressed};
pub use table_joined::TableJoined;
