//! The effects of a deployment on stored data.
pub(super) mod added_features;
pub(super) mod backfill;
pub(super) mod dry_run;
pub mod growth;
pub(super) mod input_partitioning;
pub mod manifest;
pub(super) mod returning;
