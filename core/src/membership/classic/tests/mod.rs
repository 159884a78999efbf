//! Tests of one member against scripts, and of several against a model of the coordinator.
mod coordinator;
mod leader;
mod process;
mod random;
mod scenarios;
mod scripts;
mod show;
mod world;
