//! Tests that equal keys match, even if different programs have serialized them to different bytes.
mod crashing;
mod equal;
mod kept;
mod migration;
mod move_obstacles;
mod moved;
mod own_schema;
mod recording;
mod repartitioned;
mod tied;
mod tied_through_stores;
