//! Reads a text file in UTF-8, or in UTF-16 with a byte order mark.
use std::{fs::File, io::Read, path::Path};

/// The size limit of a configuration file.
const MAX_BYTES: u64 = 1 << 20;

/// Returns the text of a file with `\n` line endings. The caller must put the file name in front of an error message.
pub(super) fn read(path: &Path) -> Result<String, String> {
    let read_error = |error| format!("cannot be read: {error}");
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(read_error)?;
    file.take(MAX_BYTES + 1).read_to_end(&mut bytes).map_err(read_error)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err("is larger than 1 MiB, the limit for a configuration file".into());
    }
    decoded(&bytes)
}

fn decoded(bytes: &[u8]) -> Result<String, String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed {
        let line = text.lines().take_while(|line| !line.contains('\u{fffd}')).count() + 1;
        return Err(format!("is not {} in line {line}: save it as UTF-8", encoding.name()));
    }
    if text.contains('\0') {
        return Err("has null characters in it: save it as UTF-8".into());
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

#[cfg(test)]
mod tests {
    use super::{decoded, read};

    #[test]
    fn every_encoding_gives_the_same_text() {
        let text = "a=\u{fc}\r\nb\rc";
        let units = || text.encode_utf16();
        let with = |mark: &[u8], rest: Vec<u8>| [mark, &rest].concat();
        for bytes in [
            text.as_bytes().to_vec(),
            with(&[0xef, 0xbb, 0xbf], text.into()),
            with(&[0xff, 0xfe], units().flat_map(u16::to_le_bytes).collect()),
            with(&[0xfe, 0xff], units().flat_map(u16::to_be_bytes).collect()),
        ] {
            assert_eq!(decoded(&bytes).as_deref(), Ok("a=\u{fc}\nb\nc"));
        }
    }

    #[test]
    fn invalid_encoding_is_rejected_with_a_reason() {
        for (bytes, part) in [
            (&b"a=1\n\xfc"[..], "not UTF-8 in line 2"),
            (b"\xef\xbb\xbf\xfc", "not UTF-8 in line 1"),
            (b"\xff\xfea", "not UTF-16LE in line 1"),
            (b"\xff\xfe\x00\xd8", "not UTF-16LE in line 1"),
            (b"a\0=\0", "null characters"),
        ] {
            let message = decoded(bytes).unwrap_err();
            assert!(message.contains(part), "{message}");
        }
    }

    #[test]
    fn large_file_and_directory_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        assert!(read(folder.path()).unwrap_err().contains("cannot be read"));
        let file = folder.path().join("large");
        std::fs::write(&file, vec![b'#'; 1 << 20]).unwrap();
        assert!(read(&file).is_ok());
        std::fs::write(&file, vec![b'#'; (1 << 20) + 1]).unwrap();
        assert!(read(&file).unwrap_err().contains("larger than 1 MiB"));
    }
}
