//! Building blocks for I/O: polled readers and writers of topics, admin requests, retries and scratch files.

pub(crate) mod manifests;
pub(crate) mod positions;
pub(crate) mod retry;
pub(crate) mod scan;
pub(crate) mod spill;
pub(crate) mod steps;
pub(crate) mod wake;
pub(crate) mod writer;

/// Returns the metadata of an offset at which an application has chosen to start. Only a reset leaves an offset without any.
pub(in crate::runtime) fn start_metadata() -> String {
    crate::task::CommittedMetadata::decode("").encode()
}
