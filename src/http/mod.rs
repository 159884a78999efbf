//! The HTTP service: health probes, metrics, interactive queries and the web UI.
//!
//! - `service`: routes, connections and limits.
//! - `access`: which clients may read state.
//! - `health`: probes, metrics, the topology.
//! - `tables`: interactive queries, routed to the instance that hosts the key.
//! - `requests`: requests to the topology, and their replies.
//! - `instances`: queries between instances.
//! - `page`: the web UI.
mod access;
mod health;
mod instances;
mod json;
mod page;
mod reply;
mod requests;
mod service;
mod tables;

pub use service::HttpService;
