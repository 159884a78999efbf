//! A lenient PEM parser. It accepts text between blocks, blocks on a single line, and literal `\n` escapes.
use base64::{
    Engine,
    alphabet::STANDARD,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};

const LENIENT: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The label and decoded content of a `-----BEGIN <label>-----` block.
pub(super) struct Block<'a> {
    pub(super) label: &'a str,
    pub(super) der: Vec<u8>,
}

/// Returns all PEM blocks in the text.
///
/// # Errors
/// A description of the malformed block that quotes none of its content.
pub(super) fn blocks(text: &str) -> Result<Vec<Block<'_>>, String> {
    let mut found = Vec::new();
    let mut parts = text.split("-----");
    while let Some(part) = parts.next() {
        let Some(label) = part.strip_prefix("BEGIN ") else {
            continue;
        };
        let body = parts.next().unwrap_or_default().replace("\\n", "").replace("\\r", "");
        if parts.next().and_then(|end| end.strip_prefix("END ")) != Some(label) {
            return Err(format!("a {label} without an END line"));
        }
        if body.contains("Proc-Type:") {
            return Err(format!(
                "a {label} that uses legacy encryption; `openssl pkcs8 -topk8 -in OLD -out NEW` converts it"
            ));
        }
        let body: String = body.split_whitespace().collect();
        let der = LENIENT.decode(body).map_err(|_| format!("a {label} that is corrupt"))?;
        found.push(Block { label, der });
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::blocks;

    #[test]
    fn parses_blocks_in_any_layout() {
        for text in [
            "-----BEGIN X-----\nAQID\nBA==\n-----END X-----\n",
            "-----BEGIN X----- AQID BA== -----END X-----",
            r"-----BEGIN X-----\nAQID\nBA==\n-----END X-----\n",
            "Alias name: a\r\n-----BEGIN X-----\r\nAQIDBA\r\n-----END X-----\r\n\r\n******",
        ] {
            let found = blocks(text).expect("valid input");
            assert_eq!(found.len(), 1, "{text}");
            assert_eq!((found[0].label, &found[0].der[..]), ("X", &[1, 2, 3, 4][..]), "{text}");
        }
        assert!(blocks("nothing").expect("valid input").is_empty());
        for corrupt in [
            "-----BEGIN X-----\nAQ",
            "-----BEGIN X-----\n!-----END X-----",
            "-----BEGIN X-----A-----END Y-----",
        ] {
            assert!(blocks(corrupt).is_err(), "{corrupt}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(512) })]
        #[test]
        fn arbitrary_text_never_panics(parts in proptest::collection::vec("(-----|BEGIN |END |X|[A-Z]{0,5}|\\PC{0,5})", 0..12)) {
            let _ = blocks(&parts.concat());
        }
    }
}
