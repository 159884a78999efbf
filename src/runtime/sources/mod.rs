//! Copies records from outside Kafka to a topic exactly once, as in KIP-618.
//!
//! Each batch is committed in one transaction with the source's *position*, which says how far it has been read. A new
//! owner of the source first initializes the transactional ID, which fences the previous owner and resolves its
//! transaction. Only then does it read the position. The caller defines the position's content and chooses the owner.

mod positions;
mod writer;

pub(super) use positions::{PositionReader, create_positions_topic};
pub(crate) use writer::SourceRecord;
pub(super) use writer::{SourceWriter, pending, resolve};
