//! In-memory rows layered over a database. There is one structure for each access pattern:
//! - [`table`]: random reads and updates.
//! - [`append_only`]: rows that are never replaced, for stream-stream joins.
//! - [`time_ordered`]: rows that are buffered until stream time passes them.
//!
//! [`held`] is their common interface.
pub(crate) mod append_only;
pub(crate) mod held;
pub(crate) mod keyed;
mod known_ranges;
pub(crate) mod merge;
pub(crate) mod row_headers;
pub(crate) mod row_list;
mod scan;
pub(crate) mod segments;
pub(crate) mod table;
pub(crate) mod time_ordered;
pub(crate) mod window_list;
