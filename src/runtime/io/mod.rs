//! Building blocks for I/O: polled readers and writers of topics, admin requests, retries and scratch files.

pub(crate) mod manifests;
pub(crate) mod positions;
pub(crate) mod retry;
pub(crate) mod scan;
pub(crate) mod spill;
pub(crate) mod steps;
pub(crate) mod wake;
pub(crate) mod writer;
