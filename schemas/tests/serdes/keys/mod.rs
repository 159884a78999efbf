//! Equal keys match, whichever program encoded them.
mod equal;
mod migration;
mod own_schema;
mod recording;
