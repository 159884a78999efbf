//! Equal keys match, whichever program encoded them.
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
