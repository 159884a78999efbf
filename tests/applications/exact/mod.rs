//! Topologies of `StreamsBuilder::exact()`.

mod placement;
