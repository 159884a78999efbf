//! Grouped streams and tables, the input of aggregations.
mod aggregation;
mod cogrouped;
mod cogrouped_windowed;
mod definition;
mod operator_node;
mod rolling;
mod session;
mod stream;
mod table;
mod top_values;
pub(crate) mod window_kind;
mod windowed;

pub use cogrouped::CogroupedKStream;
pub use cogrouped_windowed::{SessionWindowedCogroupedKStream, TimeWindowedCogroupedKStream};
pub use definition::WindowDefinition;
pub use rolling::RollingKStream;
pub use session::SessionWindowedKStream;
pub use stream::KGroupedStream;
pub use table::KGroupedTable;
pub use windowed::TimeWindowedKStream;
