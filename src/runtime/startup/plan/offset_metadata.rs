//! Rejects a topology whose tasks could not commit, because their offset metadata exceeds the brokers' limit.

use super::{Context, Plan};
use crate::{
    error::{Error, ErrorKind},
    runtime::startup::facts::{Known, Unknown},
    task::CommittedMetadata,
};

/// Below this length, the limit is not worth a request that needs an ACL on the cluster. It is a quarter of the default.
const UNCHECKED_LENGTH: usize = 1_024;

pub(super) fn check(cx: Context<'_>, plan: &mut Plan) -> Known {
    for subtopology in cx.topology.subtopologies() {
        let length = CommittedMetadata::expected_length(cx.topology.plan().committed_entries(subtopology));
        if length <= UNCHECKED_LENGTH {
            continue;
        }
        let limit = cx.facts.metadata_limit.ok_or(Unknown::MetadataLimit)?;
        if length > limit {
            let message = format!(
                "the clocks of the operators in sub-topology {} need about {length} bytes of offset metadata, but the \
                 brokers' offset.metadata.max.bytes is {limit}",
                subtopology.id
            );
            (plan.rejections)
                .push(Error::new(ErrorKind::Configuration, message).advised(Error::OFFSET_METADATA_ADVICE));
        }
    }
    Ok(())
}
