//! Copies records from outside Kafka to a topic exactly once, as in KIP-618.
//!
//! Each batch is committed in one transaction with the position of its source. A new owner of the source first initializes
//! the transactional ID, which fences the previous one and resolves its transaction, and only then reads the position.
//! What a position means, and who should be the owner, is up to the source.

mod positions;
mod writer;

pub(super) use positions::{PositionReader, create_positions_topic};
pub(crate) use writer::SourceRecord;
pub(super) use writer::{SourceWriter, pending, resolve};
