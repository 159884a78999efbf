//! Source nodes, which deserialize each key and value once.
use std::rc::Rc;

use millstream_state::Headers;

use super::{NodeScope, ProcessError, ProcessResult, RawRecord, TaskContext, Upcoming};

/// The entry of a source topic in a task.
pub trait SourcePort {
    /// Timestamp by the extractor of the source; negative: skip the record.
    fn extract_timestamp(
        &self,
        cx: &TaskContext,
        record: &RawRecord<'_>,
        partition_time: i64,
    ) -> Result<i64, Box<ProcessError>>;
    /// Announces likely upcoming records. Returns `false` if neither this node nor a descendant uses the hint.
    fn expect(&self, _next: &[Upcoming<'_>]) -> bool {
        false
    }
    /// Returns the key in the encoding of the source's serde, if that can differ from the record's.
    #[doc(hidden)]
    fn reencoded_key(&self, _cx: &TaskContext, _record: &RawRecord<'_>) -> Option<Vec<u8>> {
        None
    }
    /// Returns whether the bytes can be decoded.
    fn can_read(&self, cx: &TaskContext, record: &RawRecord<'_>) -> bool;
    /// Decodes and forwards. Advances the stream time of the task once the record has been read.
    fn process(&self, cx: &TaskContext, record: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult;
}

/// Creates the source of one node for one task.
pub trait SourceFactory: Send + Sync {
    /// Creates the source; its children exist already.
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<Rc<dyn SourcePort>, Box<ProcessError>>;
    /// Returns the error handler and the dead-letter topic of the source, if it has its own.
    #[doc(hidden)]
    fn errors(&self) -> Option<&super::SourceErrors> {
        None
    }
}
impl<F> SourceFactory for F
where
    F: Fn(&mut NodeScope<'_>) -> Result<Rc<dyn SourcePort>, Box<ProcessError>> + Send + Sync,
{
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<Rc<dyn SourcePort>, Box<ProcessError>> {
        self(scope)
    }
}
