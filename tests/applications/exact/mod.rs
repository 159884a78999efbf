//! Topologies of `StreamsBuilder::exact()`.

mod implied;
mod refusals;
