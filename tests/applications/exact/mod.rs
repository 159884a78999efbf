//! Topologies of `StreamsBuilder::exact()`.

mod implied;
mod rejections;
