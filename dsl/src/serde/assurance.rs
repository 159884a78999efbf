//! What the engine knows about the bytes that a serde writes.

/// What is known about the bytes that a serde writes. Not a stable interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assurance {
    None,
    /// It checks that it can read what it stores.
    Checked,
    /// It reads back what it writes, and writes the same for every topic.
    Float,
    /// Like `Float`, and equal values have equal bytes.
    Plain,
}
