//! Rows in memory, over those of a database. Three structures hold them, by what a kind of store does with its rows:
//! - [`table`]: any row is read and replaced.
//! - [`append_only`]: no row replaces another; what streams remember of each other.
//! - [`time_ordered`]: rows come and go with the time; what waits for it to pass.
//!
//! [`held`] is what a store asks of any of them.
pub(crate) mod append_only;
pub(crate) mod held;
pub(crate) mod keyed;
pub(crate) mod merge;
pub(crate) mod row_headers;
pub(crate) mod row_list;
pub(crate) mod segments;
pub(crate) mod table;
pub(crate) mod time_ordered;
pub(crate) mod window_list;
