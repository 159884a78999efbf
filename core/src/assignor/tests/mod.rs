//! Tests the assignor on simulated groups.
mod cases;
mod random;
mod rules;
mod speed;
mod world;
