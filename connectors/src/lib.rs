//! Sources and sinks for Millstream. Each system has a cargo feature.
#![forbid(unsafe_code)]

mod endpoint;
mod tls;
