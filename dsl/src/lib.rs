//! The DSL: builder, operators, windows, serdes, processor API and the immutable `Topology`. It uses state stores and
//! topic names, but never contacts a broker.
//!
//! Modules use each other in one direction (`cargo xtask tidy` guards it): `driver`, `grouped`, `operators`, `options`,
//! `table`, `stream`, `processor`, `store`, `topology`, `engine`, then `serde` and `window`.
#![forbid(unsafe_code)]
#![warn(missing_debug_implementations)]
pub mod driver;
pub mod engine;
mod fnv;
pub mod grouped;
/// For the other crates of Millstream. It is no API, and changes with any release.
#[doc(hidden)]
pub mod internal;
pub mod operators;
pub mod options;
mod ordered;
pub mod processor;
pub mod serde;
pub mod store;
pub mod stream;
pub mod table;
mod testing;
pub mod topology;
pub mod window;

/// Common imports for writing a topology.
pub mod prelude {
    #[cfg(feature = "msgpack")]
    pub use crate::serde::msgpack;
    #[cfg(feature = "calendar")]
    pub use crate::window::CalendarWindows;
    pub use crate::{
        driver::TopologyTestDriver,
        engine::{BoxError, Handlers, LogAndContinue, LogAndFail, OffsetReset, PunctuationType, Record},
        grouped::{CogroupedKStream, KGroupedStream, KGroupedTable, SessionWindowedKStream, TimeWindowedKStream},
        operators::{Branches, Feature, FeatureColumns, FeatureError, Features, Processing, Rolling, Top},
        options::{BufferConfig, Grouped, Joined, Materialized, StreamJoined, Suppressed, TableJoined},
        processor::{
            FixedKeyContext, FixedKeyProcessor, FixedKeyRecord, Processor, ProcessorContext, Punctuation, Schedule,
            TransformContext, ValueTransformer,
        },
        serde::{
            BytesSerde, DefaultSerde, F64Serde, I32Serde, I64Serde, OptionSerde, Serde, SharedSerde, StringSerde, json,
        },
        store::{
            AggregationWithHeaders, KeyValueStore, ListStore, MapStore, Queryable, SessionStore,
            SessionStoreWithHeaders, Store, TimestampedKeyValueStore, TimestampedKeyValueStoreWithHeaders,
            TimestampedWindowStore, TimestampedWindowStoreWithHeaders, ValueAndTimestamp, ValueTimestampHeaders,
            VersionedKeyValueStore, WindowStore,
        },
        stream::{Consumed, KStream, Named, Partitioner, Produced, Repartitioned, StreamsBuilder, TimestampExtractor},
        table::{GlobalKTable, KTable},
        topology::{BuildError, EventTime, Optimizations, OwnUpdates, Risk, Topology, TopologyConfig},
        window::{
            EmitStrategy, JoinWindows, SessionWindows, SlidingWindows, TimeWindows, UnlimitedWindows, Window, Windowed,
            days, hours, millis, minutes, seconds,
        },
    };
    pub use crate::{
        operators::{Keyed, KeyedContext, KeyedEvent, Replies},
        processor::{At, Timer},
    };
    pub use millstream_state::Headers;

    pub use crate::{
        operators::{AsyncProcessor, Call, CallId},
        options::{Async, CallError, CallOrder},
    };
    pub use async_trait::async_trait;
}
