//! Equal keys are one key, whichever program encoded them.
mod equal;
mod migration;
mod own_schema;
mod recording;
