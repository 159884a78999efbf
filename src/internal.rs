//! What the command-line tool, the adapters and the tests need beyond the API.
pub use millstream_cluster::internal as cluster;
pub use millstream_core::internal::membership;
pub use millstream_dsl::internal as dsl;
pub use millstream_kafka::internal as kafka;
#[cfg(feature = "msk-iam")]
pub use millstream_kafka::internal::aws_context;
pub use millstream_kafka::internal::crypto_provider;
pub use millstream_memory::internal as memory;
pub use millstream_state::internal as state;

pub use crate::{
    application_scope::current_application_id,
    runtime::io::scan::{BlockingScan, ScanBatch},
    task::{
        LogId,
        order::{is_marker, unstamped},
    },
    testing::run::Stage,
};

pub mod versions {
    pub use crate::versions::commands::*;
}
