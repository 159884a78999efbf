//! Learns which sizes a topic accepts where its `max.message.bytes` is not conclusive.
//!
//! The application may lack the ACL to read that setting, or the size after compression may be unknown. So after a broker has
//! rejected a record of a topic, a large record is sent alone, as a *probe*, unless a probe of at least that size was accepted
//! since. If the broker rejects a probe, the transaction aborts. Records of that size are then rejected without being sent.

use crate::cluster::{
    ClusterError, Result,
    internal::{Producer, ProducerRecord, TopicRules},
};

/// A record's size before and after compression. Both count, because a broker may recompress the record with another
/// codec.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    payload: usize,
    compressed: usize,
}

impl Size {
    fn is_within(self, other: Self) -> bool {
        self.payload <= other.payload && self.compressed <= other.compressed
    }
}

#[derive(Default)]
pub(super) struct LearnedSizes {
    /// The largest sizes of accepted probes. `None` until a broker has rejected a record.
    accepted: Option<Size>,
    rejected: Vec<Size>,
}

impl LearnedSizes {
    pub(super) fn is_probing(&self) -> bool {
        self.accepted.is_some()
    }

    /// Fails with `Refused` if the record is too large. Returns its size if it has to be sent as a probe.
    pub(super) fn check(
        &self,
        (name, rules): (&str, TopicRules),
        record: &ProducerRecord<'_>,
        producer: &mut dyn Producer,
    ) -> Result<Option<Size>> {
        let above = self.accepted.map_or(usize::MAX, |size| size.compressed);
        let Some(compressed) = rules.check_size(name, record, above, producer)? else {
            return Ok(None);
        };
        let payload = record.payload_bytes();
        let size = Size { payload, compressed };
        if let Some(rejected) = self.rejected.iter().find(|rejected| rejected.is_within(size)) {
            let limit = format!(
                "max.message.bytes of topic {name}, which has rejected {} bytes",
                rejected.payload
            );
            return Err(ClusterError::too_large(payload, &limit));
        }
        Ok(self
            .accepted
            .filter(|accepted| !size.is_within(*accepted))
            .map(|_| size))
    }

    pub(super) fn accept(&mut self, probe: Size) {
        if let Some(accepted) = &mut self.accepted {
            accepted.payload = accepted.payload.max(probe.payload);
            accepted.compressed = accepted.compressed.max(probe.compressed);
        }
    }

    /// Records a `MESSAGE_TOO_LARGE` response. Returns whether that changes the result of a check.
    pub(super) fn reject(&mut self, probe: Option<Size>) -> bool {
        let Some(size) = probe else {
            return self.accepted.replace(Size::default()).is_none();
        };
        self.rejected.retain(|rejected| !size.is_within(*rejected));
        self.rejected.push(size);
        true
    }

    pub(super) fn forget_rejections(&mut self) {
        self.rejected.clear();
    }
}
