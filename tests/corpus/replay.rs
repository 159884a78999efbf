//! A fuzz harness for decoder tests. It passes a decoder the corpus files, corrupted copies of them, and random bytes.
//!
//! Each crate includes this file by path, because the crates share no test code.

use std::path::PathBuf;

use proptest::prelude::*;

/// Truncation and corruption are tried at every offset within this many bytes from the start of a corpus file.
const MUTATED_PREFIX: usize = 2_048;

/// Runs `decode` on mutations of the files in `tests/corpus/<target>`, and on random bytes. `decode` must not panic.
pub(crate) fn decode_everything(target: &str, decode: impl Fn(&[u8])) {
    let root = package_dir();
    let candidates = [".", "..", "../.."].map(|top| root.join(top).join("tests/corpus").join(target));
    let folder = candidates
        .iter()
        .find(|place| place.is_dir())
        .unwrap_or_else(|| panic!("there is no corpus {target}"));
    let mut files = 0;
    for entry in std::fs::read_dir(folder).unwrap() {
        let bytes = std::fs::read(entry.unwrap().path()).unwrap();
        files += 1;
        decode_mutations(&bytes, &decode);
    }
    assert!(files > 0, "the corpus {target} is empty");
    proptest!(ProptestConfig::with_cases(2_000), |(bytes in proptest::collection::vec(any::<u8>(), 0..160))| {
        decode(&bytes);
    });
}

/// Returns the package directory. It is read at run time, because two Git clones may share one test binary.
fn package_dir() -> PathBuf {
    std::env::var_os("CARGO_MANIFEST_DIR").unwrap().into()
}

fn decode_mutations(bytes: &[u8], decode: &impl Fn(&[u8])) {
    decode(bytes);
    let prefix = bytes.len().min(MUTATED_PREFIX);
    for cut in 0..prefix {
        decode(&bytes[..cut]);
        decode(&bytes[cut..]);
    }
    let mut copy = bytes.to_vec();
    for at in 0..prefix {
        for byte in [0x00, 0x01, 0x7f, 0x80, 0xff, bytes[at] ^ 1, bytes[at] ^ 0x80] {
            copy[at] = byte;
            decode(&copy);
        }
        copy[at] = bytes[at];
    }
    for more in [&[0][..], &[0xff], &[0; 8], &[0x7f; 16]] {
        decode(&[bytes, more].concat());
    }
}
