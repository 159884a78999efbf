//! The effects of a deployment on stored data, as functions of a topology. Not a stable interface.
mod added_features;
mod backfill;
mod completeness;
mod dry_run;
mod input_partitioning;
mod keys;
pub mod manifest;
pub mod moves;
mod returning;

pub use super::keys::EmbeddedKey;
pub use added_features::mark_added_features;
pub use backfill::{BackfillPlan, plan_backfill};
pub use completeness::{feature_sources, limit_completeness, mark_gap};
pub use dry_run::{CommittedTask, event_times, predict_backfill};
pub use input_partitioning::{input_key_holders, inputs_with_source_keys, partition_by_input};
pub use keys::{StoreKeys, held_key, input_routes, move_obstacle, store_keys, unconvertible_keys};
pub use manifest::manifest_of;
pub use moves::{coupled_clocks, stateful_inputs, store_move};
pub use returning::{OutdatedEntries, aggregates_table, outdated_entries};
