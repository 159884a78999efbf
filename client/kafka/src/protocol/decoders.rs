//! Fuzz tests for the decoders of group responses.

use bytes::Bytes;

use super::{describe, heartbeat::decode_response};
use crate::replay::decode_everything;

#[test]
fn the_decoder_of_heartbeat_answers_takes_any_bytes() {
    decode_everything("heartbeat-answer", |bytes| {
        let mut from = Bytes::copy_from_slice(bytes);
        if let Ok(answer) = decode_response(&mut from) {
            let tasks = answer.response.assigned.map_or(0, |lists| lists.active.len());
            // Declared lengths are not trusted, so the result is never larger than the input.
            assert!(tasks <= bytes.len());
        }
    });
}

#[test]
fn the_decoder_of_described_groups_takes_any_bytes() {
    decode_everything("describe-answer", |bytes| {
        let mut from = Bytes::copy_from_slice(bytes);
        if let Ok(groups) = describe::decode_response(&mut from) {
            let members: usize = groups.iter().map(|group| group.members.len()).sum();
            assert!(members <= bytes.len());
        }
    });
}
