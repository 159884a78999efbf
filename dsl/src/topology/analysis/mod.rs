//! Properties of a finished graph.
pub(super) mod changelog_order;
pub(super) mod clocks;
pub(super) mod deadlines;
pub(super) mod keyed_inputs;
pub(super) mod ordering;
pub(super) mod routes;
pub(super) mod time_dependence;
pub(super) mod time_flow;
