//! The options of the fault tests. xtask parses them too, to print help and reject bad options before it builds anything.
pub mod chaos;
pub mod simulate;
