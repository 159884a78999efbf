//! Tests of the store types and their changelogs.

mod global;
mod kept_headers;
mod lru;
mod record_buffer;
mod restore;
#[path = "../support/mod.rs"]
mod support;
mod suppress;
mod time_index;
