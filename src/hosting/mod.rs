//! Where state can be read. The runtime publishes this, and queries and metrics read it.
pub(crate) mod assignment;
pub(crate) mod owners;
pub(crate) mod views;
