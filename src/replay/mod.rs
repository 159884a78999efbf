//! Runs a topology over files, without a broker.
mod rows;

pub use rows::{Input, InputError, Output, Row, RowOrder};
