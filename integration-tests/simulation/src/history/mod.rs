//! A *history* is the list of events that a simulation or chaos test records. After the run, the *checkers* in this
//! module verify invariants on the history, in memory or from a file. They need no other input.
//!
//! A history file holds one JSON object per line (`event.rs`). The first line names the application, which determines
//! the *reference fold*: the expected output and state, computed from the input alone. The invariants are numbered:
//!
//! - I1: no acknowledged record is lost.
//! - I2: the committed output equals the reference fold, and a record that was visible with `read_committed` stays.
//! - I3: the stores equal the reference fold.
//! - I4: a store equals its changelog up to its checkpoint.
//! - I5: committed offsets never decrease, and finally equal the end offsets, including control records.
//! - I6: no transaction stays open.
//! - I7: recovery stays within its time limit.
//! - I8: no write of a fenced producer is committed.
//! - I10: the output of a key is in input order.
//!
//! ```
//! use millstream_simulation::applications::Application;
//! use millstream_simulation::history::{Event, History, Record, RunHeader, check};
//!
//! let mut history = History::new(RunHeader::new(Application::Relay, "a test", true));
//! for (offset, value) in [(0, "a"), (1, "b")] {
//!     let record = |topic| Record::new(topic, 0, offset, Some(b"key"), Some(value.as_bytes()));
//!     history.add(0, Event::Found(record("in")));
//!     history.add(0, Event::Found(record("out")));
//! }
//! assert_eq!(check(&history).compared_records(), 2);
//!
//! // The checkers must detect an injected duplicate.
//! history.add(0, Event::Found(Record::new("out", 0, 2, Some(b"key"), Some(b"b"))));
//! assert_eq!(check(&history).violations().len(), 1);
//! ```
mod check;
mod compare;
mod end_state;
mod event;
mod file;
mod report;
mod tamper;

pub use check::check;
pub use event::{Bytes, Event, Record, RunHeader, TimedEvent, Writer};
pub use file::{History, HistoryError, Recorder};
pub use report::{Invariant, Report, Violation};
pub use tamper::Tampering;
