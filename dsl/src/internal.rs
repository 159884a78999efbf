//! The engine's graph, the planner's plans, and the runner of the doc tests.
pub use millstream_record::opaque_debug;

pub use crate::{
    engine::{
        caches::TableCache,
        call_place::CallPlace,
        collector::{Collector, CollectorError, NoOutput, OutgoingRecord, SinkIndex, SinkTopic},
        context::TaskContext,
        dead_letter::{headers as dead_letter_headers, send as send_dead_letter},
        deadlines::Deadlines,
        disorder::{DisorderLog, JITTER_MS, OutOfOrder, RecentDisorder, duration_call},
        environment::TaskEnvironment,
        error::skipping_advice,
        factory::{AnyPort, NodeFactory, NodeScope, port, table_port},
        graph::{SourceIndex, TaskGraph},
        lanes::lane_steps,
        marks::Marks,
        options::{GraphOptions, GraphPart},
        pace::Pace,
        partitioning::{murmur2, partition_of_hash},
        raw::Upcoming,
        receiver::{Children, Receiver, StreamPort, TableChildren, TablePort, TableReceiver},
        source::{Skipped, SourceFactory, SourcePort},
        source_errors::SourceErrors,
        time::{Clocks, grace::ExpiredResults, held::Held, saved::SavedClock, schedule::DueUntil, stamp::Stamp},
        versioned_tables::CompleteUntil,
        warnings::{date, is_in_seconds},
    },
    operators::{asynchronous::held_row, requests::headers as request_headers},
    ordered::IntoOrdered,
    serde::{
        assurance::Assurance,
        erased::{AnyTypeSerde, TopicSerdes},
        strict::sorted,
    },
    store::record_key::record_key,
    testing::millstream,
    topology::{
        analysis::{
            changelog_order::ChangelogOrder,
            keyed_inputs::KeyedInputs,
            ordering::{Lane, OrderPlan, Writer},
            outputs::OutputPlan,
            routes::KeyRoute,
            time_dependence::InterleavingPlan,
            timings::SourceTiming,
        },
        assemble::{Assemble, AssembleError},
        changes::{CommittedTask, OutdatedEntries, StoreKeys, manifest, moves},
        endpoints::SourceTopic,
        history::HistoryPlan,
        journal::JournalSources,
        placement::PlacedInput,
        plan::TopologyPlan,
    },
};

pub mod calls {
    pub use crate::engine::calls::*;
}
pub mod changes {
    pub use crate::topology::changes::*;
}
pub mod fnv {
    pub use crate::fnv::*;
}
pub mod following {
    pub use crate::engine::following::*;
}
pub mod mutants {
    pub use crate::engine::mutants::*;
}
pub mod paths {
    pub use crate::topology::paths::*;
}
pub mod registry {
    pub use crate::serde::registry::*;
}
pub mod repeats {
    pub use crate::engine::repeats::*;
}
pub mod testing {
    pub use crate::testing::*;
}
