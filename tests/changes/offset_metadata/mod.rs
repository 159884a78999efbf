//! Tests the metadata that is committed with offsets: its size, and the results when it is lost or replaced.

mod checkpoints;
mod clocks;
mod quota;
mod size;
