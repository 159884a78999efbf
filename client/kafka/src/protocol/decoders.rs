//! Fuzz tests for the decoders of group responses.

use bytes::Bytes;

use super::{describe, heartbeat::decode_response};
use crate::replay::decode_everything;

#[test]
fn heartbeat_decoder_never_panics() {
    decode_everything("heartbeat-response", |bytes| {
        let mut from = Bytes::copy_from_slice(bytes);
        if let Ok(response) = decode_response(&mut from) {
            let tasks = response.heartbeat.assigned.map_or(0, |lists| lists.active.len());
            // Declared lengths are not trusted, so the result is never larger than the input.
            assert!(tasks <= bytes.len());
        }
    });
}

#[test]
fn describe_decoder_never_panics() {
    decode_everything("describe-response", |bytes| {
        let mut from = Bytes::copy_from_slice(bytes);
        if let Ok(groups) = describe::decode_response(&mut from) {
            let members: usize = groups.iter().map(|group| group.members.len()).sum();
            assert!(members <= bytes.len());
        }
    });
}
