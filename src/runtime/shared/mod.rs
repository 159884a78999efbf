//! The values and channels that the threads of an instance share.

pub(crate) mod blueprint;
pub(crate) mod coarse_clock;
pub(crate) mod connectors;
pub(crate) mod generation;
pub(crate) mod ids;
pub(crate) mod link;
pub(crate) mod patterns;
pub(crate) mod preparations;
pub(crate) mod role;
pub(super) mod routes;
pub(crate) mod source_counts;
pub(crate) mod stall;
pub(crate) mod state_machine;
pub(crate) mod stop_flags;
pub(crate) mod topology;
