//! The DSL: builder, operators, windows, serdes, processor API and the immutable [`Topology`](topology::Topology).
pub(crate) use millstream_dsl::internal;
#[doc(inline)]
pub use millstream_dsl::{
    driver, engine, grouped, json_serde, operators, options, prelude, processor, serde, store, stream, table, topology,
    window,
};
