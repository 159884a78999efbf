//! Tests the offset metadata decoders on arbitrary input, because any client that commits for the group can write it.

use crate::replay::decode_everything;
use base64::{Engine, engine::general_purpose::STANDARD};

use super::{CommittedMetadata, Lineage, metadata::OffsetMetadata};

#[test]
fn offset_metadata_decoder_never_panics() {
    decode_everything("offset-metadata", |bytes| {
        assert!(Lineage::from_bytes(bytes).is_none_or(|lineage| lineage.to_bytes() == bytes));
        // Use the bytes as the metadata string, as its base64 payload, and as the payload of the compact form.
        let compact = STANDARD.encode([b"M", bytes].concat());
        let known = OffsetMetadata::decode(&compact);
        assert_eq!(OffsetMetadata::decode(&known.encode_as(true)).work, known.work);
        let texts = [String::from_utf8_lossy(bytes).into_owned(), STANDARD.encode(bytes)];
        for text in texts {
            let known = CommittedMetadata::decode(&text);
            assert_eq!(CommittedMetadata::decode(&known.encode()), known);
            let typed = OffsetMetadata::decode(&text);
            assert_eq!(OffsetMetadata::decode(&typed.encode()).work, typed.work);
        }
    });
}
