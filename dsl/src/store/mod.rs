//! Typed state stores for processors: their definitions, and the handles obtained in `init`.
mod access;
mod add;
mod borrowed;
mod collection;
pub(crate) mod composite;
mod key_value;
mod list;
mod map;
mod queryable;
mod record_key;
mod session;
pub(crate) mod timers;
mod value;
mod versioned;
mod window;
mod window_options;

pub use access::{Handle, StoreAccess, StoreFailure, StoreSerdes};
pub use add::Store;
pub(crate) use add::{check_segments, default_segment_ms};
pub use key_value::{KeyValueStore, TimestampedKeyValueStore, TimestampedKeyValueStoreWithHeaders};
pub use list::ListStore;
pub use map::MapStore;
pub use queryable::{QueryKey, Queryable, RowFormat};
#[doc(hidden)]
pub use record_key::record_key;
pub(crate) use session::session_of;
pub use session::{SessionStore, SessionStoreWithHeaders};
pub use value::{AggregationWithHeaders, TimedRow, ValueAndTimestamp, ValueTimestampHeaders};
pub use versioned::{VersionedKeyValueStore, VersionedRecord};
pub use window::{TimestampedWindowStore, TimestampedWindowStoreWithHeaders, WindowStore};
pub use window_options::WindowOptions;
