//! The definitions and errors of state stores, and the state directory. The typed stores are in [`dsl::store`](crate::dsl::store).
pub(crate) use millstream_state::internal;
#[doc(inline)]
pub use millstream_state::{
    Header, Headers, MemoryDisk, Result, StateEngine, StateError, StoreBackend, StoreKind, StoreSpec, clean_up,
};
